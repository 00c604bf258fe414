"""Commits small versions of a model to a store."""

import numpy as np

from metisfl.wire.layout import Buffer, Layout
from metisfl_controller.rounds.values.training_report import TrainingReport
from metisfl_controller.state.records import RoundRecord
from metisfl_controller.state.store import Store

ARRAYS = {
    "w": np.arange(6, dtype=np.float32).reshape(2, 3),
    "scalar": np.array(2.5),
    "half": np.full(3, 0.5, np.float16),
    "flags": np.array([True, False]),
    "none": np.zeros((0, 4), np.int64),
}
LAYOUT = Layout.of(ARRAYS, frozen=["half"])


def model(add: float = 0) -> Buffer:
    return LAYOUT.pack({**ARRAYS, "w": ARRAYS["w"] + np.float32(add)})


def record(number: int, **changes: object) -> RoundRecord:
    values: dict[str, object] = {
        "number": number,
        "version": number,
        "started_at": 100.0 * number,
        "ended_at": 100.0 * number + 5,
        "attempts": 1,
        "train_seconds": 3.0,
        "aggregate_seconds": 1.0,
        "commit_seconds": 0.5,
        "bytes_received": 10,
        "bytes_sent": 20,
        "contributed": {"a-0": TrainingReport(10, 2, 1.5, {"loss": 0.25}), "a-1": TrainingReport(30)},
        "lost": ("b-0",),
        **changes,
    }
    return RoundRecord(**values)  # type: ignore[arg-type]


def commit(store: Store, number: int) -> None:
    store.commit_round(store.write_model(number, LAYOUT, model(number)), record(number))
