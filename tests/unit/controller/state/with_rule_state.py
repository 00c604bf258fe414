"""Commits versions together with the state of an aggregation rule."""

import numpy as np

from metisfl_controller.state.records import StoredVersion
from metisfl_controller.state.store import Store
from tests.support.committed_versions import LAYOUT, model, record

STATE = {"first": np.arange(100, dtype=np.uint8), "none": np.zeros(0, np.uint8)}


def commit(store: Store, number: int, **changes: object) -> StoredVersion:
    state = store.write_rule_state(number, {"first": STATE["first"] + np.uint8(number), "none": STATE["none"]})
    stored = store.write_model(number, LAYOUT, model(number))
    store.commit_round(stored, record(number, **changes), state)
    return stored
