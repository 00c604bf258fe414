"""Notices parameters and fields of `spec.training` that were given and have no effect on a learner.

A parameter is unread if the code has not read it by the end of its first training and evaluation. The warning is
removed if the code reads it later. Copying all of `context.parameters` counts as reading every parameter. A field of
`spec.training` that has its default value causes no warning.
"""

import math
from collections.abc import Collection
from difflib import get_close_matches

from metisfl.faults import Fault
from metisfl.text import SITE_LABEL
from metisfl_learner.context.parameters import Parameters
from metisfl_learner.learner import LearnerContext, TrainingTask

DEFAULT_BATCH_SIZE = 32
DEFAULT_LEARNING_RATE = 0.05
"""The defaults of `spec.training`. Kubernetes fills them in, so a value counts as given only if it differs from
them."""

_FIELDS = {"epochs": "epochs", "steps": "steps", "batch_size": "batchSize", "learning_rate": "learningRate"}
"""The fields of `spec.training`, by the attributes of a TrainingTask."""

_MISSPELT = 0.85
"""The similarity from which an unread name is taken for a misspelling. One letter in six may be missing."""


def is_same(one: float, other: float) -> bool:
    """Return whether two settings are equal, except for rounding to float32."""
    return math.isclose(one, other, rel_tol=1e-6)


def given_settings(task: TrainingTask) -> list[str]:
    """Return the attributes of the task that the federation has set, and that only the learner's training can apply."""
    return [name for name in _FIELDS if _is_given(task, name)]


def _is_given(task: TrainingTask, name: str) -> bool:
    """Return whether the federation has set the task's attribute `name`, and it is up to the learner to apply it."""
    if name == "learning_rate":
        # SCAFFOLD and shared noise use the learning rate outside of the learner's own optimiser.
        has_shared_noise = task.privacy is not None and task.privacy.is_shared
        is_used_anyway = task.correction is not None or has_shared_noise
        return not is_used_anyway and not is_same(task.learning_rate, DEFAULT_LEARNING_RATE)
    if task.privacy is not None:
        return False  # The other settings have determined the samples.
    if name == "batch_size":
        return task.batch_size != DEFAULT_BATCH_SIZE
    if name == "steps":
        return task.steps not in (None, 1)  # `metisfl check` asks for one step, whatever the spec says.
    return task.steps is None and task.epochs > 1


def check_setting(
    context: LearnerContext, task: TrainingTask, name: str, cause: str, own: Collection[float] = ()
) -> None:
    """Handle the training setting `name`, an attribute of the task, which has no effect because of `cause`.

    `own` has the values that the training uses instead. If the federation has set another one, that is a fault. If they
    are unknown, they may be the same, so it is a warning.
    """
    if not _is_given(task, name) or any(is_same(value, getattr(task, name)) for value in own):
        return
    message = f"training.{_FIELDS[name]} has no effect, because {cause}"
    if own:
        context.stop_unless_accepted(Fault.SETTING_OVERRIDDEN, f"{message}; remove that field, or use the same value")
    else:
        warn_of_ignored(context, name, message)


def warn_of_ignored(context: LearnerContext, name: str, message: str) -> None:
    """Add a message about the setting `name` to the warning SettingIgnored, which covers all ignored settings."""
    context.ignored_settings[name] = message
    context.warn("SettingIgnored", "; ".join(context.ignored_settings.values()))


class ParameterCheck:
    """Warns of the parameters that a learner's code has not read, once it has both trained and evaluated.

    The controller shows those that no learner reads. An evaluator tells only the controller, and logs nothing, because
    it also gets the parameters for training. The methods raise FaultError for a misspelt parameter.
    """

    def __init__(self, context: LearnerContext, *, evaluates: bool) -> None:
        self._context = context
        self._awaits_training = not context.evaluator
        self._awaits_evaluation = evaluates
        self._reported_unread: list[str] = []

    def after_training(self) -> None:
        self._awaits_training = False
        self._check()

    def after_evaluation(self) -> None:
        self._awaits_evaluation = False
        self._check()

    def _check(self) -> None:
        """Add, update or withdraw the warning about unread parameters, once the learner has trained and evaluated."""
        parameters = self._context.parameters
        if self._awaits_training or self._awaits_evaluation or not isinstance(parameters, Parameters):
            return

        unread = sorted(parameters.keys() - parameters.asked - {SITE_LABEL})
        if unread == self._reported_unread:
            return
        if not self._context.evaluator:
            self._stop_if_misspelt(unread, not_set=parameters.asked - parameters.keys())
        self._reported_unread = unread

        if not unread:
            self._context.warnings.add("ParameterNotRead", "", withdrawn=True)
            return
        names = ", ".join(_with_suggestion(name, parameters) for name in unread)
        message = f"the learner has not read these parameters, so they have no effect on it: {names}"
        self._context.warnings.add("ParameterNotRead", message, settings=tuple(unread))
        if not self._context.evaluator:
            self._context.logger.warning("%s", message)

    def _stop_if_misspelt(self, unread: list[str], not_set: set[str]) -> None:
        for name in unread:
            for meant in get_close_matches(name, not_set, n=1, cutoff=_MISSPELT):
                self._context.stop_unless_accepted(
                    Fault.PARAMETER_MISSPELT,
                    f"the parameter {name} has no effect, and the learner uses its default for {meant}; rename it",
                )


def _with_suggestion(name: str, parameters: Parameters) -> str:
    similar = get_close_matches(name, parameters.asked, n=1, cutoff=0.75)
    return f"{name} (did you mean {similar[0]}?)" if similar else name
