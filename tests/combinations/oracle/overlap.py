"""Where a training starts with overlap, and what its learner makes of it (docs/training/slow-lines.md)."""

import numpy as np

from tests.combinations.journal import Entry
from tests.combinations.oracle.record import Record
from tests.support import formulas


def result(record: Record, training: Entry) -> np.ndarray:
    """The model that a learner encodes: the version of the round plus the change of the training."""
    if not record.plan.overlaps:
        return np.array(training.trained)
    version, dtype = record.received(training.round - 1), record.plan.row["dtype"]
    if np.array_equal(training.received, version):
        return np.array(training.trained)
    wide = np.float64 if dtype == "float64" else np.float32
    change = np.array(training.trained, wide) - np.array(training.received, wide)
    return formulas.rounded(change + version.astype(wide), dtype)


def starts(record: Record, training: Entry, base: int) -> list[np.ndarray]:
    """The models from which a training may start. There are two only if a deadline or a fault may have cancelled it."""
    version = record.received(base)
    if not record.plan.overlaps:
        return [version]
    process = {"learner": training.learner, "continued": training.continued}
    before = record.journal.read("trained", round=training.round - 1, **process)
    if not before:
        return [version]
    repeated = len(record.journal.read("asked", round=training.round, **process)) > 1
    return [result(record, before[-1]), *([version] if repeated or record.plan.has_deadline else [])]


def was_taken_back(record: Record, baseline: Entry) -> bool:
    """Whether a baseline belongs to an early training that has failed or was cancelled, and was not repeated."""
    faults = record.journal.read("fault", learner=baseline.learner, round=baseline.round)
    attempts = 2 if record.plan.row["fault"] == "failing" else 1
    return record.plan.overlaps and 0 < len(faults) <= attempts
