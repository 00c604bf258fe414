"""`metisfl.predict`, `metisfl.evaluate` and `metisfl.open_model`."""

from __future__ import annotations

import os
import sys
from collections.abc import Generator, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, TextIO

from numpy.typing import NDArray

from metisfl.display.formatting import printable
from metisfl.user_code.script_command import ENTRYPOINT as SCRIPT
from metisfl.wire.model_files import find_model
from metisfl_driver.prediction import Notify, PredictionError
from metisfl_driver.prediction.code import code_for_program
from metisfl_driver.prediction.confined import ConfinedModel, Request, confined_model, confinement_of
from metisfl_driver.prediction.models import Batch, Model
from metisfl_driver.prediction.output import check_output, collect, with_labels, write_csv, write_lines
from metisfl_driver.prediction.scores import Scores, score_classes, score_numbers
from metisfl_driver.prediction.stored import Provenance, open_result


@dataclass(frozen=True)
class Predictions:
    """What `predict` returns."""

    examples: int
    """The number of rows or other examples that have got a prediction."""

    columns: Mapping[str, NDArray[Any]] = field(default_factory=dict, repr=False)
    """Without `output`: the columns of the CSV file, by their headings. You can pass them to `pandas.DataFrame`.
    Classes such as 0 and 1 are numbers, unless the DataFrame that you have passed has them as texts."""


def predict(
    run: str | os.PathLike[str],
    data: Any,
    output: str | os.PathLike[str] | TextIO | None = None,
    *,
    parameters: Mapping[str, str] | None = None,
    analysis: str | None = None,
    project: str | os.PathLike[str] | None = None,
    current_code: bool = False,
    key: str | os.PathLike[str] | None = None,
    threshold: float | None = None,
) -> Predictions:
    """Predict for new data with the result of a run, as `metisfl predict` does. **This executes the run's code.**

    - `run`: the output folder of a run, an archive, or a model's file.
    - `data`: the path of a table, or a pandas DataFrame. For images, it is a file, a folder, or a list of them.
    - `output`: the path of a CSV file, or an open text file such as `sys.stdout`, which gets a readable line for each
      example. Without it, the predictions are returned.
    - `parameters`: these override the run's parameters, such as `{"table.decimal": ","}`. An empty value drops a
      reading option.
    - `analysis`: the name of the boosted trees, if the run has several.
    - `project`: the folder with today's code, which is used if `run` has no copy, or if `current_code` is true. The
      default is the project from which the run was started, or else the current folder.
    - `key`: the file with the model key, for an archive whose models are encrypted.
    - `threshold`: the probability from which the second of two classes is predicted. By default, the more probable
      class is.

    Notes and warnings go to standard error. Raises PredictionError, and then leaves a CSV file unchanged.
    """
    if isinstance(output, str | os.PathLike):
        check_output(Path(output), data)
    with (
        _opened(run, data, parameters, analysis, project, key, is_current=current_code, labelled=False) as model,
        closing(_batches(model, data, threshold, labelled=False)) as batches,
    ):
        if threshold is not None and len(model.classes) == 2:
            _notifier()(f"predicting {model.classes[1]!r} from a probability of {threshold:g}")
        if output is None:
            columns = with_labels(collect(batches, model.classes), model, data)
            return Predictions(len(columns["prediction"]), columns)
        if isinstance(output, str | os.PathLike):
            return Predictions(write_csv(batches, model.classes, Path(output)))
        return Predictions(write_lines(batches, model.classes, output))


def evaluate(
    run: str | os.PathLike[str],
    data: Any,
    *,
    parameters: Mapping[str, str] | None = None,
    analysis: str | None = None,
    project: str | os.PathLike[str] | None = None,
    current_code: bool = False,
    key: str | os.PathLike[str] | None = None,
    threshold: float | None = None,
) -> Scores:
    """Score the result of a run on labelled data, as `metisfl evaluate` does. **This executes the run's code.** The
    arguments are those of `predict`. A table needs the target column, and a folder of images a subfolder for each
    class. Raises PredictionError."""
    with (
        _opened(run, data, parameters, analysis, project, key, is_current=current_code, labelled=True) as model,
        closing(_batches(model, data, threshold, labelled=True)) as batches,
    ):
        scores = score_classes(batches, model.classes) if model.classes else score_numbers(batches)
        held_out = model.held_out
        errors = [metrics["rmse"] for metrics in (scores.metrics, held_out) if "rmse" in metrics]
        if errors and max(errors) > 10 * min(errors):
            _notifier()(
                "note: this rmse and the run's differ more than tenfold; they are not comparable if the learner "
                "transforms its target, or if this data has another unit"
            )
        if threshold not in (None, 0.5):
            held_out = {name: held_out[name] for name in ("auc", "loss", "log_loss") if name in held_out}
        return replace(scores, held_out=held_out, threshold=threshold)


@contextmanager
def open_model(run: str | os.PathLike[str], *, current_code: bool = False) -> Iterator[Path]:
    """Yield the file that `find_model` returns, and let the `with` block import the code that made this model.
    **This executes the run's code.** Import the project's modules inside of the block. There, `open` also reads the
    run's copy of each settings file, in all threads.

    If the run has no copy of its code, or if `current_code` is true, the block imports today's code, with a warning
    if that differs or cannot be checked.
    Raises FileNotFoundError and PredictionError.
    """
    file = find_model(run)
    if confinement_of(file):
        _notifier()("warning: this program runs the study's code without the site's confinement")
    provenance = Provenance.of_model(file)
    entrypoint = provenance.entrypoint or SCRIPT  # Unknown code cannot be compared, as that of a script cannot.
    with code_for_program(provenance, entrypoint, _notifier(), is_current=current_code, option="current_code=True"):
        yield file


@contextmanager
def _opened(
    run: str | os.PathLike[str],
    data: Any,
    parameters: Mapping[str, str] | None,
    analysis: str | None,
    project: str | os.PathLike[str] | None,
    key: str | os.PathLike[str] | None,
    *,
    is_current: bool,
    labelled: bool,
) -> Iterator[Model | ConfinedModel]:
    notify = _notifier()
    with open_result(Path(run), Path(project) if project else None, Path(key) if key else None) as result:
        notify(f"using {result.name}")
        if labelled and result.provenance.coverage:
            notify(f"note: the run has measured metrics of this version only {result.provenance.coverage}")
        request = Request(result, dict(parameters or {}), analysis, is_current, data, labelled)
        confinement = confinement_of(result.model)
        with confined_model(request, confinement, notify) if confinement else request.load(notify) as model:
            yield model


def _batches(
    model: Model | ConfinedModel, data: Any, threshold: float | None, *, labelled: bool
) -> Generator[Batch, None, None]:
    """Yield the model's batches. Raises PredictionError if there are none, or if the threshold does not fit."""
    if threshold is not None and not 0 <= threshold <= 1:
        raise PredictionError(f"the threshold is {threshold:g}; it must be a probability from 0 to 1")
    if threshold is not None and len(model.classes) != 2:
        predicts = f"has {len(model.classes)}" if model.classes else "predicts numbers"
        raise PredictionError(f"a threshold needs a model with two classes, and this one {predicts}")
    is_empty = True
    for batch in model.batches(data, labelled=labelled):
        is_empty = False
        yield replace(batch, threshold=threshold)
    if is_empty:
        name = data if isinstance(data, str | os.PathLike) else "the data"
        raise PredictionError(f"{name} has no {model.noun}{' with a true answer to score' if labelled else ''}")


def _notifier() -> Notify:
    """Return a function that prints each line once to standard error. The pieces of a table repeat their notes."""
    shown = set()

    def notify(line: str) -> None:
        if line not in shown:
            shown.add(line)
            print(printable(line), file=sys.stderr)

    return notify
