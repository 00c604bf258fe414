"""What `LearnerContext.table` does. This module imports neither pandas nor pydantic, so other learners start faster."""

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field, replace
from functools import partial
from os import PathLike, fspath
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, NoReturn

import numpy as np
from numpy.typing import NDArray

from metisfl.disclosure import persons
from metisfl.faults import Warn
from metisfl.host.extras import TABLES, lacking
from metisfl.logs import ContextLogger
from metisfl.metrics.private import CLIPPED_DEVIATIONS
from metisfl.text import listed
from metisfl.wire.input_names import CLASSES, COLUMNS, NO_NAMES, InputNames
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_learner.tables.file_memory import FileMemory, KnownFile
from metisfl_learner.tables.group_rows import GroupRows
from metisfl_learner.tables.row_hashes import HashedTables
from metisfl_learner.tables.splitting import Share, Splitting
from metisfl_learner.tables.usable_rows import Taken, count_usable, varies
from metisfl_reader.options import FileOptions

if TYPE_CHECKING:
    from metisfl.api.statistics import StatisticsDocument
    from metisfl.sites.row_sets import UsedRows
    from metisfl.spec.table import TableSpec
    from metisfl.tables.preparation import Preparation
    from metisfl_learner.tables.analysed_rows import AnalysedRows
    from metisfl_learner.tables.site_rows import SiteRows
    from metisfl_learner.tables.split import TableSplit
    from metisfl_learner.tables.table import Table
    from metisfl_reader.reading import TableRows

type KeptRows = dict[Hashable, "TableRows"]


class TablePartition(NamedTuple):
    """A learner's partition of a table with `divide`."""

    number: int
    total: int
    note_rows: Callable[[NDArray[np.uint64]], None]
    """Gets the digests of all rows of the table, if the learner leaves some of them to others."""


@dataclass(eq=False)
class TableAccess:
    """Reads and prepares the tables of one learner instance, as the federation declares them.

    It implements `LearnerContext.table`.
    """

    declaration: str = ""
    """`spec.table` as JSON; empty if it is not set."""

    statistics: str = ""
    """The federation's statistics as JSON; empty while they are not known."""

    evaluator: bool = False
    alone: bool = False
    """True if there is no federation, as in `metisfl check`. The learner's own statistics are used instead."""

    preparation: str = field(default="", kw_only=True)
    """The preparation of a given model, as JSON. It takes the place of statistics."""

    kept: KeptRows = field(default_factory=dict)
    """The file that an earlier instance read before it had to wait for the statistics."""

    memory: FileMemory | None = field(default=None, kw_only=True)
    """In a simulation: what earlier instances have computed from files that have not changed since."""

    split_key: str = field(default="", repr=False)
    """The site's secret, which keeps others from predicting the split."""

    group: GroupRows | None = None
    """The rows of the other learners behind the site's aggregator; None without an aggregator."""

    hashed: HashedTables | None = field(default=None, kw_only=True)
    """Collects hashes of the rows, if the learner belongs to a local run."""

    clips: bool = False
    """True if statistics or metrics are private, so that values beyond the declaration are clipped and not refused."""

    by_person: bool = False
    """Whether persons are the unit of differential privacy."""

    analyses: str = ""
    """`spec.analyses` as JSON; empty if it is not set."""

    masked: bool = False
    leaves_out_subgroups: bool = True
    """Whether the site's policy lets it answer a model without its rows of a small subgroup."""

    reports_units: bool = field(default=False, kw_only=True)
    """Whether the controller may hear the names of columns that seem to have another unit here."""

    pools_below: int = field(default=0, kw_only=True)
    """The site's own `minCount` if it pools rare values (`rare_values`), and otherwise 0."""

    adds_noise: bool = field(default=False, kw_only=True)
    """Whether the learner trains with differential privacy. No row may then change another, so nothing is pooled."""

    splitting: Splitting = field(default_factory=Splitting)
    input_names: InputNames = NO_NAMES
    is_used: bool = False
    used_rows: list[UsedRows] = field(default_factory=list)
    """The rows that the federation's expressions or date have selected in each table so far.

    The gate checks them against the policy.
    """

    first_rows: UsedRows | None = None
    """The rows of the first table, which the statistics cover. The gate compares them with those of earlier studies."""

    outputs: int = 0
    """The number of classes of the prepared table's target, or 1 for a number."""

    error_limit: float | None = None
    """The largest error that counts in the private metric of a regression; None if the target's scale is not known."""

    frozen_encoder: bool = False

    taken: Taken = field(default_factory=Taken)
    """How many of the usable rows of all tables so far are this learner's examples."""

    held_out_persons: NDArray[np.int64] | None = None
    """With `table.person`: a `persons.histogram` of the held-out rows of all tables so far."""

    persons_not_counted: bool = False
    """Whether fewer than `minCount` of these persons can fill a cell that the controller shows."""

    on_prepared: Callable[[Table, Preparation], None] | None = None
    """Gets each table before the learner's code does."""

    _counted: str | None = None
    """The name of the table that is in the statistics."""

    _known: KnownFile = field(default_factory=KnownFile)
    """What is known of the file that was read last."""

    _divided: int = 0
    """The number of tables so far that have both training rows and held-out rows."""

    @property
    def has_divided(self) -> bool:
        """Whether rows of a table were held out. `moved_rows` compares those across restarts."""
        return self._divided > 0

    @property
    def _magnitudes_file(self) -> Path | None:
        """The record of what this learner has contributed to the statistics; None if it keeps none."""
        state_dir = self.splitting.state_dir
        return state_dir / "table-magnitudes.json" if state_dir and not self.evaluator else None

    def read(
        self,
        source: Any,
        share: Share,
        options: FileOptions,
        evaluate_on: str | None,
        log: ContextLogger,
        warn: Warn,
        part: TablePartition | None = None,
    ) -> Table:
        """Read and prepare a table, as `LearnerContext.table` documents. Also raises StatisticsNeeded."""
        self._check_can_read()
        from metisfl.spec.derived import input_columns, read_table, recipe_of
        from metisfl.spec.table import StatisticsMode
        from metisfl_learner.tables.site_rows import SiteRows
        from metisfl_learner.tables.split import TableSplit, holds_out_any
        from metisfl_learner.tables.table import report_missing

        self.is_used = True
        spec = read_table(self.declaration)
        if spec.is_private and self.by_person and spec.person is None:
            raise ValueError("with unit Person, table.statistics Private requires table.person")
        if spec.time is not None and spec.person is None and share.is_fold:
            raise ValueError("fold cannot divide the rows, because table.time holds out those from a date on")
        recipe = recipe_of(spec)
        as_written = self._file_rows(source, spec, options, log, warn)
        rows = self._pool_rare_values(as_written, recipe.table, log, warn)

        if self.evaluator:
            share = self.splitting.of_evaluator(share, source, evaluate_on, log)
        by_position = self.splitting.by_position and spec.person is None and spec.time is None
        partition = self._partition(rows, spec, part, log)
        own_rows, excluded = self._own_rows(partition, spec, _path_of(source) if partition is rows else "", log)
        rule = spec
        if spec.copies_together and self.splitting.by_all_cells:
            log.info("table.copiesTogether has no effect here, because the site's policy has differentialPrivacy")
            rule = spec.model_copy(update={"copies_together": None})
        split = TableSplit.of(own_rows, rule, share, self.split_key, by_position=by_position)
        # The few rows of a site can all be held out by chance. With noise, a row's side must not depend on the others.
        is_by_chance = share.divides and spec.time is None and not len(split.train)
        if is_by_chance and not (self.evaluator or self.clips or self._divided):
            split = split.without_held_out()
        site = SiteRows(spec, split, log, self.by_person, excluded, partial(varies, rows, spec))
        if self.group is not None:
            self.group.add(split)

        can_prepare_now = self.statistics or self.preparation or self.alone
        waits = spec.has_statistics and not can_prepare_now
        if self.hashed is not None and (not waits or spec.statistics is StatisticsMode.ONLY):
            names = [*input_columns(spec), *filter(None, [spec.target])]
            self.hashed.add(split.rows.columns, names, split.train, split.test)
        if waits:
            self._keep(as_written, source, options)
            self._wait_for_statistics(site, share)
        # An expression could make the warning depend on one row, and it has no noise.
        unreported = {*(recipe.formulas if self.clips else ()), *self._withheld_columns(site)}
        report_missing(split, spec, log.info, warn, unreported)
        if share.divides:
            # Of a few persons, one partition may hold out none, which does no harm if others do.
            is_part = not len(split.test) and part is not None and part.total > 1 and spec.person is not None
            others_hold_out = is_part and holds_out_any(rows, spec, share, self.split_key)
            self._record_held_out(as_written, spec, split, log)
            self._check_split(split, spec, log, warn, others_hold_out=others_hold_out)
        elif self.evaluator and spec.time is not None and share.end and not len(split.test):
            raise ValueError(f"the evaluator has no rows from {spec.time.held_out_from} on, the date in table.time")
        own_count = len(split.test) + (0 if self.evaluator else len(split.train))
        usable = count_usable(rows, spec)
        dropped = len(rows.numbers) - usable
        # An expression could make this the count of any rows. Masks and minCount hide it in the statistics.
        may_report = dropped >= spec.min_count and not (recipe.chooses_rows or self.masked)
        self.taken = self.taken.plus(own_count, usable, dropped if may_report else 0)
        return self._prepare(spec, site, warn)

    def analysed_rows(self, file: str, options: FileOptions, log: ContextLogger, warn: Warn) -> AnalysedRows:
        """Return all rows of a site's file, ready to answer the analyses. A learner, `metisfl check` and the preview
        for a steward call this. Raises ValueError, ImportError and CodeError."""
        if problem := lacking("tables", *TABLES):
            raise ImportError(f"spec.analyses {problem}")
        from metisfl.spec.derived import read_table
        from metisfl_learner.tables.analysed_rows import AnalysedRows, AnalysisSettings

        spec = read_table(self.declaration)
        rows = self._file_rows(file, spec, options, log, warn)
        self._keep(rows, file, options)
        settings = AnalysisSettings(
            declaration=self.declaration,
            analyses=self.analyses,
            masked=self.masked,
            leaves_out_subgroups=self.leaves_out_subgroups,
            reports_units=self.reports_units,
            split_key=self.split_key,
            splitting=self.splitting,
            path=_path_of(file),
            group=self.group,
        )
        analysed = AnalysedRows(settings, spec, rows, log, warn)
        if self.hashed is not None:
            self.hashed.add(rows.columns, list(rows.columns), np.arange(len(rows.numbers)), held_out=np.arange(0))
            self.hashed.trees = analysed.hash_rows_of_trees(self.hashed.key)
        return analysed

    def _withheld_columns(self, site: SiteRows) -> list[str]:
        """Return the columns that the statistics lack from this site, of which the controller has already warned."""
        from metisfl.api.statistics import StatisticsDocument

        if not self.statistics or self.alone or self.evaluator:
            return []
        return site.withheld(StatisticsDocument.model_validate_json(self.statistics))

    def _check_can_read(self) -> None:
        if not self.declaration:
            raise ValueError("context.table() requires spec.table; `metisfl table schema FILE` drafts it")
        if self.analyses:
            raise ValueError("the federation has analyses and trains nothing; join it without your own entrypoint")
        if problem := lacking("tables", *TABLES):
            raise ImportError(f"context.table() {problem}")

    def _file_rows(
        self, source: Any, spec: TableSpec, options: FileOptions, log: ContextLogger, warn: Warn
    ) -> TableRows:
        """Read the declared columns and the digests of the rows, unless an earlier instance has kept them.

        With `clips`, invalid values are not refused.
        """
        from metisfl.spec.derived import recipe_of
        from metisfl_reader.clipping import read_clipped
        from metisfl_reader.digests import row_and_person_digests
        from metisfl_reader.reading import read_rows

        key = self._key(source, options)
        self._known = self.memory.of(source, key) if self.memory else KnownFile()
        rows = self.kept.pop(key, self._known.rows)
        if rows is None:
            recipe = recipe_of(spec)
            by_declared = spec.copies_together and not (self.splitting.by_all_cells or self.analyses)
            only = [column.name for column in recipe.table.columns] if by_declared else []
            identify = partial(row_and_person_digests, person=spec.person, only=only)
            read: Callable[..., TableRows] = partial(read_clipped, outcomes=spec.outcomes) if self.clips else read_rows
            rows = read(source, recipe.table.columns, options, log.info, identify=identify, others=[spec.person])
            if self.memory:
                self.memory.keep_rows(key, rows)
        for reason, message, private in rows.warnings:
            warn(reason, message, private=private)
        return rows

    def _keep(self, rows: TableRows, source: Any, options: FileOptions) -> None:
        """Keep the rows of a file for the next instance."""
        if key := self._key(source, options):
            self.kept[key] = rows

    def _key(self, source: Any, options: FileOptions) -> Hashable | None:
        if not isinstance(source, str | PathLike):
            return None
        return self.declaration, bool(self.analyses), self.clips, fspath(source), options

    def _pool_rare_values(self, rows: TableRows, table: TableSpec, log: ContextLogger, warn: Warn) -> TableRows:
        """Return a file's rows as the site lets a study see them, and warn of categories that only have `other`."""
        from metisfl_learner.tables.rare_values import with_only_other, with_rare_values_pooled

        names = [repr(column.name) for column in table.columns if column.other is not None]
        if names and self.pools_below and not self.adds_noise:
            least = max(self.pools_below, table.min_count)
            rows = with_rare_values_pooled(rows, table, least)
            log.info("%s: in %s, the values of fewer than %d persons count as other", rows.name, listed(names), least)
        # This comes after the pooling, or it would say whether one name occurs.
        if only_other := with_only_other(rows, table.columns):
            message = (
                f"all values of {listed(map(repr, only_other), 30)} count as other, because they are rare at this site "
                "or not declared. If it spells them differently, map them with its parameter table.values.COLUMN"
            )
            if self.adds_noise:
                log.warning("%s: %s", rows.name, message)
            else:
                warn("ValuesMissing", message)
        return rows

    def _wait_for_statistics(self, site: SiteRows, share: Share) -> NoReturn:
        """End the learner's constructor with StatisticsNeeded."""
        from metisfl_learner.tables.other_unit import record_magnitudes

        if not site.rows and not self.evaluator:
            if site.table.time is not None or share.divides:
                raise ValueError(f"{_why_one_sided(site.split, site.table)}; make this learner an evaluator")
            raise ValueError("the first table that a learner reads must have training rows, for the statistics")
        if self._magnitudes_file is not None:
            record_magnitudes(self._magnitudes_file, self.splitting.uids[0], site.magnitudes())
        used_rows = self.first_rows
        assert used_rows is not None
        raise StatisticsNeeded(site, lambda: used_rows, varies=site.varies, persons=site.persons)

    def _prepare(self, spec: TableSpec, site: SiteRows, warn: Warn) -> Table:
        """Build the model's inputs with the given preparation or the statistics, and record their names."""
        from metisfl.tables.preparation import Preparation
        from metisfl_learner.tables.table import Table

        if self.preparation:
            statistics = None
            preparation = Preparation.for_model(spec, self.preparation)
        else:
            statistics = self._statistics(spec, site, warn)
            preparation = Preparation.of(spec, statistics)
        table = Table(site.split, preparation)
        if spec.person is not None:
            self._count_held_out(site.split, spec.min_count, statistics.min_count if statistics else 1)
        self.outputs = len(table.classes) or 1
        self.error_limit = CLIPPED_DEVIATIONS * preparation.target.scale if preparation.target else None
        self.frozen_encoder = table.frozen_encoder
        self.input_names = InputNames.of({COLUMNS: table.features, CLASSES: table.classes})
        if self.on_prepared is not None:
            self.on_prepared(table, preparation)
        return table

    def _partition(
        self, rows: TableRows, spec: TableSpec, part: TablePartition | None, log: ContextLogger
    ) -> TableRows:
        """Return this learner's partition of the rows. With `join --divide-rows`, the site's group divides them
        instead."""
        from metisfl.spec.derived import recipe_of

        if part is None:
            return rows
        index, count, note_rows = part
        group_divides_rows = self.group is not None and self.group.parts > 1
        if count == 1 or group_divides_rows:
            return rows
        log.info("%s: other learners were given this table too; using partition %d of %d", rows.name, index + 1, count)
        assert rows.digests is not None
        note_rows(rows.digests[-1] if recipe_of(spec).is_plain else rows.digests.ravel())
        return rows.partition(index, count)

    def _own_rows(self, rows: TableRows, spec: TableSpec, path: str, log: ContextLogger) -> tuple[TableRows, list[int]]:
        """Return this learner's share of the rows that meet `spec.where`, and how many of its rows each criterion has
        excluded (`flow.counts`). For `path`, see `UsedRows`.
        """
        from metisfl.sites.row_sets import TABLE, UsedRows
        from metisfl.spec.derived import recipe_of
        from metisfl.tables import flow
        from metisfl_learner.tables.split import rows_by_date
        from metisfl_reader.derivation import Derivation

        assert rows.digests is not None
        used = UsedRows(rows.digests[0], None if spec.person is None else rows.digests[-1], {TABLE: []}, path=path)
        rows = replace(rows, digests=rows.digests[-1])
        recipe = recipe_of(spec)
        if not recipe.chooses_rows:
            self.first_rows = self.first_rows or used
        if recipe.is_plain:
            return self._part_in_group(rows), []

        # Select rows in the whole file, because that is what the site's gate checks.
        file_derivation = Derivation(rows, recipe, clips=self.clips)
        names = list(dict.fromkeys([*(column.name for column in spec.columns), *(spec.subgroups or ())]))
        file_derivation.require_rows()
        kept = file_derivation.selection.kept
        if recipe.chooses_rows:
            by_date = {text: side & kept for text, side in rows_by_date(rows, spec, self.split_key).items()}
            conditions = {TABLE: file_derivation.conditions(names, kept) | by_date}
            used = replace(
                used, sets={TABLE: [kept]}, columns={TABLE: names}, sources=recipe.sources, conditions=conditions
            )
            self.used_rows.append(used)
            self.first_rows = self.first_rows or used
        if self.clips:
            for problem in file_derivation.replaced(names):
                log.warning("%s: %s; such values are clipped or filled", rows.name, problem)
        if recipe.where:
            log.info("%s: %d of %d rows meet spec.where", rows.name, kept.sum(), len(kept))

        part = self._part_in_group(rows)
        part_derivation = file_derivation if part is rows else Derivation(part, recipe, clips=self.clips)
        part_persons = None if spec.person is None else part.digests
        hidden = [*recipe.texts, *spec.time.columns] if spec.time else recipe.texts
        return part_derivation.table([*names, *hidden]), flow.counts(part_derivation.selection.excluded, part_persons)

    def _part_in_group(self, rows: TableRows) -> TableRows:
        return rows if self.group is None else self.group.part_of(rows)

    def _count_held_out(self, split: TableSplit, min_count: int, hidden_below: int) -> None:
        """Add a table's held-out persons to those so far, and update `persons_not_counted`.

        `hidden_below` is the `min_count` of the statistics, which do not include evaluators and late learners.
        """
        counts = persons.histogram(split.names[split.test])
        self.held_out_persons = counts if self.held_out_persons is None else counts + self.held_out_persons
        needed_rows = persons.least_rows(self.held_out_persons, min_count)
        self.persons_not_counted = not self.alone and needed_rows > max(min_count, hidden_below)

    def _record_held_out(self, rows: TableRows, spec: TableSpec, split: TableSplit, log: ContextLogger) -> None:
        """Store which of a file's rows are held out, unless a local run would have to store that without a key."""
        from metisfl_learner.tables.held_out_rows import LabelledRows

        state_dir = self.splitting.state_dir
        key = self.hashed.key if self.hashed else None
        if state_dir is None or self.alone or spec.target is None or (self.hashed and key is None):
            return
        labelled = self._known.labelled or LabelledRows.of(rows, spec, key)
        if self.memory:
            self._known.labelled = labelled
        try:
            labelled.held_out_in(split).save(state_dir, self._divided)
        except OSError as error:
            log.warning("the held-out rows were not recorded, so `metisfl predict --held-out` will fail: %s", error)

    def _check_split(
        self, split: TableSplit, spec: TableSpec, log: ContextLogger, warn: Warn, *, others_hold_out: bool
    ) -> None:
        """Warn if one side of the split is empty, or if rows have changed sides. Counts the table as divided."""
        from metisfl_learner.tables.moved_rows import watch_split

        if not (len(split.train) and (len(split.test) or others_hold_out)):
            warn("SplitOneSided", _why_one_sided(split, spec), private=split.rows.name)
        # A simulation would store a file for each of its clients.
        if self.splitting.state_dir is not None and not self.alone:
            file = self.splitting.state_dir / f"table-split-{self._divided}.npz"
            watch_split(split, file, self.splitting.uids, log, warn, both_ways=self.clips)
        self._divided += 1

    def _statistics(self, spec: TableSpec, site: SiteRows, warn: Warn) -> StatisticsDocument | None:
        """Return the federation's statistics, or the site's own if it is alone; None if the table needs none."""
        from metisfl.api.statistics import StatisticsDocument
        from metisfl.tables.counted import Counted
        from metisfl.tables.statistics import statistics_of_rows

        if not spec.has_statistics:
            return None
        rows = site.split.rows
        if self.alone and not self.statistics:
            without_hiding = spec.model_copy(update={"min_count": 1})
            counted = site.split.counted if site.rows else site.split.test
            self.statistics = statistics_of_rows(Counted(without_hiding, rows.columns, counted)).for_learners()

        self._counted = self._counted or rows.name
        if site.rows and rows.name != self._counted and not self.evaluator:
            message = "only the first table of a learner is in the statistics; join the tables in one DataFrame"
            warn("TableNotCounted", message, private=rows.name)

        statistics = StatisticsDocument.model_validate_json(self.statistics)
        if not self.alone:
            self._compare_units(site, statistics, warn)
        return statistics

    def _compare_units(self, site: SiteRows, statistics: StatisticsDocument, warn: Warn) -> None:
        """Report a column that has another unit here, or else warn of those that may have one."""
        from metisfl_learner.tables.other_unit import report_conversion, report_other_unit, warn_of_suspects

        file = self._magnitudes_file
        is_counted_table = site.rows and site.split.rows.name == self._counted
        if file and is_counted_table and report_conversion(file, self.splitting.uids, site.magnitudes(), warn):
            return
        part = hash(self.statistics), site.split.digest
        if part in self._known.plausible_units:
            return
        suspects = site.compare(statistics)
        inputs, outcomes = site.inputs_and_outcomes(statistics)
        if report_other_unit(inputs, outcomes, warn, names_column=self.reports_units):
            return
        if self.reports_units and suspects:
            warn_of_suspects(list(map(repr, suspects)), warn)
        else:
            self._known.plausible_units.add(part)


def _path_of(source: Any) -> str:
    """Return the absolute path of a table's file, or an empty string for a DataFrame."""
    return str(Path(source).resolve()) if isinstance(source, str | PathLike) else ""


def _why_one_sided(split: TableSplit, spec: TableSpec) -> str:
    """Say which side of a split has no rows, and why."""
    side = "held-out" if len(split.train) else "training"
    if spec.time is None:
        return f"the table has so few rows or persons that, by chance, there are no {side} rows"
    period = f"from {spec.time.held_out_from} on" if len(split.train) else f"before {spec.time.held_out_from}"
    owners = f" of {side} persons" if spec.person else ""
    return f"there are no {side} rows, because the table has no rows{owners} {period}, the date in table.time"
