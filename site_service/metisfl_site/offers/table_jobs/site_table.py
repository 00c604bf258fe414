"""Reads a site's table as a study declares it, before anything runs. `metisfl site` starts it.

Standard input: JSON with `table`, `analyses`, `parameters`, and `clips`, if values beyond the declaration are not
refused.
Standard output: a JSON list of the problems, each without and with what it quotes from the file. Warnings have
`true` as a third item.
"""

import json
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

import numpy as np

from metisfl.spec.analyses import AnalysisSpec
from metisfl.spec.derived import read_table, recipe_of
from metisfl.spec.studies import read_analyses
from metisfl.spec.table import TableSpec
from metisfl.text import plural
from metisfl_reader.clipping import read_clipped
from metisfl_reader.derivation import Derivation
from metisfl_reader.digests import row_digests
from metisfl_reader.errors import TableError
from metisfl_reader.options import FileOptions
from metisfl_reader.reading import TableRows, read_rows

_MAX_PROBLEMS = 5


def problems(
    table: TableSpec,
    parameters: Mapping[str, str],
    *,
    clips: bool,
    analyses: Sequence[AnalysisSpec] = (),
    warn: Callable[[str, str], None] = lambda *_: None,
) -> list[tuple[str, str]]:
    """Return up to _MAX_PROBLEMS problems of the table, each as a summary and a detail that can quote a cell.

    Reading ends at the first problem, so it is repeated without the column that has it. If there is none, `warn` gets
    the summary and the detail of each warning.
    """
    column_problems: list[tuple[str, str]] = []
    read: Callable[..., TableRows] = partial(read_clipped, outcomes=table.outcomes) if clips else read_rows
    columns = list(recipe_of(table).table.columns)
    names = [table.person, *(column.name for column in columns)]
    while columns and len(column_problems) < _MAX_PROBLEMS:
        try:
            options = FileOptions().overridden_by(parameters)
            identify = partial(row_digests, person=table.person)
            rows = read(parameters["data"], columns, options, lambda _: None, identify=identify, others=names)
            return column_problems or _expression_problems(rows, table, analyses, warn, clips=clips)
        except TableError as error:
            subject = "the table" if error.column is None else f"column '{error.column}'"
            column_problems.append((f"{subject} is missing, or is not as the study declares it", str(error)))
            if error.column not in [column.name for column in columns]:
                break
            columns = [column for column in columns if column.name != error.column]
    return column_problems


def _expression_problems(
    rows: TableRows,
    table: TableSpec,
    analyses: Sequence[AnalysisSpec],
    warn: Callable[[str, str], None],
    *,
    clips: bool,
) -> list[tuple[str, str]]:
    """Return a problem if the study's derived columns and row criteria cannot be applied to these rows."""
    try:
        derivation = Derivation(rows, recipe_of(table), analyses, clips=clips)
        if analyses:
            derivation.within(table)
        else:
            derivation.require_rows()
            derivation.table([column.name for column in table.columns])
    except TableError as error:
        return [("the study's expressions cannot be applied to the table", str(error))]
    for summary, detail in _few_rows(derivation, table):
        warn(summary, detail)
    return []


def _few_rows(derivation: Derivation, table: TableSpec) -> Iterator[tuple[str, str]]:
    """Yield a warning if the study has more columns than rows, and for each category whose cells mostly hold one."""
    kept = derivation.selection.kept
    rows = int(kept.sum())
    if 0 < rows < len(table.columns):
        summary = "the study has more columns than this site has rows, so what it sends can show single rows"
        yield summary, f"{summary} ({len(table.columns)} columns, {plural(rows, 'row')})"
    for column in table.columns:
        if column.values is None:
            continue
        codes = derivation.evaluation.column(column.name)[kept]
        counts = np.bincount(codes[codes >= 0])
        single = int(np.count_nonzero(counts == 1))
        present = int(np.count_nonzero(counts))
        if 2 * single > present:
            summary = f"most values of {column.name!r} occur in one row here, so what it sends can show single rows"
            yield summary, f"{summary} ({single} of the {present} that occur)"


def main() -> None:
    question = json.load(sys.stdin)
    table = read_table(question["table"])
    analyses = read_analyses(question["analyses"])
    warnings: list[tuple[str, str, bool]] = []

    def warn(summary: str, detail: str) -> None:
        warnings.append((summary, detail, True))

    found = problems(table, question["parameters"], clips=question["clips"], analyses=analyses, warn=warn)
    json.dump([*found, *warnings], sys.stdout)


if __name__ == "__main__":
    main()
