"""The results of analyses for a terminal. Pure."""

from collections.abc import Iterator, Mapping

from metisfl.api.analyses import AnalysisResult
from metisfl.api.views import Block, Note, ResultView, TextTable
from metisfl.display.formatting import printable
from metisfl_driver.display.columns import in_columns
from metisfl_reports.publication.views import views_of

FOR_THE_TEAM = "these results are for the study's team; `metisfl results --publication` makes a publication to review"


def analyses_lines(results: Mapping[str, AnalysisResult]) -> Iterator[str]:
    """Yield a heading, the tables, the problems and an empty line for each analysis."""
    for name, view in views_of(results).items():
        yield from view_lines(name, view)


def view_lines(name: str, view: ResultView) -> Iterator[str]:
    lines = [line for block in view.blocks for line in block_lines(block)]
    lines += view.excluded
    lines += [f"warning: {warning.reason}: {warning.message}" for warning in view.warnings]
    yield printable(f"{name}: {view.heading}")
    for line in lines:
        yield printable(f"  {line}")
    yield ""


def block_lines(block: Block) -> list[str]:
    """Return the lines of a note or a table, and none for a figure. Only the first column is aligned to the left."""
    if isinstance(block, Note):
        return [block.text]
    if not isinstance(block, TextTable):
        return []
    rows = [block.titles]
    for row in block.rows:
        label, *numbers = row.cells
        rows.append([f"  {label}" if row.indented else label, *numbers])
    return in_columns([list(map(printable, row)) for row in rows], right=range(1, len(block.titles)))
