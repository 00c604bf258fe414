"""Decides which settings a Flower client gets, and names those that were guessed or had no effect.

A setting has the app's value, unless `spec.training` sets it, unless a parameter does. Names that differ only in
hyphens and underscores are the same setting, and so are "lr" and "learning-rate".
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Literal

from pydantic.alias_generators import to_camel

from metisfl.faults import Fault
from metisfl.training_names import FIELDS, field_named, is_number_of_rounds, parameter_value, setting_named
from metisfl_learner.checks.ignored_settings import (
    DEFAULT_BATCH_SIZE,
    DEFAULT_LEARNING_RATE,
    check_setting,
    is_same,
    warn_of_ignored,
)
from metisfl_learner.context.parameters import Parameters, unobserved
from metisfl_learner.learner import LearnerContext, TrainingTask

_DEFAULTS = {"epochs": 1, "batch_size": DEFAULT_BATCH_SIZE, "learning_rate": DEFAULT_LEARNING_RATE, "proximal_mu": 0}


@dataclass(frozen=True)
class Setting:
    """A value, and who has chosen it."""

    value: Any
    source: Literal["parameter", "federation", "app", "default"]
    parameter: str = ""
    """The name of the parameter, if that is the source."""
    is_uncertain: bool = False
    """Whether this is a default that the user may also have written in the Federation."""

    def has_value(self, value: object) -> bool:
        """Return whether the setting is this number, except for rounding."""
        return isinstance(self.value, int | float) and isinstance(value, int | float) and is_same(self.value, value)


def with_explicit_settings(task: TrainingTask) -> TrainingTask:
    """Return the task with all that the Federation has set in `explicit_settings`."""
    explicit = {name for name, default in _DEFAULTS.items() if not is_same(getattr(task, name), default)}
    if task.steps:
        explicit.add("epochs")
    explicit.update(task.explicit_settings)
    return replace(task, explicit_settings=tuple(sorted(explicit)))


class Settings:
    """The settings of one client. `app` has the app's own values, from its pyproject.toml and from its server."""

    def __init__(self, context: LearnerContext, app: Mapping[str, Any]) -> None:
        self._context = context
        self._app = app
        texts = unobserved(context.parameters)
        self.parameters = {name: parameter_value(text, app.get(name)) for name, text in texts.items()}
        self.read: dict[str, Setting] = {}
        """The settings that the client has read, by the names that it used."""

        # A parameter that repeats the app's value loses nothing if only the app's server used it.
        self._mark_as_asked(self.parameters.keys() - self.changed_parameters.keys())

    @property
    def added_parameters(self) -> dict[str, Any]:
        """The parameters that are no settings of the app, under any spelling."""
        of_app = set(map(setting_named, self._app))
        return {name: value for name, value in self.parameters.items() if setting_named(name) not in of_app}

    @property
    def changed_parameters(self) -> dict[str, Any]:
        """The parameters that do not just repeat a value of the app."""
        return {name: value for name, value in self.parameters.items() if self._app.get(name) != value}

    @property
    def asked_parameters(self) -> dict[str, Any]:
        """The parameters that the client or the learner's class has read."""
        asked = getattr(self._context.parameters, "asked", ())
        return {name: value for name, value in self.parameters.items() if name in asked}

    def resolve(self, name: str, task: TrainingTask, own: Mapping[str, Any]) -> Setting | None:
        """Return the setting of this name, or None if it has no value. `own` has the app's values that apply."""
        for parameter in _spellings(name, self.parameters):
            # If the app itself has both spellings, they are two settings.
            if parameter == name or not {parameter, name} <= self._app.keys():
                return Setting(self.parameters[parameter], "parameter", parameter)
        field = field_named(name)
        if field and field in task.explicit_settings:
            return Setting(getattr(task, field), "federation")
        if is_number_of_rounds(name, self._app) and task.max_rounds:
            return Setting(task.max_rounds, "federation")
        if spellings := _spellings(name, own):
            return Setting(own[spellings[0]], "app")
        return (
            Setting(getattr(task, field), "default", is_uncertain=field in task.uncertain_settings) if field else None
        )

    def resolve_all(self, names: Iterable[str], task: TrainingTask, own: Mapping[str, Any]) -> dict[str, Setting]:
        """Return those of the named settings that have a value."""
        return {name: setting for name in names if (setting := self.resolve(name, task, own))}

    def with_usual_names(self, task: TrainingTask) -> dict[str, Setting]:
        """Return the app's settings, the parameters, and the task's settings under the names of Flower's examples."""
        own = {**self._app, "server-round": task.round}
        return self.resolve_all([*own, *FIELDS, "num-server-rounds", *self.parameters], task, own)

    def effective(self, task: TrainingTask) -> TrainingTask:
        """Return the task with the epochs and the batch size that the client gets."""
        for name in ("local-epochs", "batch-size"):
            setting = self.resolve(name, task, self._app)
            if setting is not None and isinstance(setting.value, int) and setting.value > 0:
                count: dict[str, Any] = {FIELDS[name]: setting.value}
                task = replace(task, **count)
        return task

    def note_read(self, name: str, setting: Setting) -> None:
        """Record that the client has read a setting."""
        self.read[name] = setting
        self._mark_as_asked([setting.parameter or name])

    def note_all_read(self) -> None:
        """Record that any parameter may have been read."""
        self._mark_as_asked(self.parameters)

    def forget_defaults(self) -> None:
        """Forget the defaults that were read so far, which may have been placeholders."""
        self.read = {name: setting for name, setting in self.read.items() if setting.source != "default"}

    def check_defaults(self) -> None:
        """Stop if the client has read a value that nobody has chosen, and warn if that is not known."""
        defaults = {name: setting for name, setting in self.read.items() if setting.source == "default"}
        if not defaults:
            return
        values = ", ".join(f"{name} = {setting.value:g}" for name, setting in defaults.items())
        message = (
            f"the client gets defaults of spec.training, which may not be the app's values: {values}; set "
            "learner.parameters of these names to the values that you want, or move the app with `metisfl new --from`"
        )
        if all(setting.is_uncertain for setting in defaults.values()):
            self._context.warn("DefaultSettingUsed", message)
        else:
            self._context.stop_unless_accepted(Fault.APP_DIFFERS, message)

    def warn_of_unread_fields(self, task: TrainingTask) -> None:
        """Warn of the fields that the Federation sets, even to their defaults, and whose values the client lacks."""
        for field in _DEFAULTS:
            read = [setting for name, setting in self.read.items() if field_named(name) == field]
            if any(each.source == "federation" or each.has_value(getattr(task, field)) for each in read):
                continue
            if field not in task.explicit_settings:
                continue
            if parameters := [setting.parameter for setting in read if setting.parameter]:
                cause = f"the parameter {parameters[0]} overrides it"
            elif getattr(task, field):
                name = next(name for name in FIELDS if FIELDS[name] == field)
                cause = f'the client does not read "{name}"; set a parameter with the name that the app uses'
            else:
                continue
            if field == "epochs" and task.steps:
                check_setting(self._context, task, "steps", cause)
            else:
                warn_of_ignored(self._context, field, f"training.{to_camel(field)} has no effect, because {cause}")

    def _mark_as_asked(self, names: Iterable[str]) -> None:
        if isinstance(self._context.parameters, Parameters):
            self._context.parameters.asked.update(names)


def _spellings(name: str, names: Iterable[str]) -> list[str]:
    """Return those of `names` that stand for the same setting as `name`, beginning with `name` itself."""
    same = [other for other in names if setting_named(other) == setting_named(name)]
    return sorted(same, key=lambda other: other != name)
