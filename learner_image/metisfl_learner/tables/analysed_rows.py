"""Computes a site's answers to the federation's analyses from the rows of its table."""

import hashlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.exits import ConfidentialError
from metisfl.extensions.analysis import Analysis, AnalysisError, Rows
from metisfl.faults import Warn
from metisfl.host.files import write_text
from metisfl.logs import ContextLogger
from metisfl.sites.row_sets import RowSet, UsedRows
from metisfl.spec.analyses import AnalysisSpec, AnalysisType
from metisfl.spec.derived import recipe_of
from metisfl.spec.studies import read_analyses
from metisfl.spec.table import TableSpec
from metisfl.tables import flow
from metisfl.tables.preparation import is_missing
from metisfl.tables.rescaled import Comparison
from metisfl.user_code.entrypoints import explain
from metisfl.wire.releases import OLDEST_PEER
from metisfl.wire.sums import Summands
from metisfl_analyses.building import build_analysis, comparisons_of
from metisfl_analyses.sums import Census, CensusOf, Sizes, Step, read_asked
from metisfl_learner.exits import FaultError
from metisfl_learner.tables.group_rows import GroupRows
from metisfl_learner.tables.other_unit import report_other_unit, warn_of_suspects
from metisfl_learner.tables.row_hashes import HashedTables
from metisfl_learner.tables.split import TableSplit
from metisfl_learner.tables.splitting import Share, Splitting
from metisfl_reader.derivation import Derivation
from metisfl_reader.reading import TableRows

_LATE = "late"
"""Marks a record of rows that was made after earlier answers. The site may stop again before its warning arrives."""


class AnalysisCodeError(ConfidentialError, ValueError):
    """The code of an analysis has raised an exception, whose text may quote the site's rows."""


class _Selection:
    """The rows of a split that the analyses of a study get."""

    def __init__(self, split: TableSplit, entries: Sequence[AnalysisSpec], table: TableSpec) -> None:
        self._derivation = derivation = Derivation(split.rows, recipe_of(table), entries)
        evaluation = derivation.evaluation
        study_selection = derivation.selection
        self._selection_by_where = derivation.within(table)
        persons = None if table.person is None else split.names
        self.excluded: list[int] = []
        for selection in (study_selection, *self._selection_by_where.values()):
            self.excluded += flow.counts(selection.excluded, persons)

        # `self.kept` is a mask over all rows of the split. The arrays after it have only the kept rows.
        self.kept = study_selection.kept.copy()
        if table.has_complete_rows:
            for name in {name for entry in entries for name in entry.reads(table)}:
                self.kept &= ~is_missing(evaluation.column(name))

        kept = slice(None) if self.kept.all() else self.kept  # A slice copies nothing.
        self.columns = {
            column.name: _read_only_floats(evaluation.column(column.name)[kept]) for column in table.columns
        }
        self.selected = {
            where: selection.kept[kept] for where, selection in self._selection_by_where.items() if where is not None
        }
        held_out = np.ones(len(self.kept), np.bool_)
        held_out[split.counted] = False
        self.held_out = held_out[kept]
        self._persons = persons

    def digests(self) -> list[str]:
        """Return a digest of the values, and a digest of the persons to whom they belong."""
        digest = hashlib.sha256(self.held_out.data)
        for values in (*self.columns.values(), *self.selected.values()):
            digest.update(np.ascontiguousarray(values).data)
        persons = b"" if self._persons is None else self._persons[self.kept].tobytes()
        return [digest.hexdigest(), hashlib.sha256(persons).hexdigest()]

    def rows(self, analysis: Analysis) -> Rows:
        """Return the rows that the analysis gets, with the number of those that were left out as incomplete."""
        where = analysis.spec.where
        selected = slice(None) if where is None else self.selected[where]
        columns = {name: _read_only_floats(self.columns[name][selected]) for name in analysis.columns}
        meets_where = self._selection_by_where[where].kept
        incomplete = meets_where & ~self.kept
        persons = None
        incomplete_persons = 0
        if self._persons is not None:
            persons = self._persons[meets_where & self.kept]
            incomplete_persons = len(np.unique(self._persons[incomplete]))
        return Rows(
            columns,
            self.held_out[selected],
            persons,
            incomplete=int(incomplete.sum()),
            incomplete_persons=incomplete_persons,
        )

    def conditions(self, analysis: Analysis, used: Sequence[RowSet]) -> dict[str, RowSet]:
        """Return the rows that each condition of the analysis selects, by the condition's text.

        `used` are the sets of rows that the analysis sums over, of which the last is the smallest. If `used` is empty,
        only the conditions of its criteria are returned.
        """
        trace = self._selection_by_where[analysis.spec.where].trace
        if not used:
            return self._derivation.conditions((), self.kept, trace)
        return self._derivation.conditions(analysis.columns, used[-1], trace)

    def used(self, analysis: Analysis, *, leaves_out_subgroups: bool) -> list[RowSet]:
        """Return the sets of the split's rows that the analysis may sum over."""
        rows = self.rows(analysis)
        if analysis.spec.subgroups and not analysis.spec.weights and not leaves_out_subgroups:
            # The site refuses the model if it has a small subgroup, and otherwise uses all complete rows.
            return self._in_split(analysis, [rows.complete(*analysis.columns)])
        row_sets = [analysis.used(rows)]
        if type(analysis).used is Analysis.used:
            # Its code does not say which rows it uses, and most code leaves out those with a missing value.
            row_sets.append(rows.complete(*analysis.columns))
        return self._in_split(analysis, row_sets)

    def of_columns(self, analysis: Analysis) -> dict[str, RowSet]:
        """Return the used rows of each column that has missing values. Only an analysis of type Table leaves out
        missing values column by column, so the result is empty for others."""
        if analysis.spec.type is not AnalysisType.TABLE:
            return {}
        rows = self.rows(analysis)
        used = analysis.used(rows)
        present = {name: used & rows.complete(name) for name in analysis.columns}
        return {name: self._in_split(analysis, [mask])[0] for name, mask in present.items() if (mask != used).any()}

    def hash_rows(self, analysis: Analysis, key: bytes | None) -> HashedTables:
        """Return the hashes of the rows that an analysis trains on or holds out, in the columns that it reads."""
        rows = self.rows(analysis)
        used = analysis.used(rows)
        trained, held_out = map(np.flatnonzero, self._in_split(analysis, [used & ~rows.held_out, used & rows.held_out]))
        columns = {name: self._derivation.evaluation.column(name) for name in analysis.columns}
        hashed = HashedTables(key)
        hashed.add(columns, list(columns), trained, held_out)
        return hashed

    def _in_split(self, analysis: Analysis, row_sets: Sequence[RowSet]) -> list[RowSet]:
        """Convert masks over the rows that the analysis gets into masks over all rows of the split."""
        sets = np.zeros((len(row_sets), len(self.kept)), np.bool_)
        sets[:, self.kept & self._selection_by_where[analysis.spec.where].kept] = row_sets
        return list(sets)


@dataclass(frozen=True, kw_only=True)
class AnalysisSettings:
    """How a site answers analyses. The fields are those of `TableAccess`."""

    declaration: str
    analyses: str
    masked: bool
    leaves_out_subgroups: bool
    reports_units: bool
    split_key: str = field(repr=False)
    splitting: Splitting
    group: GroupRows | None
    path: str = ""
    """See `UsedRows.path`."""


class AnalysedRows:
    """Answers the questions of the federation's analyses from a site's rows. It implements `Contribution`.

    `rows` are those of the whole file, with `row_and_person_digests`. A learner behind an aggregator answers from its
    part of them, but the sums of all leave the site. The constructor imports the code of analyses of type Custom, and
    raises ValueError and CodeError.
    """

    def __init__(
        self, settings: AnalysisSettings, table: TableSpec, rows: TableRows, log: ContextLogger, warn: Warn
    ) -> None:
        # The first digests are those of the cells, and the last those of the persons, if the table has any.
        assert rows.digests is not None
        self._row_digests = rows.digests[0]
        self._person_digests = None if table.person is None else rows.digests[-1]
        rows = replace(rows, digests=rows.digests[-1])

        # Each analysis names its own outcome.
        without_outcome = table.model_copy(update={"target": None, "event": None})
        split = whole_split = TableSplit.of(rows, without_outcome, Share.of(None, None), settings.split_key)
        if settings.group is not None:
            if (own_rows := settings.group.part_of(rows)) is not rows:
                split = TableSplit.of(own_rows, without_outcome, Share.of(None, None), settings.split_key)
            settings.group.add(split)

        entries = read_analyses(settings.analyses)
        self._analyses = {
            entry.name: build_analysis(entry, table, masked=settings.masked, component="learner", study=entries)
            for entry in entries
        }
        self._settings = settings
        self._census = CensusOf(entries, table)
        self._min_count = table.min_count
        self._own = _Selection(split, entries, table)
        self._whole = self._own if whole_split is split else _Selection(whole_split, entries, table)
        self.rows = len(self._own.held_out)
        self._warn = warn
        self._log = log
        self._compared: set[str] = set()
        """The analyses whose columns were compared with those of the other sites."""
        self._has_answered_census = False
        self._sources = recipe_of(table).sources
        self._used_rows: UsedRows | None = None
        self._errors_by_analysis: dict[str, Exception] = {}
        self._current: tuple[str, Rows, Sizes] | None = None
        """The analysis that was asked for last. Only its cache is kept."""

    def used_rows(self) -> UsedRows:
        """Return the sets of the whole file's rows that each analysis uses, for the site's gate to check.

        The first call runs the code of the analyses. In a learner, the first answer makes it, in that code's thread.
        """
        if self._used_rows is None:
            self._used_rows = self._find_used_rows()
        return self._used_rows

    def hash_rows_of_trees(self, key: bytes | None) -> dict[str, HashedTables]:
        """Return the hashes of the rows of each analysis of boosted trees, by its name."""
        return {
            name: self._own.hash_rows(analysis, key)
            for name, analysis in self._analyses.items()
            if analysis.spec.type is AnalysisType.BOOSTED_TREES
        }

    def count_rows(self) -> int:
        return self.rows

    def answer(self, question: str) -> Summands:
        asked = read_asked(question)
        with _confidential():
            self.used_rows()
            if isinstance(asked, Step) and asked.analysis in self._errors_by_analysis:
                raise self._errors_by_analysis[asked.analysis]
            return self._answer_census(asked) if isinstance(asked, Census) else self._answer_step(asked)

    def federation_ended(self, reason: str, statistics: str) -> None:
        """Do nothing: the results stay with the controller."""

    def _find_used_rows(self) -> UsedRows:
        analyses = self._analyses
        whole = self._whole
        sets = {name: self._used_row_sets(name) for name in analyses}
        columns = {name: analysis.columns for name, analysis in analyses.items()}
        of_columns = {
            name: whole.of_columns(analysis)
            for name, analysis in analyses.items()
            if name not in self._errors_by_analysis
        }
        conditions = {name: whole.conditions(analyses[name], used) for name, used in sets.items()}
        criteria = {name: set(whole.conditions(analysis, ())) for name, analysis in analyses.items()}
        digests = self._row_digests, self._person_digests
        return UsedRows(*digests, sets, columns, of_columns, self._sources, conditions, criteria, self._settings.path)

    def _answer_census(self, census: Census) -> Summands:
        if not census.objecting:  # That census comes later, so it does not show that the study is beginning.
            self._has_answered_census = True
        has_rows = [bool(analysis.used(self._rows(name)).any()) for name, analysis in self._analyses.items()]
        answer = self._census.answer(
            self._own.columns,
            has_rows,
            masked=self._settings.masked,
            selected=self._own.selected,
            excluded=self._own.excluded,
        )
        return self._census.only_presence(answer) if census.objecting else answer

    def _answer_step(self, step: Step) -> Summands:
        """Answer one step of an analysis. The first step that is asked of an analysis selects and checks its rows."""
        if (analysis := self._analyses.get(step.analysis)) is None:
            raise AnalysisError(f"spec.analyses has no '{step.analysis}'")
        if step.lacks_rules(analysis.spec):
            raise AnalysisError(
                "the controller asks without the rules on disclosure; upgrade it and all sites to release "
                f"{OLDEST_PEER} or later, and create another federation"
            )

        if self._current is None or self._current[0] != step.analysis:
            rows = self._rows(step.analysis)
            if self._whole is not self._own and analysis.spec.compares_sites:
                raise AnalysisError(
                    "the site divides its table among several learners, each of which would count as a site; use one "
                    "learner for an analysis with heterogeneity or site intercepts"
                )
            analysis.check(rows, self._min_count)
            if self._current is None:
                # A group that has lost its state takes its census again, in the middle of an analysis.
                self._check_unchanged(is_beginning=self._has_answered_census and step.step == 1)
            self._current = step.analysis, rows, Sizes(self.rows, int(analysis.used(rows).sum()))

        _, rows, sizes = self._current
        question = step.question
        if step.analysis not in self._compared:
            inputs, outcomes = comparisons_of(analysis, rows, question)
            if inputs or outcomes:
                self._report_units(inputs, outcomes)
                self._compared.add(step.analysis)
        return step.answer(analysis.contribute(rows, question), sizes)

    def _report_units(self, inputs: dict[str, Comparison], outcomes: list[Comparison]) -> None:
        """Report a term that has another unit here, or else warn of the columns that may have one."""
        if report_other_unit(inputs, outcomes, self._warn, names_column=self._settings.reports_units):
            return
        suspects = {repr(name): column for name, column in inputs.items() if column.is_suspect}
        for outcome in outcomes:
            if outcome.is_suspect:
                suspects["the outcome"] = outcome
        for name, column in suspects.items():
            self._log.warning(
                "%s is %s here, and %s at the other sites; unless this site is larger or has other cases, check "
                "its unit",
                name,
                column.own,
                column.others,
            )
        if self._settings.reports_units:
            warn_of_suspects(list(suspects), self._warn)

    def _used_row_sets(self, analysis: str) -> list[RowSet]:
        """Return the sets of rows that an analysis uses, or none if its code fails. That analysis is then never
        answered, and the others are not affected."""
        try:
            return self._whole.used(self._analyses[analysis], leaves_out_subgroups=self._settings.leaves_out_subgroups)
        except Exception as error:  # noqa: BLE001 - users' code may raise anything
            self._errors_by_analysis[analysis] = error
            return []

    def _rows(self, analysis: str) -> Rows:
        return self._own.rows(self._analyses[analysis])

    def _check_unchanged(self, *, is_beginning: bool) -> None:
        """Raise AnalysisError if the rows differ from those of the first answer. After a restart with other rows, the
        steps would not fit together, and two totals would differ by the sums of the rows that have changed."""
        is_late = not is_beginning
        if (file := _digest_file(self._settings)) is not None:
            digests = self._own.digests()
            if not file.exists():
                write_text(file, " ".join([*digests, _LATE] if is_late else digests))
            record = file.read_text(encoding="utf-8").split()
            if record[:2] not in (digests, digests[:1]):  # A file of release 0.3.0 has only the first one.
                raise AnalysisError(
                    "the site's table has changed since its first answer; restore it, or create another federation"
                )
            is_late = _LATE in record
        if is_late:
            self._warn(
                "TableNotCompared",
                "a site has restarted during the analyses without a digest of its rows; if its table has changed, the "
                "results mix both versions and are wrong, so create another federation",
            )


def _digest_file(settings: AnalysisSettings) -> Path | None:
    """Return the file that records from which rows this study was answered; None without a state directory."""
    splitting = settings.splitting
    study = hashlib.sha256(f"{splitting.uids[:1]}{settings.declaration}{settings.analyses}".encode()).hexdigest()
    return splitting.state_dir and splitting.state_dir / f"analysed-{study[:16]}.sha256"


def _read_only_floats(values: NDArray[Any]) -> NDArray[np.float64]:
    """Return a column as a read-only float64 array, with NaN for missing values. Floats are not copied."""
    floats = values.view() if values.dtype == np.float64 else np.where(is_missing(values), np.nan, values)
    floats.flags.writeable = False
    return floats


@contextmanager
def _confidential() -> Iterator[None]:
    """Turn an exception of an analysis's code into one whose text stays at the site."""
    try:
        yield
    except AnalysisError, FaultError:
        raise
    except (Exception, SystemExit) as error:
        shared = f"the analysis raised {type(error).__name__}; the learner's log says more"
        raise AnalysisCodeError(f"the analysis raised {explain(error)}", shared=shared) from error
