"""The output of `metisfl check`."""

from __future__ import annotations

import time
from collections.abc import Callable, Generator, Iterator, Mapping
from typing import TypeVar

import numpy as np

from metisfl.display.formatting import number, plural, size
from metisfl.host.platforms import peak_memory
from metisfl.spec import Federation
from metisfl.wire.layout import Buffer, Layout
from metisfl_learner.commands import trial
from metisfl_learner.learner import LearnerContext
from metisfl_learner.tasks.execution import PreparedLearner

T = TypeVar("T")

_MAX_TENSORS = 12


def results(federation: Federation, context: LearnerContext) -> Iterator[str]:
    """Lines, each as soon as it is available, because loading and training may take long. Raises ReportedError."""
    layout, initial, trained = yield from _first_learner(federation, context)
    # A new instance, because a learner may keep state between tasks, or choose its data randomly when it starts.
    again, _ = trial.trained_on_one_batch(trial.prepare(federation, context), federation.spec.training, initial)
    difference = trial.largest_difference(layout, trained, again)
    if difference is None:
        yield _row("repeatable", "yes, bit for bit")
    else:
        name, value = difference
        yield _row(
            "repeatable", f"no: the same batch in a second run changes tensor '{name}' by up to {value:.1g} more"
        )


def _first_learner(
    federation: Federation, context: LearnerContext
) -> Generator[str, None, tuple[Layout, Buffer, Buffer]]:
    """Returns the layout of the model, the initial model, and the model after one batch."""
    training = federation.spec.training
    learner, load_seconds = _timed(lambda: trial.prepare(federation, context))
    yield from _model(learner)
    initial = trial.initial_model(learner)
    before = trial.metrics_of(learner, initial)
    trained, report = trial.trained_on_one_batch(learner, training, initial)
    # In the first call, the framework may compile the model.
    _, again = trial.trained_on_one_batch(learner, training, initial)
    after, evaluate_seconds = _timed(lambda: trial.metrics_of(learner, trained))
    batches = "one batch" if report.batches == 1 else f"{report.batches} batches"
    for name in before | after:
        yield _row(name, f"{_value(before, name)} → {_value(after, name)} after {batches}")
    seconds = map(_seconds, (load_seconds, again.seconds, evaluate_seconds))
    yield _row("time", "{} to load, {} to train, {} to evaluate".format(*seconds))
    yield _row("memory", size(peak_memory()))
    if np.array_equal(initial, trained):
        yield "warning: train() returned the weights that it was given; it must return those of the trained model"
    if not trial.same_metrics(before, trial.metrics_of(learner, initial)):
        yield (
            "warning: evaluate() returned other metrics for the same weights once the learner had trained; it must "
            "measure the weights that it is given"
        )
    return learner.description.layout, initial, trained


def _model(learner: PreparedLearner) -> Iterator[str]:
    description, encoder = learner.description, learner.encoder
    tensors = description.layout.tensors
    training = plural(description.train_examples, "training example")
    yield _row("data", f"{training}, {description.test_examples} held out")
    yield _row("model", f"{description.layout.parameters:,} parameters in {plural(len(tensors), 'tensor')}")
    shown = tensors[:_MAX_TENSORS]
    width = max(len(tensor.name) for tensor in shown)
    yield from (_row("", f"{tensor.name:<{width}}  {tensor}") for tensor in shown)
    if len(tensors) > _MAX_TENSORS:
        yield _row("", f"and {len(tensors) - _MAX_TENSORS} more")
    down, up = sum(encoder.downloads.sizes), sum(encoder.transport.upload_sections(description.layout).sizes)
    yield _row("transfer", f"{size(down)} to the learner and {size(up)} back, each round")


def _row(name: str, text: str) -> str:
    return f"  {name:<10}  {text}"


def _timed(call: Callable[[], T]) -> tuple[T, float]:
    began = time.monotonic()
    result = call()
    return result, time.monotonic() - began


def _value(metrics: Mapping[str, float], name: str) -> str:
    return number(metrics[name]) if name in metrics else "undefined"


def _seconds(seconds: float) -> str:
    return f"{seconds:.1f} s" if seconds >= 0.1 else f"{seconds * 1000:.2g} ms"
