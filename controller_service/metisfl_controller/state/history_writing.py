"""Adds rounds and metrics to the history. Each function is part of its caller's transaction."""

import json
import sqlite3
from collections.abc import Iterable, Mapping

from metisfl.spec.termination import MetricSource
from metisfl_controller.rounds.values.evaluation import EvaluationReport, Mean, Total
from metisfl_controller.state.hidden_metrics import hidden_trainings, shown_evaluations
from metisfl_controller.state.records import RoundRecord


def insert_round(database: sqlite3.Connection, record: RoundRecord) -> None:
    """Insert a round that is being committed with its version."""
    database.execute(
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
    _insert_participants(database, record)
    if record.merger:
        database.execute("INSERT INTO mergers (round, learner) VALUES (?, ?)", (record.number, record.merger))

    # The means are only stored if they cannot be computed from the stored reports.
    if any(report.metrics_for_means or report.metric_examples for report in record.contributed.values()):
        database.executemany(
            "INSERT OR REPLACE INTO training_means (round, name, value, examples) VALUES (?, ?, ?, ?)",
            [(record.number, name, mean.value, mean.examples) for name, mean in record.training_means.items()],
        )

    database.executemany(
        "INSERT INTO tasks (id, version) VALUES (?, ?)", [(task, record.version) for task in record.tasks]
    )
    database.executemany(
        "INSERT OR REPLACE INTO task_weights (version, task, weight, scale) VALUES (?, ?, ?, ?)",
        [(record.version, task, *weight) for task, weight in record.task_weights.items()],
    )


def _insert_participants(database: sqlite3.Connection, record: RoundRecord) -> None:
    """Insert a row for each learner that has contributed to the round or was lost in it."""
    participants = []
    used_examples = []
    hidden = hidden_trainings(record.contributed)
    for learner, report in record.contributed.items():
        metrics = json.dumps({} if learner in hidden else report.metrics)
        participants.append(
            (record.number, learner, "contributed", report.examples, report.batches, report.seconds, metrics)
        )
        if report.used_examples:
            used_examples.append((record.number, learner, report.used_examples))
    participants += [(record.number, learner, "lost", 0, 0, 0.0, "{}") for learner in record.lost]

    database.executemany(
        "INSERT INTO participants (round, learner, standing, examples, batches, seconds, metrics) "
        "VALUES (?, ?, ?, ?, ?, ?, ?)",
        participants,
    )
    database.executemany(
        "INSERT OR REPLACE INTO used_examples (round, learner, examples) VALUES (?, ?, ?)", used_examples
    )


def insert_reports(database: sqlite3.Connection, version: int, reports: Mapping[str, EvaluationReport]) -> None:
    """Insert the metrics of each learner, unless they are hidden."""
    rows = [
        (version, learner, report.examples, json.dumps(report.own_metrics), json.dumps(dict(report.local_baseline)))
        for learner, report in shown_evaluations(reports).items()
        if report.examples > 0
    ]
    database.executemany(
        "INSERT OR REPLACE INTO learner_evaluations (version, learner, examples, metrics, baseline) "
        "VALUES (?, ?, ?, ?, ?)",
        rows,
    )
    models = [(version, learner, reports[learner].model) for _, learner, *_ in rows if reports[learner].model]
    database.executemany("INSERT OR REPLACE INTO evaluated_models (version, learner, model) VALUES (?, ?, ?)", models)


def delete_metrics(database: sqlite3.Connection, version: int, source: MetricSource, sites: Iterable[str]) -> None:
    """Delete a version's metrics from one source, and the own metrics of the `sites` behind them."""
    for table in ("metric_totals", "metric_tokens", "evaluations"):
        database.execute(f"DELETE FROM {table} WHERE version = ? AND source = ?", (version, source))
    database.executemany(
        "DELETE FROM learner_evaluations WHERE version = ? AND learner = ?", [(version, site) for site in sites]
    )


def insert_metrics(
    database: sqlite3.Connection,
    version: int,
    means: Mapping[str, Mean],
    totals: Mapping[str, Total],
    source: MetricSource,
    conclusive: bool,
) -> None:
    """Insert a version's metrics. They replace earlier values of the same metrics from the same source."""
    for table in ("metric_totals", "metric_tokens"):
        database.executemany(
            f"DELETE FROM {table} WHERE version = ? AND source = ? AND name = ?",
            [(version, source, name) for name in {*means, *totals}],
        )
    database.executemany(
        "INSERT INTO metric_tokens (version, source, name, tokens) VALUES (?, ?, ?, ?)",
        [(version, source, name, mean.tokens) for name, mean in means.items() if mean.tokens is not None],
    )
    database.executemany(
        "INSERT INTO metric_totals (version, source, name, sums, examples) VALUES (?, ?, ?, ?, ?)",
        [(version, source, name, json.dumps(total.sums.tolist()), total.examples) for name, total in totals.items()],
    )
    database.executemany(
        "INSERT OR REPLACE INTO evaluations (version, source, name, value, examples, conclusive) "
        "VALUES (?, ?, ?, ?, ?, ?)",
        [(version, source, name, mean.value, mean.examples, conclusive) for name, mean in means.items()],
    )
