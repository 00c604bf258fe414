"""What `predict` and `evaluate` make of a model's batches, in whichever process the model runs."""

import math
import os
import time
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from itertools import batched
from pathlib import Path
from typing import Any, Protocol, TextIO

from numpy.typing import NDArray

from metisfl.api.documents import Estimate
from metisfl.metrics.intervals import mean_interval
from metisfl_driver.prediction import Notify, PredictionError
from metisfl_driver.prediction.given_data import GivenData, GivenPath
from metisfl_driver.prediction.models import Batch, Description, Scoring
from metisfl_driver.prediction.output import collect, with_labels, write_csv, write_lines
from metisfl_driver.prediction.scores import Scores, score_classes, score_conversations, score_numbers
from metisfl_driver.prediction.trained_rows import TrainedRowCheck
from metisfl_driver.prediction.validating import Answered, answered, shuffled_losses, validation_of_file
from metisfl_learner.prediction import Score

_PROGRESS_SECONDS = 2.0
_MOST_KEPT_LOSSES = 1 << 24
"""The importance keeps a loss for each row and input, 128 MiB at most. For more, it reads the table several times."""


@dataclass(frozen=True)
class Predictions:
    """What `predict` returns."""

    examples: int
    """The number of rows or other examples that have got a prediction."""

    columns: Mapping[str, NDArray[Any]] = field(default_factory=dict, repr=False)
    """Without `output`: the columns of the CSV file, by their headings. You can pass them to `pandas.DataFrame`.
    Classes such as 0 and 1 are numbers, unless the DataFrame that you have passed has them as texts."""

    notes: Sequence[str] = field(default=(), repr=False)
    """From a `LoadedModel`: what `metisfl predict` would print about this data, such as its unknown categories."""

    @property
    def records(self) -> list[dict[str, Any]]:
        """The same values as in `columns`, with one dictionary for each example. They can be written as JSON. Columns
        that the model does not read are copied as texts."""
        columns = [map(_none_if_missing, values.tolist()) for values in self.columns.values()]
        return [dict(zip(self.columns, values, strict=True)) for values in zip(*columns, strict=True)]


class Batches(Protocol):
    def __call__(self, data: GivenData, *, labelled: bool, scoring: Scoring | None = None) -> Iterator[Batch]: ...


@dataclass(frozen=True)
class Answers:
    """Writes or scores the predictions of a model. The methods raise PredictionError."""

    model: Description
    batches: Batches
    notify: Notify
    trained_rows: TrainedRowCheck | None = None
    progress: Notify = lambda text: None
    """Gets a text with the number of examples so far."""

    def predict(
        self, data: GivenData, output: Path | TextIO | None, threshold: float | None, *, original: Any = None
    ) -> Predictions:
        """Write the predictions to `output`, or return them. `original` is the data as the caller has passed it."""
        classes = self.model.classes
        if threshold is not None and len(classes) == 2:
            self.notify(f"predicting {classes[1]!r} from a probability of {threshold:g}")
        with closing(self._batches(data, threshold, labelled=False)) as batches:
            if output is None:
                columns = with_labels(collect(batches, classes), self.model, original)
                return Predictions(len(columns["prediction"]), columns)
            if isinstance(output, os.PathLike):
                return Predictions(write_csv(batches, classes, Path(output)))
            return Predictions(write_lines(batches, classes, output))

    def evaluate(
        self, data: GivenData, threshold: float | None, by: Sequence[str] = (), *, importance: bool = False
    ) -> Scores:
        classes, held_out = self.model.classes, self.model.held_out
        by = list(dict.fromkeys([by] if isinstance(by, str) else by))
        if (by or importance) and not self.model.features:
            raise PredictionError("subgroups and the importance of inputs need a model of a table")
        if self.model.writes_texts:
            with closing(self._batches(data, threshold, labelled=True)) as batches:
                scored = [Score(*row) for batch in batches for row in batch.outputs.tolist()]
            return replace(score_conversations(scored, self.notify), held_out=held_out)
        answers = self._answered(data, threshold, Scoring(by, with_digests=self.trained_rows is not None))
        if self.trained_rows is not None and answers.digests:
            self.trained_rows.check(answers.digests, _name_of(data), self.notify)
        scores = score_classes(answers, classes) if classes else score_numbers(answers)
        scores = replace(scores, validation=validation_of_file(answers, self.model))
        if importance:
            scores = replace(scores, importance=self._importance(data, answers))
        errors = [metrics["rmse"] for metrics in (scores.metrics, held_out) if "rmse" in metrics]
        if errors and max(errors) > 10 * min(errors):
            self.notify(
                "note: this rmse and the run's differ more than tenfold; they are not comparable if the learner "
                "transforms its target, or if this data has another unit"
            )
        if threshold not in (None, 0.5):
            held_out = {name: held_out[name] for name in ("auc", "loss", "log_loss") if name in held_out}
        return replace(scores, held_out=held_out, threshold=threshold)

    def _answered(self, data: GivenData, threshold: float | None, scoring: Scoring) -> Answered:
        with closing(self._batches(data, threshold, labelled=True, scoring=scoring)) as batches:
            return answered(batches, len(self.model.classes), scoring.by)

    def _importance(self, data: GivenData, intact: Answered) -> dict[str, Estimate]:
        """Predict once more for each input, with its values shuffled, and return the inputs by falling importance."""
        names, rows = self.model.features, len(intact.losses)
        rises = {}
        predicted, noted_at = 0, time.monotonic()

        def with_progress(batches: Iterator[Batch]) -> Iterator[Batch]:
            nonlocal predicted, noted_at
            for batch in batches:
                predicted += len(batch.outputs)
                if time.monotonic() - noted_at > _PROGRESS_SECONDS:
                    noted_at = time.monotonic()
                    self.notify(f"importance: {100 * predicted // (rows * len(names))} % of {len(names)} inputs")
                yield batch

        for shuffled in batched(names, max(1, _MOST_KEPT_LOSSES // rows), strict=False):
            with closing(self._batches(data, None, labelled=True, scoring=Scoring(shuffled=shuffled))) as batches:
                for name, losses in shuffled_losses(with_progress(batches), intact.outcomes):
                    if rise := mean_interval(losses - intact.losses, intact.outcomes.persons):
                        rises[name] = Estimate(**rise._asdict())
        return dict(sorted(rises.items(), key=lambda item: -item[1].value))

    def _batches(
        self, data: GivenData, threshold: float | None, *, labelled: bool, scoring: Scoring | None = None
    ) -> Generator[Batch]:
        """Yield the model's batches. Raises PredictionError if there are none, or if the threshold does not fit."""
        classes = self.model.classes
        if threshold is not None and not 0 <= threshold <= 1:
            raise PredictionError(f"the threshold is {threshold:g}; it must be a probability from 0 to 1")
        if threshold is not None and len(classes) != 2:
            without_classes = "writes texts" if self.model.writes_texts else "predicts numbers"
            predicts = f"has {len(classes)}" if classes else without_classes
            raise PredictionError(f"a threshold needs a model with two classes, and this one {predicts}")
        count = 0
        for batch in self.batches(data, labelled=labelled, scoring=scoring):
            count += len(batch.outputs)
            if not batch.shuffled:
                self.progress(f"predicted {count:,} {self.model.noun}s")
            yield replace(batch, threshold=threshold)
        if not count:
            raise PredictionError(
                f"{_name_of(data)} has no {self.model.noun}{' with a true answer to score' if labelled else ''}"
            )


def _name_of(data: GivenData) -> str:
    return str(data) if isinstance(data, GivenPath) else "the data"


def _none_if_missing(value: Any) -> Any:
    return None if isinstance(value, float) and math.isnan(value) else value
