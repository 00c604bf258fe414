"""`metisfl.load`."""

import logging
import mmap
import os
import shutil
import sys
import warnings
from collections.abc import Collection, Iterator, Mapping, Sequence, Sized
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import Any, Self

import numpy as np

from metisfl.display.formatting import printable
from metisfl_driver.prediction import PredictionError, PredictionWarning
from metisfl_driver.prediction.answers import Answers, Predictions
from metisfl_driver.prediction.given_data import GivenData, given_conversations, given_data, given_texts, paths_of
from metisfl_driver.prediction.models import Description, ModelRequest, opened_request, prediction_headings
from metisfl_driver.prediction.process import Launch, Listener, ModelProcess, SharedProcess, load_here
from metisfl_driver.prediction.scores import Scores
from metisfl_driver.prediction.trained_rows import TrainedRowCheck


def load(
    run: str | os.PathLike[str],
    *,
    parameters: Mapping[str, str] | None = None,
    analysis: str | None = None,
    project: str | os.PathLike[str] | None = None,
    current_code: bool = False,
    key: str | os.PathLike[str] | None = None,
    model: str | None = None,
    accept: Collection[str] = (),
) -> LoadedModel:
    """Load the result of a run once, for many predictions. **This executes the run's code.** The arguments are those of
    `predict`. Raises PredictionError."""
    request = opened_request(
        run, parameters, analysis, project, key, is_current=current_code, model=model, accept=accept
    )
    with request as opened:
        loaded = LoadedModel(opened)
    _warn_of(loaded.notes)
    return loaded


class LoadedModel:
    """What `load` returns. Its code runs in a child process, which ends with `close`, with a `with` block around the
    model, or with the program.

    Several threads may use the model, and take turns. A fork of the program, such as a server's worker, starts its own
    process at its first call. So does the next call after the process has died. They get the same weights and kept
    code, even if the run has changed since.

    The model prints nothing. Each note that concerns the correctness of an answer is issued as a `PredictionWarning`.
    """

    name: str
    """Which file, or which version of an archive, was loaded."""

    version: int | None
    """The number of the run's version. It is None for boosted trees, and for a file that does not state it."""

    inputs: Mapping[str, Mapping[str, Any]]
    """The columns that the model reads, by their names, with the fields that `spec.table` declares, such as `type`,
    `values` and `unit`. It is empty if the model reads files, such as images."""

    target: str | None
    """The name of the column that the model predicts."""

    classes: Sequence[Any]
    """The values that a classifier predicts. It is empty if the model predicts numbers."""

    notes: Sequence[str]
    """What `metisfl predict` would print while it loads the model."""

    def __init__(self, request: ModelRequest) -> None:
        result = request.result
        self._launch = Launch.of(result)
        self._load = load_here(request, self._launch)
        self._weights = _private_copy(result.model) if result.model else None
        self._trained_rows = TrainedRowCheck.of(request)
        self._process = SharedProcess()
        self._is_closed = False

        notes = list(result.fault_warnings)
        try:
            with self._process.reserved(self._launch) as process:
                description = process.load(self._load, _listener(notes))
        except BaseException:
            self.close()
            raise
        self.name = result.name
        self.version = result.provenance.version
        self.inputs = description.inputs
        self.target = description.target
        self.classes = description.labels
        self.notes = _distinct(notes)
        self._description = description
        self._metric_notes = [request.coverage_note] if request.coverage_note else []

    @property
    def metrics(self) -> Mapping[str, float]:
        """The metrics that the run has reported for this version, on the learners' held-out examples. Reading them
        warns if they lack some of these examples."""
        _warn_of(self._metric_notes)
        return dict(self._description.held_out)

    def predict(self, data: Any, *, threshold: float | None = None) -> Predictions:
        """Return the predictions for `data`. Raises PredictionError, after which the model can still be used.

        - `data`: what `metisfl.predict` takes. For a table, it can also be one record, a list of records or a pandas
          Series. A record maps the names of columns to their values, with None for a missing one. Each record, and each
          row of a DataFrame, gets one answer, even if it has no value. A model whose only input is a text also takes a
          list or a Series of texts. A language model takes a list of prompts or of conversations. A lone string is
          always a path.
        - `threshold`: as in `metisfl.predict`.
        """
        if isinstance(data, Sized) and not isinstance(data, str | Mapping) and len(data) == 0:
            headings = [self._description.noun, *prediction_headings(self._description.classes)]
            return Predictions(0, {heading: np.empty(0) for heading in headings})
        texts = given_texts(data, self.inputs, has_tokenizer=self._description.has_tokenizer)
        given = self._given(data) if self._description.writes_texts or not texts else texts
        notes: list[str] = []
        with self._answers(given, notes) as answers:
            predictions = answers.predict(given, None, threshold, original=data)
        _warn_of(notes)
        return replace(predictions, notes=_distinct(notes))

    def evaluate(
        self, data: Any, *, threshold: float | None = None, by: Sequence[str] = (), importance: bool = False
    ) -> Scores:
        """Score the model on labelled data, as `metisfl.evaluate` does. Raises PredictionError."""
        given = self._given(data)
        notes = list(self._metric_notes)
        with self._answers(given, notes) as answers:
            scores = answers.evaluate(given, threshold, by, importance=importance)
        _warn_of(notes)
        return replace(scores, notes=_distinct(notes))

    def close(self) -> None:
        """End the model's process, once the current call has returned."""
        self._is_closed = True
        self._process.stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<LoadedModel {self.name}>"

    def __reduce__(self) -> Any:
        raise TypeError("a LoadedModel cannot be pickled; call metisfl.load in each process")

    def _given(self, data: Any) -> GivenData:
        return given_conversations(data) if self._description.writes_texts else given_data(data, keeps_rows=True)

    @contextmanager
    def _answers(self, data: GivenData, notes: list[str]) -> Iterator[Answers]:
        if self._is_closed:
            raise PredictionError(f"{self.name} was closed; load it again")
        # A sandbox is made for the files that it may read.
        launch = replace(self._launch, data=paths_of(data)) if self._launch.confinement else self._launch
        listener = _listener(notes)
        with self._process.reserved(launch) as process:
            description = process.description or self._load_again(process, notes)
            yield Answers(description, partial(process.batches, listener=listener), notes.append, self._trained_rows)

    def _load_again(self, process: ModelProcess, notes: list[str]) -> Description:
        """Load the model in a new process, and add the notes that the first one did not have."""
        request = self._load.request
        said: list[str] = []
        with TemporaryDirectory(prefix="metisfl-") as folder:
            if self._weights is not None:
                file = Path(folder, "model.safetensors")
                file.write_bytes(self._weights)
                request = replace(request, result=replace(request.result, model=file))
            description = process.load(replace(self._load, request=request), _listener(said))
        notes += [line for line in said if line not in self.notes]
        return description


def _private_copy(file: Path) -> mmap.mmap:
    """Return the content of a file in a copy without a name, which forks inherit and which nobody has to remove."""
    try:
        with file.open("rb") as source, TemporaryFile() as copy:
            shutil.copyfileobj(source, copy)
            copy.flush()
            return mmap.mmap(copy.fileno(), 0, access=mmap.ACCESS_READ)
    except OSError as error:
        raise PredictionError(f"{file} cannot be copied to a temporary file: {error.strerror or error}") from error


def _listener(notes: list[str]) -> Listener:
    log = logging.getLogger("metisfl.prediction").info
    return Listener(lambda line: notes.append(printable(line)), stdout=log, stderr=log)


def _distinct(notes: Sequence[str]) -> list[str]:
    """Return each note once. The pieces of a table repeat theirs."""
    return list(dict.fromkeys(notes))


def _warn_of(notes: Sequence[str]) -> None:
    """Issue warnings for the line that has called the caller. `warnings.warn` would remember each text for ever."""
    for note in _distinct(notes):
        kind, _, text = note.partition(": ")
        if kind in ("warning", "note"):
            frame = sys._getframe(2)
            place = (frame.f_code.co_filename, frame.f_lineno, frame.f_globals.get("__name__"))
            warnings.warn_explicit(text, PredictionWarning, *place)
