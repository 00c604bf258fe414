"""Notices a training that did not do what its task asked for, whatever the cause."""

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from typing import Any

import numpy as np

from metisfl.faults import Fault
from metisfl_learner.checks.ignored_settings import check_setting, given_settings
from metisfl_learner.checks.lost_steps import has_lost_steps
from metisfl_learner.checks.notes import log_once
from metisfl_learner.learner import Array, Learner, LearnerContext, TrainingTask, Weights

_SAMPLE = 1024
_EXACT_INTEGERS = 2**40
"""The limit below which an integer keeps its value in a float64 mean of 4,000 updates."""
_TERMS = {"proximal_mu": "FedProx's proximal penalty", "correction": "SCAFFOLD's correction"}
"""The description of each term, by the attribute of a TrainingTask."""


def check_steps(
    learner: Learner, task: TrainingTask, received: Weights, trained: Weights, without_terms: Collection[str] = ()
) -> None:
    """Warn if a training changed no weight, lost its steps to rounding, or has integers that are too large for a mean.

    Adapters call this after training. `without_terms` names the tensors to whose gradients the task's FedProx or
    SCAFFOLD term was never added. Raises FaultError if one of them was trained.
    """
    large_tensor = next((name for name in trained if has_large_integers(trained[name])), None)
    if large_tensor:
        learner.context.warn(
            "IntegersRounded",
            f"'{large_tensor}' has integers of 2^40 or more, which a mean may change even if all learners send the "
            "same; if it is constant, make it a frozen tensor, with PyTorch by send='trainable'",
        )
    if task.privacy is not None and task.privacy.is_shared:
        return  # The controller takes the step.

    not_trainable = set(learner.not_trainable)
    trainable = [name for name in trained if name in received and name not in not_trainable]
    if trainable and not any(_differ(received[name], trained[name]) for name in trainable):
        learner.context.warn(
            "NoStepTaken",
            "training changed no weight. With float16, steps are skipped until the loss scale fits, which may take the "
            "first rounds. Otherwise, check the learning rate and its schedule, and that the optimizer takes steps",
        )
        return

    # In later rounds, small steps are the normal end of a schedule or of a training that has converged.
    if task.round == 1 and has_lost_steps(received, trained, trainable):
        learner.context.warn(
            "StepsRounded",
            "the model's weights have 16 bits, and most steps of the first round were too small to change them. Unless "
            "the learning rate is still warming up, start a new run without keep_bfloat16, or load the trainable "
            "tensors in float32, for example with from_pretrained(dtype=torch.float32), and use mixed precision",
        )

    missed_tensors = (name for name in trainable if name in without_terms and _differ(received[name], trained[name]))
    if (asked_terms := _asked_terms(task)) and (tensor := next(missed_tensors, None)):
        remedy = "take the steps with the optimizer of Keras's compile(), or with Lightning's self.optimizers()"
        _stop_without_terms(
            learner.context, asked_terms, f"it was never added to the gradients of '{tensor}'; {remedy}"
        )


def note_widening(context: LearnerContext) -> None:
    """Record that an adapter has converted 16-bit parameters. The controller tells those who follow the federation."""
    context.placement.has_widened = True
    log_once("the model's trainable 16-bit parameters are trained and saved in float32")


def log_unused_optimizer() -> None:
    """Tell a learner with shared noise whose own steps would differ from those of plain SGD."""
    log_once(
        "with differentialPrivacy.sharedNoise, a round is one step of plain SGD with training.learningRate on all "
        "trainable tensors, without the learner's optimizer, schedule and gradient limit; for momentum or Adam, set "
        "aggregation.serverOptimizer",
    )


def has_large_integers(array: Array) -> bool:
    """Return whether the array has int64 values so large that averaging could change them, even if all copies are
    equal.
    """
    if getattr(array, "dtype", None) != np.int64:
        return False
    return bool(np.max(array, initial=0) >= _EXACT_INTEGERS or np.min(array, initial=0) <= -_EXACT_INTEGERS)


def warn_of_earlier_layout(context: LearnerContext) -> None:
    """Warn a learner that continues a model whose tensors have other roles: see `LearnerContext.earlier_layout`."""
    context.warn(
        "EarlierLayout",
        "this federation began with code that confused some of this model's parameters, statistics and constants, and "
        "keeps that layout, so clipping, server optimizers and codecs treat these tensors wrongly; to correct that, "
        "start a new federation with this model as initialModel",
    )


class _ObservedTask(TrainingTask):
    """A task that records the names of the attributes that are read."""

    __slots__ = ("_read_names",)  # A slot is not among the `vars` of the task.

    def __getattribute__(self, name: str) -> Any:
        try:  # noqa: SIM105 - `suppress` would take longer than the lookup
            object.__getattribute__(self, "_read_names").add(name)
        except AttributeError:  # This is a copy, and making it has read all attributes of the original.
            pass
        return object.__getattribute__(self, name)


@contextmanager
def observed_task(context: LearnerContext, task: TrainingTask) -> Iterator[TrainingTask]:
    """Yield a copy of the task that records which attributes `train` reads, and check afterwards those it ignored.

    A setting, or a FedProx or SCAFFOLD term, that was never read cannot have been applied. `supports` does not show
    this, because a subclass of an adapter inherits it even if it has its own training loop.
    """
    asked_terms = _asked_terms(task)
    settings = () if task.gradient_step else given_settings(task)
    if not asked_terms and not settings:
        yield task
        return
    read_names: set[str] = set()
    observed = _ObservedTask(**vars(task))
    object.__setattr__(observed, "_read_names", read_names)
    yield observed

    if "__dict__" in read_names:  # `vars(task)` reads all attributes at once.
        return
    unread_terms = [name for name in asked_terms if name not in read_names]
    if unread_terms:
        _stop_without_terms(context, unread_terms, f"train() never read task.{unread_terms[0]}; apply it in each step")
    if "epochs" in read_names:
        read_names.add("steps")  # A task with steps also has the number of epochs that they take.
    for name in settings:
        if name not in read_names:
            check_setting(context, task, name, f"the learner trains with its own settings, and never reads task.{name}")


def _asked_terms(task: TrainingTask) -> list[str]:
    """Return the names of the task's attributes that ask for a FedProx or SCAFFOLD term."""
    terms = []
    if task.proximal_mu:
        terms.append("proximal_mu")
    if task.correction is not None:
        terms.append("correction")
    return terms


def _stop_without_terms(context: LearnerContext, terms: list[str], cause: str) -> None:
    names = " and ".join(_TERMS[term] for term in terms)
    context.stop_unless_accepted(Fault.TERM_NOT_APPLIED, f"the model was trained without {names}: {cause}")


def _differ(one: Array, other: Array) -> bool:
    """Return whether two arrays differ. The first values nearly always decide, which saves a pass over a large
    tensor."""
    one = np.asarray(one)
    other = np.asarray(other)
    return not (np.array_equal(one.flat[:_SAMPLE], other.flat[:_SAMPLE]) and np.array_equal(one, other))
