"""The stage of a run with `training.gradientSteps`. It is stored among the fixed fields.

Release 0.11.0 stored only a method, and release 0.10.0 nothing. Neither says whether the steps have begun or are over,
so `Stages.resume` works that out from the newest version.
"""

import json
import sqlite3

from metisfl.federation.fixed_fields import FixedValues
from metisfl_controller.rounds.values.stage import Stage

_STAGE = "training.stage"
_METHOD = "training.method"
_AS_SPECIFIED = "AsSpecified"
_STAGES_BY_METHOD = {
    _AS_SPECIFIED: Stage.LOCAL_TRAINING,
    "Undecided": Stage.UNDECIDED,
    "Local": Stage.ONLY_LOCAL_TRAINING,
}
_METHODS_BY_STAGE = {stage: method for method, stage in _STAGES_BY_METHOD.items()}


def read_stage(database: sqlite3.Connection, stored: FixedValues) -> Stage:
    """Return the stage of the run whose fixed fields are `stored`. Raises ValueError if it is unknown."""
    if _STAGE in stored:
        return Stage(stored[_STAGE])
    if _METHOD in stored:
        return _STAGES_BY_METHOD[stored[_METHOD]]
    (newest,) = database.execute("SELECT max(version) FROM versions").fetchone()
    if newest is None or stored.get("training.gradientSteps") is None:
        return Stage.LOCAL_TRAINING

    # Release 0.10.0 renewed this warning in each round that a site kept from being a step.
    warning = database.execute(
        "SELECT 1 FROM warnings WHERE message LIKE '%training.gradientSteps%cannot take them%' AND last_round >= ?",
        (newest,),
    ).fetchone()
    return Stage.ONLY_LOCAL_TRAINING if warning else Stage.UNDECIDED


def write_stage(database: sqlite3.Connection, stage: Stage) -> None:
    """Store the stage, and the method that release 0.11.0 needs after a rollback, in the caller's transaction."""
    method = _METHODS_BY_STAGE.get(stage, _AS_SPECIFIED)
    rows = [(_STAGE, json.dumps(stage)), (_METHOD, json.dumps(method))]
    database.executemany("INSERT OR REPLACE INTO fixed_fields (path, value) VALUES (?, ?)", rows)
