"""Checks that all learners have scaled their tables with the statistics of all training rows."""

import numpy as np

from tests.combinations import model
from tests.combinations.oracle.record import Record, assert_close


def check_scaling(record: Record) -> None:
    """Includes the evaluator, local baselines, and learners after an interruption."""
    if not record.plan.has("table"):
        return
    (column,) = record.summary["statistics"]["columns"]
    tables = record.journal.read("table")
    assert {table.learner for table in tables} >= set(record.plan.learners)
    # Which persons are held out is the product's choice. Each learner must keep its first one.
    held_out: dict[str, np.ndarray] = {}
    for table in tables:
        values = np.asarray(table.held_out) * column["deviation"] + column["mean"]
        distances = np.abs(model.column(table.learner)[:, None] - values)
        held_out.setdefault(table.learner, np.isin(np.arange(len(distances)), distances.argmin(axis=0)))
    everything = np.concatenate([model.column(learner)[~held_out[learner]] for learner in record.plan.learners])
    mean, deviation = everything.mean(), everything.std()
    if record.plan.is_study:
        # Each learner adds noise of 0.0105 to the sum of values that are scaled by 100.
        error = 1.05 * np.sqrt(len(record.plan.learners)) / len(everything)
        assert_close(column["meanError"] / error, 1, 0.01, "the error of the mean")
        assert 0 < abs(column["mean"] - mean) < 6.5 * error, f"the mean is {column['mean']}, expected {mean}"
        spread = np.sqrt(np.pi / 2) * np.abs(everything - column["mean"]).mean()
        assert abs(column["deviation"] - spread) < 6.5 * error, f"the deviation is not {spread}"
        mean, deviation = column["mean"], column["deviation"]
    assert_close([column["mean"], column["deviation"]], [mean, deviation], 1e-9, "the statistics")
    for table in tables:
        expected, rows = (model.column(table.learner) - mean) / deviation, held_out[table.learner]
        assert_close(table.scaled, expected[~rows], 1e-6, f"the table of {table.learner}")
        assert len(table.held_out) == rows.sum()
        assert (rows[::2] == rows[1::2]).all(), f"{table.learner} has divided a person"
        assert 0.1 < rows.mean() < 0.6 if record.plan.row["table"] == "persons" else not rows.any()
