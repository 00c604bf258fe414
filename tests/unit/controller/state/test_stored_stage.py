"""The stored stage of a run, when it moves between this release and release 0.11.0."""

import sqlite3
from contextlib import closing

import pytest

from metisfl.federation.fixed_fields import read_fixed_values
from metisfl_controller.rounds.values.stage import Stage
from metisfl_controller.state.stage import read_stage, write_stage


@pytest.mark.parametrize(
    ("stage", "method", "after_rollback"),
    [
        (Stage.LOCAL_TRAINING, "AsSpecified", Stage.LOCAL_TRAINING),
        (Stage.GRADIENT_STEPS, "AsSpecified", Stage.LOCAL_TRAINING),
        (Stage.FINE_TUNING, "AsSpecified", Stage.LOCAL_TRAINING),
        (Stage.UNDECIDED, "Undecided", Stage.UNDECIDED),
        (Stage.ONLY_LOCAL_TRAINING, "Local", Stage.ONLY_LOCAL_TRAINING),
    ],
)
def test_a_rollback_keeps_the_method_of_a_stage(stage, method, after_rollback):
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE TABLE fixed_fields (path TEXT PRIMARY KEY, value TEXT)")
        write_stage(database, stage)
        stored = read_fixed_values(database)
        assert read_stage(database, stored) is stage
        assert stored["training.method"] == method
        assert read_stage(database, {"training.method": method}) is after_rollback
