"""Reads the history of a federation from its database."""

import json
import sqlite3
import sys
from itertools import chain, islice

from metisfl.api import BestVersion, WarningDocument
from metisfl.api.documents import ValidationDocument
from metisfl.local_baseline import BaselineRound, Criterion
from metisfl.metrics.baseline_round import best_reported_round
from metisfl.metrics.bounds import AT_LEAST, AT_MOST, Reading
from metisfl.metrics.pooled import sums_of
from metisfl.metrics.private import NOISY_COUNTS
from metisfl.spec.best import BestSpec, baseline_criterion
from metisfl.spec.termination import Goal, MetricSource
from metisfl_controller.rounds.bookkeeping.termination import Observed
from metisfl_controller.rounds.values.evaluation import Mean, Total, private_means
from metisfl_controller.rounds.values.panels import LASTING_ABSENCE, Panel, is_among
from metisfl_controller.rounds.values.training_report import TrainingReport
from metisfl_controller.rounds.values.votes import Vote, best_with_votes
from metisfl_controller.state.data_sizes import ReportedSize, read_data_sizes
from metisfl_controller.state.earlier_results import EarlierResults
from metisfl_controller.state.learner_code import LearnerCode, read_learner_code
from metisfl_controller.state.members import Member, read_members, with_absences
from metisfl_controller.state.metric_details import MetricDetails, read_details
from metisfl_controller.state.panels import StoredComparison, read_evaluators, read_panels
from metisfl_controller.state.records import LearnerEvaluation, MetricRow, RoundRecord, StoredVersion, TaskWeight
from metisfl_controller.state.sources import CodeRevision, read_sources
from metisfl_controller.state.validations import ValidationParts, read_parts, read_validations
from metisfl_controller.state.version_table import read_versions
from metisfl_controller.state.votes import read_votes
from metisfl_controller.state.warnings import read_warnings

_PASSED_OVER = "a later version may be better, but was not evaluated on the same examples"


class HistoryReader:
    """Reads versions, metrics, rounds, and the other records of a run. It never writes. All methods block.

    What the controller asks in each round must not read all earlier rounds, or a long run would get ever slower.
    """

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database
        self.comparisons = {source: StoredComparison(database, source) for source in MetricSource}
        self.earlier_results = {source: EarlierResults(database, source) for source in MetricSource}

    # ---- versions

    def versions(self) -> list[StoredVersion]:
        """Return all committed versions, oldest first, including those whose file is no longer kept."""
        return read_versions(self._database, "ORDER BY version")

    def stored(self) -> list[StoredVersion]:
        """Return the versions whose file is kept, oldest first."""
        return read_versions(self._database, "WHERE stored ORDER BY version")

    def version(self, number: int) -> StoredVersion | None:
        matches = read_versions(self._database, "WHERE version = ?", number)
        return matches[0] if matches else None

    def newest_number(self) -> int | None:
        """Return the number of the newest version, or None if there is none yet."""
        newest: int | None = self._database.execute("SELECT max(version) FROM versions").fetchone()[0]
        return newest

    def is_untrained(self, version: int | None) -> bool:
        """Return whether a version is known to have a learner's initial weights."""
        return self._database.execute("SELECT 1 FROM untrained WHERE version = ?", (version,)).fetchone() is not None

    # ---- metrics

    def metrics(self, source: MetricSource = MetricSource.LEARNERS) -> dict[int, dict[str, Mean]]:
        """Metrics of every evaluated version, from learners or evaluators."""
        means_by_version: dict[int, dict[str, Mean]] = {}
        for version, name, value, examples, pooled, tokens in self._database.execute(
            "SELECT version, name, value, evaluations.examples, sums IS NOT NULL, tokens FROM evaluations "
            "LEFT JOIN metric_totals USING (version, source, name) "
            "LEFT JOIN metric_tokens USING (version, source, name) WHERE source = ? ORDER BY version, name",
            (source,),
        ):
            means_by_version.setdefault(version, {})[name] = Mean(value, examples, bool(pooled), tokens=tokens)
        for version, means in self._private_metrics(source, range(sys.maxsize)).items():
            means_by_version.setdefault(version, {}).update(means)
        return means_by_version

    def _private_metrics(self, source: MetricSource, versions: range) -> dict[int, dict[str, Mean]]:
        """Return the private metrics of these versions with their errors, which are computed from the stored totals."""
        rows = self._database.execute(
            "SELECT version FROM metric_totals WHERE source = ? AND name = ? AND version >= ? AND version < ?",
            (source, NOISY_COUNTS, versions.start, versions.stop),
        )
        return {version: private_means(self.totals(version, source)) for (version,) in rows.fetchall()}

    def totals(self, version: int, source: MetricSource) -> dict[str, Total]:
        """The totals of a version's pooled metrics."""
        rows = self._database.execute(
            "SELECT name, sums, examples FROM metric_totals WHERE version = ? AND source = ?", (version, source)
        )
        return {name: Total(sums_of(name, json.loads(sums)), examples) for name, sums, examples in rows}

    def details(self, version: int, source: MetricSource) -> MetricDetails | None:
        return read_details(self._database, version, source)

    def validation_parts(self, version: int, source: MetricSource) -> ValidationParts | None:
        return read_parts(self._database, version, source)

    def validations(self, version: int) -> list[ValidationDocument]:
        return read_validations(self._database, version)

    def best(self, by: BestSpec, *, stored: bool, last: int | None = None) -> BestVersion | None:
        """Return the comparable version with the best conclusive value of a metric, and the earliest of equal ones.

        With `stored`, only versions whose file is kept count. Returns None if no version has that metric. Votes decide
        where masked totals cannot. `last` is the last version of a run that has ended. Initial weights never count.
        """
        by_metric = self._best_by_metric(by, stored=stored)
        votes = [vote for vote in self.votes() if vote.version or not self.is_untrained(0)]
        if by.source is not MetricSource.LEARNERS or not votes:
            if by_metric is not None and self._passes_over(by, by_metric.version, last):
                remark = "; ".join(filter(None, [by_metric.remark, _PASSED_OVER]))
                return by_metric.model_copy(update={"remark": remark})
            return by_metric
        with_totals = set(self._ranking(by, stored=False))
        best = best_with_votes(by_metric, with_totals, votes, baseline_criterion(by))
        # The file of an earlier winner is gone if evaluation.best was changed, and then changed back.
        record = best and self.version(best.version)
        return best if not stored or (record and record.stored) else by_metric

    def votes(self) -> list[Vote]:
        return read_votes(self._database)

    def _best_by_metric(self, by: BestSpec, *, stored: bool) -> BestVersion | None:
        version = next((each for each in self._ranking(by, stored=stored) if self.is_comparable(each, by.source)), None)
        if version is None:
            return None
        values = self._values(version, by.source)
        if by.metric not in values:
            bound = by.metric + (AT_LEAST if by.goal is Goal.MAXIMISE else AT_MOST)
            return BestVersion(version=version, metric=bound, source=by.source, value=values[bound])
        is_beaten = self._is_beaten_by_untrained(by, values[by.metric]) and self.is_comparable(0, by.source)
        remark = f"the untrained version 0 has a better {by.metric}" if is_beaten else None
        return BestVersion(version=version, metric=by.metric, source=by.source, value=values[by.metric], remark=remark)

    def _is_beaten_by_untrained(self, by: BestSpec, value: float) -> bool:
        untrained = self._database.execute(
            "SELECT value FROM untrained CROSS JOIN evaluations USING (version) "
            "WHERE source = ? AND name = ? AND conclusive",
            (by.source, by.metric),
        ).fetchone()
        if untrained is None:
            return False
        return bool(untrained[0] > value if by.goal is Goal.MAXIMISE else untrained[0] < value)

    def _passes_over(self, by: BestSpec, best: int, last: int | None) -> bool:
        """Return whether a version after the `best` one was not compared with it, because evaluations are missing."""
        comparison = self.comparisons[by.source].current()
        # Versions from before the sites changed were compared with it at their time.
        after = max(best, next(iter(comparison.versions()), 0) - 1)
        if last is not None and last > after and not self._is_measured(by, last):
            return True
        repeated = [version for version in self.earlier_results[by.source].panels() if version > after]
        return any(
            self._is_measured(by, version) and not self.is_comparable(version, by.source)
            for version in chain(repeated, comparison.left_out_after(after))
        )

    def _is_measured(self, by: BestSpec, version: int) -> bool:
        return bool(self._ranking_of(by, f"version = {version:d}"))

    def is_comparable(self, version: int, source: MetricSource) -> bool:
        """Return whether a version's metrics are compared now. An earlier result's are once it is evaluated again."""
        comparison = self.comparisons[source].current()
        if repeated := self.earlier_results[source].panels().get(version):
            return comparison.accepts(repeated)
        return is_among(version, comparison.versions())

    def has_fuller_metrics(self, version: int, source: MetricSource, panel: Panel) -> bool:
        """Return whether a version's stored metrics cover this panel, and also sites that are only absent from it.

        This is never true of an earlier result, which is evaluated without the absent sites on purpose.
        """
        stored = read_panels(self._database, source, version).get(version)
        if stored is None or panel.is_sample or version in self.earlier_results[source].pending():
            return False
        return panel.sizes.items() < stored.sizes.items() and panel.gone.isdisjoint(stored.sizes)

    def uncompared_results(self, source: MetricSource) -> list[int]:
        """Return the earlier results that need new metrics, oldest first.

        These are at most the oldest and the newest, so that a run that cannot evaluate them does not keep many files.
        """
        pending = [each for each in self.earlier_results[source].pending() if not self.is_comparable(each, source)]
        return sorted({*pending[:1], *pending[-1:]})

    def possibly_best(self, by: BestSpec) -> set[int]:
        """Return the best stored version, those that become the best if an absent site returns or stays away, and the
        best one from before the sites changed."""
        ranking = self._ranking(by, stored=True)
        comparison = self.comparisons[by.source].current()
        earlier = range(next(iter(comparison.versions()), 0))
        winners = set(self.uncompared_results(by.source))
        winners.update(islice((version for version in ranking if self.is_comparable(version, by.source)), 1))
        for versions in [*comparison.alternatives(), earlier]:
            winners.update(islice((version for version in ranking if is_among(version, versions)), 1))
        if self.votes() and (best := self.best(by, stored=True)):
            winners.add(best.version)
        return winners

    def earlier_peak(self, by: BestSpec) -> int | None:
        """Return the best version from before the sites changed, if the model may have only become worse since then.

        That is the case if later versions were already worse before the change, and the versions after it are too few
        or begin with their best one. Once a run has evaluated an earlier result again, only those that still lack
        new metrics are in doubt.
        """
        if self.earlier_results[by.source].panels():
            return min(self.uncompared_results(by.source), default=None)
        ranking = self._ranking(by, stored=False)
        compared = set(self.comparisons[by.source].current().versions()).intersection(ranking)
        first = min(compared, default=0)
        earlier = [version for version in ranking if version < first]
        if not earlier or earlier[0] == max(earlier):
            return None
        best = next(version for version in ranking if version in compared)
        return earlier[0] if best == first or len(compared) <= LASTING_ABSENCE else None

    def _ranking(self, by: BestSpec, *, stored: bool) -> list[int]:
        """Return the versions that have a conclusive value of a metric, or its bounds, the best first."""
        return self._ranking_of(by, "stored" if stored else "TRUE")

    def _ranking_of(self, by: BestSpec, condition: str) -> list[int]:
        """Return the ranking of the versions that meet an SQL `condition`."""
        maximise = by.goal is Goal.MAXIMISE
        # The sign sorts the best value first.
        rows = self._database.execute(
            "SELECT version, name FROM versions CROSS JOIN evaluations USING (version) "
            f"WHERE {condition} AND source = ? AND name IN (?, ?) AND conclusive AND version NOT IN untrained "
            "ORDER BY value * ?, version",
            (by.source, by.metric, by.metric + AT_LEAST, -1 if maximise else 1),
        ).fetchall()
        if all(name == by.metric for _, name in rows):
            return [version for version, _ in rows]
        readings = {version: Reading.of(self._values(version, by.source), by.metric, version) for version, _ in rows}
        costs = {version: reading.cost(maximise=maximise) for version, reading in readings.items() if reading}
        return sorted(costs, key=lambda version: (costs[version], version))

    def _values(self, version: int, source: MetricSource) -> dict[str, float]:
        query = "SELECT name, value FROM evaluations WHERE version = ? AND source = ?"
        return dict(self._database.execute(query, (version, source)).fetchall())

    def metric_rows(self, source: MetricSource, versions: range) -> list[MetricRow]:
        """The metrics of these versions, oldest first. A private one is followed by its error, as `error/NAME`."""
        rows = self._database.execute(
            "SELECT version, name, value, conclusive, created_at FROM evaluations JOIN versions USING (version) "
            "WHERE source = ? AND version >= ? AND version < ? ORDER BY version, name",
            (source, versions.start, versions.stop),
        )
        private_metrics = self._private_metrics(source, versions)
        metric_rows = []
        for version, name, value, conclusive, created_at in rows.fetchall():
            metric_rows.append(MetricRow(version, name, value, conclusive, created_at))
            if (mean := private_metrics.get(version, {}).get(name)) is not None:
                metric_rows.append(MetricRow(version, f"error/{name}", mean.error or 0.0, conclusive, created_at))
        return metric_rows

    def learner_evaluations(
        self, since: int, limit: int, criterion: Criterion | None = None
    ) -> list[LearnerEvaluation]:
        """Metrics of each learner for at most `limit` evaluated versions from `since` on, oldest first.

        With a `criterion`, each also has the best round of the learner's local baseline on as many examples.
        """
        best = {} if criterion is None else self._best_baselines(criterion)
        rows = self._database.execute(
            "SELECT version, learner, examples, metrics, baseline, model FROM learner_evaluations "
            "LEFT JOIN evaluated_models USING (version, learner) WHERE version IN "
            "(SELECT DISTINCT version FROM learner_evaluations WHERE version >= ? ORDER BY version LIMIT ?) "
            "ORDER BY version, learner",
            (since, limit),
        )
        return [
            LearnerEvaluation(
                version,
                learner,
                examples,
                json.loads(metrics),
                json.loads(baseline),
                best.get((learner, examples)),
                model,
            )
            for version, learner, examples, metrics, baseline, model in rows
        ]

    def _best_baselines(self, criterion: Criterion) -> dict[tuple[str, int], BaselineRound]:
        rounds: dict[tuple[str, int], list[BaselineRound]] = {}
        for learner, examples, version, metrics in self._database.execute(
            "SELECT learner, examples, version, baseline FROM learner_evaluations WHERE baseline != '{}'"
        ):
            rounds.setdefault((learner, examples), []).append(BaselineRound(version, json.loads(metrics)))
        return {key: best_reported_round(found, criterion) for key, found in rounds.items()}

    def observed(self, before: int) -> list[Observed]:
        """Conclusive metrics of versions before this one, oldest first."""
        values_by_evaluation: dict[tuple[int, MetricSource], dict[str, float]] = {}
        for version, source, name, value in self._database.execute(
            "SELECT version, source, name, value FROM evaluations WHERE conclusive AND version < ? ORDER BY version",
            (before,),
        ):
            values_by_evaluation.setdefault((version, MetricSource(source)), {})[name] = value
        panels = {source: read_panels(self._database, source) for source in MetricSource}
        for source in MetricSource:
            # The stored metrics of these versions are no longer those of their first panel.
            for version in self.earlier_results[source].panels():
                values_by_evaluation.get((version, source), {}).clear()
        return [
            Observed(source, version, values, panels[source][version])
            for (version, source), values in values_by_evaluation.items()
        ]

    # ---- rounds

    def rounds(self, after: int = 0, limit: int | None = None) -> list[RoundRecord]:
        """Committed rounds with numbers above `after`, oldest first; all of them, or at most `limit`."""
        rows = self._database.execute(
            "SELECT number, version, started_at, ended_at, attempts, train_seconds, aggregate_seconds, commit_seconds, "
            "bytes_received, bytes_sent FROM rounds WHERE number > ? ORDER BY number LIMIT ?",
            (after, -1 if limit is None else limit),
        ).fetchall()
        if not rows:
            return []

        # Read the details of all these rounds with one query for each table.
        number_range = (rows[0]["number"], rows[-1]["number"])
        version_range = (rows[0]["version"], rows[-1]["version"])
        contributed, lost = self._participants(*number_range)
        tasks = self._tasks(*version_range)
        means = self._training_means(*number_range)
        task_weights = self._task_weights(*version_range)
        mergers = dict(
            self._database.execute("SELECT round, learner FROM mergers WHERE round BETWEEN ? AND ?", number_range)
        )
        return [
            RoundRecord(
                **dict(row),
                contributed=contributed.get(row["number"], {}),
                lost=tuple(lost.get(row["number"], ())),
                tasks=tuple(tasks.get(row["version"], ())),
                stored_means=means.get(row["number"]),
                merger=mergers.get(row["number"], ""),
                task_weights=task_weights.get(row["version"], {}),
            )
            for row in rows
        ]

    def tasks_of_rounds(self, after: int) -> dict[int, list[str]]:
        """The fields `version` and `tasks` of `rounds(after)`, which take a fraction of the time to read."""
        rows = self._database.execute("SELECT version FROM rounds WHERE number > ? ORDER BY number", (after,))
        versions = [version for (version,) in rows]
        tasks = self._tasks(versions[0], versions[-1]) if versions else {}
        return {version: tasks.get(version, []) for version in versions}

    def _participants(self, first: int, last: int) -> tuple[dict[int, dict[str, TrainingReport]], dict[int, list[str]]]:
        """Return the contributors' reports and the lost learners, both by round."""
        rows = self._database.execute(
            "SELECT round, learner, examples FROM used_examples WHERE round BETWEEN ? AND ?", (first, last)
        )
        used_by_participant = {(number, learner): examples for number, learner, examples in rows}
        contributed: dict[int, dict[str, TrainingReport]] = {}
        lost: dict[int, list[str]] = {}
        for number, learner, standing, examples, batches, seconds, metrics in self._database.execute(
            "SELECT round, learner, standing, examples, batches, seconds, metrics FROM participants "
            "WHERE round BETWEEN ? AND ? ORDER BY learner",
            (first, last),
        ):
            if standing == "contributed":
                used_examples = used_by_participant.get((number, learner), 0)
                report = TrainingReport(examples, batches, seconds, json.loads(metrics), used_examples=used_examples)
                contributed.setdefault(number, {})[learner] = report
            else:
                lost.setdefault(number, []).append(learner)
        return contributed, lost

    def _tasks(self, first: int, last: int) -> dict[int, list[str]]:
        """Return the ids of the tasks in each version from `first` to `last`, inclusive."""
        tasks: dict[int, list[str]] = {}
        for task, version in self._database.execute(
            "SELECT id, version FROM tasks WHERE version BETWEEN ? AND ? ORDER BY version, id", (first, last)
        ):
            tasks.setdefault(version, []).append(task)
        return tasks

    def _task_weights(self, first: int, last: int) -> dict[int, dict[str, TaskWeight]]:
        """Return the weight of each task, by version, for the versions from `first` to `last`, inclusive."""
        weights: dict[int, dict[str, TaskWeight]] = {}
        for version, task, weight, scale in self._database.execute(
            "SELECT version, task, weight, scale FROM task_weights WHERE version BETWEEN ? AND ?", (first, last)
        ):
            weights.setdefault(version, {})[task] = TaskWeight(weight, scale)
        return weights

    def _training_means(self, first: int, last: int) -> dict[int, dict[str, Mean]]:
        """Return the stored means of training metrics, by round, for the rounds from `first` to `last`, inclusive."""
        means: dict[int, dict[str, Mean]] = {}
        for number, name, value, examples in self._database.execute(
            "SELECT round, name, value, examples FROM training_means WHERE round BETWEEN ? AND ?", (first, last)
        ):
            means.setdefault(number, {})[name] = Mean(value, examples)
        return means

    def tasks_after(self, version: int) -> list[str]:
        """Ids of the tasks whose results are in versions after this one."""
        return [row[0] for row in self._database.execute("SELECT id FROM tasks WHERE version > ?", (version,))]

    # ---- other records

    def active_seconds(self) -> float:
        """Return how long the federation has been active. Without a record, that is until its last round ended."""
        row = self._database.execute(
            "SELECT coalesce((SELECT seconds FROM active_time), (SELECT max(ended_at) FROM rounds) - started_at, 0) "
            "FROM federation"
        ).fetchone()
        return max(0.0, float(row[0])) if row else 0.0

    def sources(self) -> list[CodeRevision]:
        return read_sources(self._database)

    def learner_code(self) -> list[LearnerCode]:
        return read_learner_code(self._database)

    def data_sizes(self) -> dict[str, ReportedSize]:
        return read_data_sizes(self._database)

    def held_out_examples(self) -> int:
        """Return the number of held-out examples of all learners that have contributed to a round."""
        row = self._database.execute(
            "SELECT total(test_examples) FROM data_sizes "
            "WHERE learner IN (SELECT learner FROM participants WHERE standing = 'contributed')"
        ).fetchone()
        return int(row[0])

    def evaluators(self) -> dict[str, dict[int, int]]:
        return read_evaluators(self._database)

    def has_personal_tensors(self) -> bool:
        return self._database.execute("SELECT 1 FROM personal_tensors").fetchone() is not None

    def members(self) -> dict[str, Member]:
        return with_absences(self._database, read_members(self._database))

    def warnings(self) -> list[WarningDocument]:
        return read_warnings(self._database)
