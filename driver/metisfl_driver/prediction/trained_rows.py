"""Keeps `evaluate` from scoring a model on the rows that have trained it."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from metisfl.faults import Fault, stop_message
from metisfl.host.row_hashes import EARLIER, TREES, read_key
from metisfl.sites.row_sets import keyed_ids
from metisfl_driver.prediction import Notify, PredictionError
from metisfl_driver.prediction.models import ModelRequest, chosen_trees
from metisfl_learner.checks.example_sets.table_rows import describe_trained

_FAULT = Fault.HELD_OUT_EXAMPLES_TRAINED


@dataclass(frozen=True)
class TrainedRowCheck:
    """Compares rows with the hashes that a local run has kept."""

    folder: Path
    key: bytes
    is_accepted: bool

    @classmethod
    def of(cls, request: ModelRequest) -> TrainedRowCheck | None:
        """Return the check, or None if this machine has no hashes for the model. Raises PredictionError."""
        provenance = request.result.provenance
        if provenance.folder is None or (key := read_key()) is None:
            return None
        folder = provenance.folder.row_hashes
        if request.result.model is None:
            name, _ = chosen_trees(request.result, request.analysis)
            folder = folder / TREES / name
        elif provenance.version == 0:
            folder /= EARLIER
        return cls(folder, key, _FAULT in request.accept) if folder.is_dir() else None

    def check(self, digests: Sequence[int], name: str, notify: Notify) -> None:
        """Raise PredictionError if rows with these `value_digests` have trained the model, unless that is accepted."""
        try:
            trained = describe_trained(keyed_ids(np.array(digests, np.uint64), self.key), self.folder)
        except (OSError, ValueError, EOFError) as error:
            notify(f"warning: {name} is not compared with the training rows: {self.folder} cannot be read: {error}")
            return
        if not trained:
            return
        problem = f"the run has trained on rows of {name} ({trained}), so the scores are too good"
        if not self.is_accepted:
            remedy = "use other rows, or read the metrics of the held-out ones in the run's report"
            accept_with = f'add --accept {_FAULT}, or in Python accept=["{_FAULT}"]'
            raise PredictionError(stop_message(_FAULT, f"{problem}; {remedy}", accept_with=accept_with))
        notify(f"warning: {problem}")
