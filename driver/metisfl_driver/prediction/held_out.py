"""Limits predictions to the rows that the learners on this machine have held out. Needs the extra `tables`."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from metisfl.host.row_hashes import read_key
from metisfl.text import plural
from metisfl_driver.prediction import Notify, PredictionError
from metisfl_driver.prediction.answers import Answers
from metisfl_driver.prediction.given_data import GivenData
from metisfl_driver.prediction.models import DIGEST, Batch, Scoring
from metisfl_driver.prediction.stored import StoredResult
from metisfl_learner.tables.held_out_rows import HeldOutRecord, checksum, row_names
from metisfl_reader.digests import Digests

_STATE = "state"
"""The state directory in the folder of a study at a site."""

_NO_RECORD = (
    "there is no record of held-out rows. A learner writes it into its state directory when `context.table` divides a "
    "table. It stays on that machine, `metisfl site clean` removes it, and learners of release 0.11.0 write none. "
    "After `metisfl join`, name that directory with --state-dir"
)


@dataclass(frozen=True)
class HeldOut:
    """The held-out rows of each file that the learners have read. The methods raise PredictionError."""

    names_by_file: Mapping[int, Digests]
    """The `row_names` of the held-out rows, by the `checksum` of their file."""

    key: bytes | None

    @classmethod
    def of(cls, result: StoredResult, state_dir: Path | None) -> HeldOut:
        """Read the records in `state_dir`, or else those of the run or the study in whose folder the result is."""
        folder = result.provenance.folder
        local_states = sorted(folder.learner_states.glob("*")) if folder else []
        if state_dir is not None:
            states = [state_dir]
        else:
            states = local_states or ([result.model.with_name(_STATE)] if result.model else [])
        parts = defaultdict(list)
        try:
            for state in states:
                for record in HeldOutRecord.all_in(state):
                    parts[record.file_checksum].append(record.names)
        except (OSError, ValueError) as error:
            raise PredictionError(f"the record of the held-out rows cannot be read: {error}") from error
        if not parts:
            raise PredictionError(_NO_RECORD)
        names_by_file = {file: np.unique(np.concatenate(names)) for file, names in parts.items()}
        return cls(names_by_file, read_key() if local_states and state_dir is None else None)

    def answers_for(self, answers: Answers, data: GivenData) -> Answers:
        """Return answers that cover only the held-out rows of `data`."""
        if not answers.model.features:
            raise PredictionError("only a model of a table has a record of its held-out rows")
        numbers: list[int] = []
        digests: list[int] = []
        for batch in answers.batches(data, labelled=True, scoring=Scoring(with_digests=True)):
            numbers += batch.identifiers["row"]
            digests += batch.identifiers[DIGEST]
        names = row_names(np.array(digests, np.uint64), self.key)
        wanted = np.array(numbers, np.intp)[self._are_held_out(names, str(data), answers.notify)]

        def batches(data: GivenData, *, labelled: bool, scoring: Scoring | None = None) -> Iterator[Batch]:
            for batch in answers.batches(data, labelled=labelled, scoring=scoring):
                if len(kept := np.flatnonzero(np.isin(batch.identifiers["row"], wanted))):
                    yield _part_of(batch, kept.tolist())

        # Rows that were not trained on can still equal some that were.
        return replace(answers, batches=batches, trained_rows=None)

    def _are_held_out(self, names: Digests, file: str, notify: Notify) -> NDArray[np.bool_]:
        """Return which of a file's `row_names` were held out, and warn if the file is not exactly a learner's."""
        held_out = self.names_by_file.get(checksum(names))
        if held_out is not None:
            if not len(held_out):
                raise PredictionError(f"no row of {file} was held out")
            return np.isin(names, held_out)

        held_out = max(self.names_by_file.values(), key=lambda own: np.isin(own, names).sum() / max(1, len(own)))
        are_held_out = np.isin(names, held_out)
        found = f"{int(are_held_out.sum()):,} of {plural(len(held_out), 'held-out row')}"
        if 2 * are_held_out.sum() <= len(held_out):
            raise PredictionError(
                f"{file} is not the table of the training, because it has {found}. Give that table, as it was then"
            )
        notify(
            f"warning: {file} differs from the table of the training, and has {found}. Of rows that agree in all "
            "inputs and the target, another one may have been held out"
        )
        return are_held_out


def _part_of(batch: Batch, rows: Sequence[int]) -> Batch:
    return replace(
        batch,
        identifiers={heading: [values[row] for row in rows] for heading, values in batch.identifiers.items()},
        outputs=batch.outputs[list(rows)],
        targets=None if batch.targets is None else batch.targets[list(rows)],
    )
