"""`metisfl.predict`, `metisfl.evaluate` and `metisfl.open_model`."""

import os
import sys
import threading
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, TextIO

from metisfl import faults
from metisfl.display.formatting import printable
from metisfl.host.extras import TABLES, lacking
from metisfl.host.garbage import rare_collections, skip_collections_at_exit
from metisfl.user_code.script_command import ENTRYPOINT as SCRIPT
from metisfl.wire.model_choice import WantedModel
from metisfl.wire.model_files import find_model
from metisfl_driver.prediction import Notify, PredictionError
from metisfl_driver.prediction.answers import Answers
from metisfl_driver.prediction.answers import Predictions as Predictions
from metisfl_driver.prediction.code import code_for_program
from metisfl_driver.prediction.confined import confinement_of
from metisfl_driver.prediction.given_data import GivenData, given_data, paths_of
from metisfl_driver.prediction.models import ModelRequest, load_model, opened_request
from metisfl_driver.prediction.output import check_output
from metisfl_driver.prediction.process import Launch, Listener, SharedProcess, load_here
from metisfl_driver.prediction.reads import FileReads, absolute_path
from metisfl_driver.prediction.scores import Scores
from metisfl_driver.prediction.stored import (
    Provenance,
    is_unfinished,
    note_large_model,
    open_result,
    warn_of_global_model,
)
from metisfl_driver.prediction.trained_rows import TrainedRowCheck

_process = SharedProcess()
"""All calls share one child, which imports the frameworks once. Each call loads its model anew."""

_open_model_locks: dict[int, threading.RLock] = {}
"""The lock of each process, by its ID. A server's worker makes its own, after gevent may have replaced the class."""


class WantedRows(NamedTuple):
    """Which rows of a table get predictions."""

    only_held_out: bool = False
    state_dir: Path | None = None
    """The state directory of the learner that has held them out, if it is not beside the model."""


_ALL_ROWS = WantedRows()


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
    model: str | None = None,
    accept: Collection[str] = (),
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
    - `model`: one of the named models of the run's rule, or "global". It is required if the result has named models.
    - `accept`: pass `["ModelDiverged"]` to use the result of a run that has failed with that fault, which is otherwise
      refused.

    Each call loads the model in a child process, and threads take turns. For many calls, use `load`. Notes and warnings
    go to standard error. Raises PredictionError, and then leaves a CSV file unchanged.
    """
    request = opened_request(
        run, parameters, analysis, project, key, is_current=current_code, model=model, accept=accept
    )
    return predict_once(request, data, output, threshold, owns_process=False)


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
    model: str | None = None,
    accept: Collection[str] = (),
    by: Sequence[str] = (),
    importance: bool = False,
) -> Scores:
    """Score the result of a run on labelled data, as `metisfl evaluate` does. **This executes the run's code.** The
    arguments are those of `predict`. A table needs the target column, and a folder of images a subfolder for each
    class. `by` names columns for whose values the metrics are also computed, and `importance` ranks the inputs.
    Raises PredictionError, also for rows that the run has trained on, unless `accept` has HeldOutExamplesTrained."""
    request = opened_request(
        run, parameters, analysis, project, key, is_current=current_code, model=model, accept=accept
    )
    return evaluate_once(request, data, threshold, by, importance=importance, owns_process=False)


@contextmanager
def open_model(run: str | os.PathLike[str], *, current_code: bool = False, model: str | None = None) -> Iterator[Path]:
    """Yield the file that `find_model` returns, and let the `with` block import the code that made this model.
    **This executes the run's code.** Import the project's modules inside of the block. If the project has changed and
    the run has kept files of `learner.files`, the block has a temporary working folder, in which relative paths lead to
    these copies and to all other files. Code that reads today's file by an absolute path causes a warning. The block
    changes `sys.path` and `sys.modules`, and another thread's `open_model` waits for its end.

    If the run has no copy of its code, or if `current_code` is true, the block imports today's code, with a warning
    if that differs or cannot be checked. If an interrupted run has saved no model, its result so far is in a temporary
    file, which lasts as long as the block.
    Raises what `find_model` raises for `run` and `model`, and PredictionError.
    """
    notify = _notifier()
    with _model_file(Path(run), model, notify) as (file, provenance):
        if confinement_of(file):
            notify("warning: this program runs the study's code without the site's confinement")
        for line in provenance.faults().warnings:
            notify(line)
        if model is None:
            warn_of_global_model(str(file), file, notify)
        provenance.note_other_python(notify)
        entrypoint = provenance.entrypoint or SCRIPT  # Unknown code cannot be compared, as that of a script cannot.
        code = code_for_program(provenance, entrypoint, notify, is_current=current_code, option="current_code=True")
        with _open_model_locks.setdefault(os.getpid(), threading.RLock()), code:
            yield file


@contextmanager
def _model_file(run: Path, model: str | None, notify: Notify) -> Iterator[tuple[Path, Provenance]]:
    """Yield the file that `find_model` returns, or else the result so far of a run that has not ended."""
    try:
        file = find_model(run, model)
    except FileNotFoundError:
        if not is_unfinished(run):
            raise
    else:
        if is_unfinished(run):
            notify(f"note: the run was continued after it saved {file}, which lacks the later rounds")
        yield file, Provenance.of_model(file)
        return
    with open_result(run, None, None, WantedModel("result", model), accept=faults.NAMES) as result:
        assert result.model is not None
        notify(f"using {result.name}")
        yield result.model, result.provenance


def predict_once(
    request: AbstractContextManager[ModelRequest],
    data: Any,
    output: str | os.PathLike[str] | TextIO | None,
    threshold: float | None,
    *,
    owns_process: bool,
    progress: Notify = lambda text: None,
    rows: WantedRows = _ALL_ROWS,
) -> Predictions:
    """Do the work of `predict`. If the project `owns_process`, as a command does, the model needs no child process."""
    if isinstance(output, str | os.PathLike):
        check_output(Path(output), data)
        output = Path(output).absolute()
    given = given_data(data)
    with request as opened, _answers_for(rows, opened, given, labelled=False, owns_process=owns_process) as answers:
        return replace(answers, progress=progress).predict(given, output, threshold, original=data)


def evaluate_once(
    request: AbstractContextManager[ModelRequest],
    data: Any,
    threshold: float | None,
    by: Sequence[str] = (),
    *,
    importance: bool = False,
    owns_process: bool,
    progress: Notify = lambda text: None,
    rows: WantedRows = _ALL_ROWS,
) -> Scores:
    """Do the work of `evaluate`. See `predict_once`."""
    given = given_data(data)
    with request as opened, _answers_for(rows, opened, given, labelled=True, owns_process=owns_process) as answers:
        return replace(answers, progress=progress).evaluate(given, threshold, by, importance=importance)


@contextmanager
def _answers_for(
    rows: WantedRows, request: ModelRequest, data: GivenData, *, labelled: bool, owns_process: bool
) -> Iterator[Answers]:
    held_out = None
    if rows.only_held_out:
        if problem := lacking("tables", *TABLES):
            raise PredictionError(f"reading a table {problem}")
        from metisfl_driver.prediction.held_out import HeldOut

        held_out = HeldOut.of(request.result, rows.state_dir)
    with _answers(request, data, labelled=labelled, owns_process=owns_process) as answers:
        yield held_out.answers_for(answers, data) if held_out else answers


@contextmanager
def _answers(request: ModelRequest, data: GivenData, *, labelled: bool, owns_process: bool) -> Iterator[Answers]:
    notify = _notifier()
    notify(f"using {request.result.full_name}")
    for line in request.result.fault_warnings:
        notify(line)
    if labelled and request.coverage_note:
        notify(request.coverage_note)
    note_large_model(request.result, notify)

    trained_rows = TrainedRowCheck.of(request)
    launch = Launch.of(request.result, paths_of(data))
    confinement = launch.confinement
    if owns_process and confinement is None and launch.python is None:
        reads = FileReads(notify, data=set(map(absolute_path, paths_of(data))))
        with ExitStack() as stack:
            with rare_collections():
                model = stack.enter_context(load_model(request, reads))
            yield Answers(model.description, model.batches, notify, trained_rows)
        skip_collections_at_exit()
        return

    # Confined code must not add lines to the predictions on standard output.
    to_stderr = partial(print, end="", file=sys.stderr)
    listener = Listener(notify, stdout=to_stderr if confinement else partial(print, end=""), stderr=to_stderr)
    with _process.reserved(launch) as process:
        try:
            description = process.load(load_here(request, launch), listener)
            yield Answers(description, partial(process.batches, listener=listener), notify, trained_rows)
        finally:
            if confinement:
                process.stop()
            elif process.is_running and process.description is not None:
                process.unload(listener)


def _notifier() -> Notify:
    """Return a function that prints each line once to standard error. The pieces of a table repeat their notes."""
    shown = set()

    def notify(line: str) -> None:
        if line not in shown:
            shown.add(line)
            print(printable(line), file=sys.stderr)

    return notify
