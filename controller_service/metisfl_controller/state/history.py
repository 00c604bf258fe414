"""The history of rounds and metrics in the store's database."""

from __future__ import annotations

import json
import sqlite3
import sys
from collections.abc import Mapping

from metisfl.api import BestVersion
from metisfl.metrics.pooled import sums_of
from metisfl.metrics.private import NOISY_COUNTS
from metisfl.spec.best import BestSpec
from metisfl.spec.termination import Goal, MetricSource
from metisfl_controller.rounds.bookkeeping.termination import Observed
from metisfl_controller.rounds.values.evaluation import EvaluationReport, Mean, Total, private_means
from metisfl_controller.rounds.values.training_report import TrainingReport
from metisfl_controller.state.records import LearnerEvaluation, MetricRow, RoundRecord, TaskWeight


class RoundHistory:
    """The tables `rounds`, `participants`, `tasks`, `evaluations`, `metric_totals` and `learner_evaluations`. Inserts
    are part of the caller's transaction."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database

    def metrics(self, source: MetricSource = MetricSource.LEARNERS) -> dict[int, dict[str, Mean]]:
        """Metrics of every evaluated version, from learners or evaluators."""
        found: dict[int, dict[str, Mean]] = {}
        for version, name, value, examples, pooled in self._database.execute(
            "SELECT version, name, value, evaluations.examples, sums IS NOT NULL FROM evaluations "
            "LEFT JOIN metric_totals USING (version, source, name) WHERE source = ? ORDER BY version, name",
            (source,),
        ):
            found.setdefault(version, {})[name] = Mean(value, examples, bool(pooled))
        for version, means in self._private_metrics(source, range(sys.maxsize)).items():
            found.setdefault(version, {}).update(means)
        return found

    def _private_metrics(self, source: MetricSource, versions: range) -> dict[int, dict[str, Mean]]:
        """With their errors, which are not stored."""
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

    def best(self, by: BestSpec, *, stored: bool) -> BestVersion | None:
        """The earliest version with the best conclusive value. `stored`: only of those whose file is kept."""
        row = self._database.execute(
            "SELECT version, value FROM versions CROSS JOIN evaluations USING (version) "
            "WHERE stored >= ? AND source = ? AND name = ? AND conclusive ORDER BY value * ?, version LIMIT 1",
            (stored, by.source, by.metric, -1 if by.goal is Goal.MAXIMISE else 1),
        ).fetchone()
        return BestVersion(version=row[0], metric=by.metric, source=by.source, value=row[1]) if row else None

    def metric_rows(self, source: MetricSource, versions: range) -> list[MetricRow]:
        """The metrics of these versions, oldest first. A private one is followed by its error, as `error/NAME`."""
        rows = self._database.execute(
            "SELECT version, name, value, conclusive, created_at FROM evaluations JOIN versions USING (version) "
            "WHERE source = ? AND version >= ? AND version < ? ORDER BY version, name",
            (source, versions.start, versions.stop),
        )
        private, found = self._private_metrics(source, versions), []
        for version, name, value, *rest in rows.fetchall():
            found.append(MetricRow(version, name, value, *rest))
            if (mean := private.get(version, {}).get(name)) is not None:
                found.append(MetricRow(version, f"error/{name}", mean.error or 0.0, *rest))
        return found

    def learner_evaluations(self, since: int, limit: int) -> list[LearnerEvaluation]:
        """Metrics of each learner for at most `limit` evaluated versions from `since` on, oldest first."""
        rows = self._database.execute(
            "SELECT version, learner, examples, metrics, baseline FROM learner_evaluations WHERE version IN "
            "(SELECT DISTINCT version FROM learner_evaluations WHERE version >= ? ORDER BY version LIMIT ?) "
            "ORDER BY version, learner",
            (since, limit),
        )
        return [
            LearnerEvaluation(version, learner, examples, json.loads(metrics), json.loads(baseline))
            for version, learner, examples, metrics, baseline in rows
        ]

    def observed(self, before: int) -> list[Observed]:
        """Conclusive metrics of versions before this one, oldest first."""
        found: dict[tuple[int, MetricSource], dict[str, float]] = {}
        for version, source, name, value in self._database.execute(
            "SELECT version, source, name, value FROM evaluations WHERE conclusive AND version < ? ORDER BY version",
            (before,),
        ):
            found.setdefault((version, MetricSource(source)), {})[name] = value
        return [Observed(source, version, values) for (version, source), values in found.items()]

    def rounds(self, after: int = 0, limit: int | None = None) -> list[RoundRecord]:
        """Committed rounds with numbers above `after`, oldest first; all of them, or at most `limit`."""
        rows = self._database.execute(
            "SELECT number, version, started_at, ended_at, attempts, train_seconds, aggregate_seconds, commit_seconds, "
            "bytes_received, bytes_sent FROM rounds WHERE number > ? ORDER BY number LIMIT ?",
            (after, -1 if limit is None else limit),
        ).fetchall()
        if not rows:
            return []
        span = rows[0]["number"], rows[-1]["number"]
        counted = "SELECT round, learner, examples FROM used_examples WHERE round BETWEEN ? AND ?"
        used = {(number, learner): examples for number, learner, examples in self._database.execute(counted, span)}
        contributed: dict[int, dict[str, TrainingReport]] = {}
        lost: dict[int, list[str]] = {}
        for number, learner, standing, examples, batches, seconds, metrics in self._database.execute(
            "SELECT round, learner, standing, examples, batches, seconds, metrics FROM participants "
            "WHERE round BETWEEN ? AND ? ORDER BY learner",
            span,
        ):
            if standing == "contributed":
                report = TrainingReport(
                    examples, batches, seconds, json.loads(metrics), used_examples=used.get((number, learner), 0)
                )
                contributed.setdefault(number, {})[learner] = report
            else:
                lost.setdefault(number, []).append(learner)
        tasks: dict[int, list[str]] = {}
        for task, version in self._database.execute(
            "SELECT id, version FROM tasks WHERE version BETWEEN ? AND ? ORDER BY version, id",
            (rows[0]["version"], rows[-1]["version"]),
        ):
            tasks.setdefault(version, []).append(task)
        means = self._training_means(*span)
        task_weights = self._task_weights(rows[0]["version"], rows[-1]["version"])
        mergers = dict(self._database.execute("SELECT round, learner FROM mergers WHERE round BETWEEN ? AND ?", span))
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

    def _task_weights(self, first: int, last: int) -> dict[int, dict[str, TaskWeight]]:
        weights: dict[int, dict[str, TaskWeight]] = {}
        for version, task, weight, scale in self._database.execute(
            "SELECT version, task, weight, scale FROM task_weights WHERE version BETWEEN ? AND ?", (first, last)
        ):
            weights.setdefault(version, {})[task] = TaskWeight(weight, scale)
        return weights

    def _training_means(self, first: int, last: int) -> dict[int, dict[str, Mean]]:
        means: dict[int, dict[str, Mean]] = {}
        for number, name, value, examples in self._database.execute(
            "SELECT round, name, value, examples FROM training_means WHERE round BETWEEN ? AND ?", (first, last)
        ):
            means.setdefault(number, {})[name] = Mean(value, examples)
        return means

    def tasks_after(self, version: int) -> list[str]:
        """Ids of the tasks whose results are in versions after this one."""
        return [row[0] for row in self._database.execute("SELECT id FROM tasks WHERE version > ?", (version,))]

    def insert(self, record: RoundRecord) -> None:
        """A round that is being committed with its version."""
        self._database.execute(
            "INSERT INTO rounds (number, version, started_at, ended_at, attempts, train_seconds, "
            "aggregate_seconds, commit_seconds, bytes_received, bytes_sent) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
            (
                record.number,
                record.version,
                record.started_at,
                record.ended_at,
                record.attempts,
                record.train_seconds,
                record.aggregate_seconds,
                record.commit_seconds,
                record.bytes_received,
                record.bytes_sent,
            ),
        )
        self._database.executemany(
            "INSERT INTO participants (round, learner, standing, examples, batches, seconds, metrics) "
            "VALUES (?, ?, ?, ?, ?, ?, ?)",
            [
                *(
                    (record.number, learner, "contributed", c.examples, c.batches, c.seconds, json.dumps(c.metrics))
                    for learner, c in record.contributed.items()
                ),
                *((record.number, learner, "lost", 0, 0, 0.0, "{}") for learner in record.lost),
            ],
        )
        self._database.executemany(
            "INSERT OR REPLACE INTO used_examples (round, learner, examples) VALUES (?, ?, ?)",
            [(record.number, learner, c.used_examples) for learner, c in record.contributed.items() if c.used_examples],
        )
        if record.merger:
            self._database.execute("INSERT INTO mergers (round, learner) VALUES (?, ?)", (record.number, record.merger))
        if any(report.metrics_for_means or report.metric_examples for report in record.contributed.values()):
            self._database.executemany(
                "INSERT OR REPLACE INTO training_means (round, name, value, examples) VALUES (?, ?, ?, ?)",
                [(record.number, name, mean.value, mean.examples) for name, mean in record.training_means.items()],
            )
        self._database.executemany(
            "INSERT INTO tasks (id, version) VALUES (?, ?)", [(task, record.version) for task in record.tasks]
        )
        self._database.executemany(
            "INSERT OR REPLACE INTO task_weights (version, task, weight, scale) VALUES (?, ?, ?, ?)",
            [(record.version, task, *weight) for task, weight in record.task_weights.items()],
        )

    def insert_reports(self, version: int, reports: Mapping[str, EvaluationReport]) -> None:
        """Metrics of each learner, except of those that only allow their use in means."""
        self._database.executemany(
            "INSERT OR REPLACE INTO learner_evaluations (version, learner, examples, metrics, baseline) "
            "VALUES (?, ?, ?, ?, ?)",
            [
                (
                    version,
                    learner,
                    report.examples,
                    json.dumps(report.own_metrics),
                    json.dumps(dict(report.local_baseline)),
                )
                for learner, report in reports.items()
                if report.examples > 0 and not report.only_for_means
            ],
        )

    def insert_metrics(
        self,
        version: int,
        means: Mapping[str, Mean],
        totals: Mapping[str, Total],
        source: MetricSource,
        conclusive: bool,
    ) -> None:
        """Replaces earlier values of the same metrics for this version and source."""
        self._database.executemany(
            "DELETE FROM metric_totals WHERE version = ? AND source = ? AND name = ?",
            [(version, source, name) for name in {*means, *totals}],
        )
        self._database.executemany(
            "INSERT INTO metric_totals (version, source, name, sums, examples) VALUES (?, ?, ?, ?, ?)",
            [(version, source, name, json.dumps(each.sums.tolist()), each.examples) for name, each in totals.items()],
        )
        self._database.executemany(
            "INSERT OR REPLACE INTO evaluations (version, source, name, value, examples, conclusive) "
            "VALUES (?, ?, ?, ?, ?, ?)",
            [(version, source, name, mean.value, mean.examples, conclusive) for name, mean in means.items()],
        )
