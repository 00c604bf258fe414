"""Checks that all learners have scaled their tables with the statistics of all training rows."""

from __future__ import annotations

import numpy as np

from tests.combinations import model
from tests.combinations.oracle.record import Record, assert_close


def check_scaling(record: Record) -> None:
    """Includes the evaluator, local baselines, and learners after an interruption."""
    if not record.plan.has("table"):
        return
    everything = np.concatenate([model.column(learner) for learner in record.plan.learners])
    (column,) = record.summary["statistics"]["columns"]
    assert_close([column["mean"], column["deviation"]], [everything.mean(), everything.std()], 1e-9, "the statistics")
    tables = record.journal.read("table")
    assert {table.learner for table in tables} >= set(record.plan.learners)
    for table in tables:
        expected = (model.column(table.learner) - everything.mean()) / everything.std()
        assert_close(table.scaled, expected, 1e-6, f"the table of {table.learner}")
