"""The settings that a Flower app has in its pyproject.toml, and how they combine with `spec.training`."""

from __future__ import annotations

import sys
import tomllib
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from types import ModuleType
from typing import Any

from metisfl.host.files import TextError, read_text
from metisfl_learner.checks.ignored_settings import DEFAULT_BATCH_SIZE, DEFAULT_LEARNING_RATE, is_same
from metisfl_learner.learner import LearnerContext, TrainingTask

_ATTRIBUTES = {
    "local-epochs": "epochs",
    "batch-size": "batch_size",
    "learning-rate": "learning_rate",
    "lr": "learning_rate",
    "proximal-mu": "proximal_mu",
}
"""The attributes of a TrainingTask, by their names in Flower's examples."""

_DEFAULTS = {"epochs": 1, "batch_size": DEFAULT_BATCH_SIZE, "learning_rate": DEFAULT_LEARNING_RATE, "proximal_mu": 0}


class AppSettings:
    """The table `tool.flwr.app.config` of the project that contains the learner's class or the client."""

    def __init__(self, context: LearnerContext, learner_class: type, client: object) -> None:
        self._context = context
        self._values: dict[str, Any] = {}
        for file in _project_files(learner_class, client):
            self._values = self._read_app_config(file)
            if self._values:
                break
        self._attributes = dict(_ATTRIBUTES)
        for name in self._values:
            if attribute := _ATTRIBUTES.get(name.replace("_", "-")):
                self._attributes[name] = attribute

    def instead_of_placeholders(self, task: TrainingTask) -> TrainingTask:
        """Return a copy of the task with every setting that the app defines replaced by the app's value.

        This is for evaluations before the first training, when the task has only placeholder values.
        """
        names = self._attributes.keys() & self._values.keys()
        return replace(task, **{self._attributes[name]: self._values[name] for name in sorted(names)})

    def instead_of_defaults(self, task: TrainingTask) -> TrainingTask:
        """Return the task with the app's values in place of the defaults of `spec.training`.

        The controller is told what is replaced, and warns if the Federation has asked for that value on purpose.
        """
        changes = {}
        descriptions = []
        for name, attribute in self._attributes.items():
            app_value = self._values.get(name)
            default = _DEFAULTS[attribute]
            if not isinstance(app_value, int | float) or is_same(app_value, default):
                continue
            if name in self._context.parameters:  # A learner parameter takes precedence over the app's value.
                continue
            task_has_default = is_same(getattr(task, attribute), default)
            is_overridden_by_steps = attribute == "epochs" and bool(task.steps)
            if task_has_default and not is_overridden_by_steps:
                changes[attribute] = self._values[name]
                descriptions.append(f"{name} {app_value:g} instead of {default:g}")

        if descriptions:
            message = (
                f"the app's pyproject.toml replaces default values of spec.training: {', '.join(descriptions)}; to "
                "choose values in the Federation, set learner.parameters with these names"
            )
            if self._context.warnings.add("AppSettingsUsed", message, settings=tuple(changes)):
                self._context.logger.info("%s", message)
        return replace(task, **changes)

    def config(self, task: TrainingTask) -> dict[str, Any]:
        """Return the app's settings, with the task's values for those that a task also has, such as the batch size."""
        task_values = {name: getattr(task, attribute) for name, attribute in self._attributes.items()}
        return self._values | task_values

    def _read_app_config(self, file: Path) -> dict[str, Any]:
        """Return the table `tool.flwr.app.config` of a pyproject.toml, flattened.

        If the file cannot be read, this warns and returns an empty dictionary.
        """
        try:
            table = tomllib.loads(read_text(file))
        except (OSError, TextError, tomllib.TOMLDecodeError) as error:
            message = "the app's pyproject.toml cannot be read, so its settings have no effect"
            self._context.warn("SettingIgnored", message, private=f"{file}: {error}")
            return {}
        for key in ("tool", "flwr", "app", "config"):
            table = table.get(key, {})
        return dict(_flattened(table))


def _project_files(learner_class: type, client: object) -> Iterator[Path]:
    """Yield the pyproject.toml files that may belong to the app.

    The search starts at the module of the learner's class, the module of the client's class, and every module whose
    variable `app` is the client. For each, it yields the nearest file in a parent folder, but does not look outside
    site-packages for an installed module.
    """
    for name in (learner_class.__module__, type(client).__module__, *_modules_with_app(client)):
        source = getattr(sys.modules.get(name), "__file__", None)
        for folder in Path(source).parents if source else ():
            if folder.name in ("site-packages", "dist-packages"):
                break
            if (folder / "pyproject.toml").is_file():
                yield folder / "pyproject.toml"
                break


def _modules_with_app(client: object) -> list[str]:
    """Return the names of the imported modules whose variable `app` is `client`."""
    modules = sys.modules.copy()
    # Lazy modules have other types, and would be imported by a look at their attributes.
    return [
        name for name, module in modules.items() if type(module) is ModuleType and vars(module).get("app") is client
    ]


def _flattened(table: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the single values of a table. As in Flower, the names of nested tables are joined with dots."""
    for name, value in table.items():
        if isinstance(value, Mapping):
            yield from _flattened(value, f"{prefix}{name}.")
        elif isinstance(value, bool | int | float | str):
            yield prefix + name, value
