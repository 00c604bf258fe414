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
            self._values = self._read(file)
            if self._values:
                break
        self._attributes = dict(_ATTRIBUTES)
        for name in self._values:
            if attribute := _ATTRIBUTES.get(name.replace("_", "-")):
                self._attributes[name] = attribute

    def instead_of_placeholders(self, task: TrainingTask) -> TrainingTask:
        """Return the task with its settings replaced by all that the app defines.

        This is for evaluations before the first training, when the task has only placeholder values.
        """
        names = self._attributes.keys() & self._values.keys()
        return replace(task, **{self._attributes[name]: self._values[name] for name in sorted(names)})

    def instead_of_defaults(self, task: TrainingTask) -> TrainingTask:
        """Return the task with the app's values in place of the defaults of `spec.training`.

        The controller is told what is replaced, and warns if the Federation has asked for that value on purpose.
        """
        changes = {}
        named = []
        for name, attribute in self._attributes.items():
            own = self._values.get(name)
            default = _DEFAULTS[attribute]
            if not isinstance(own, int | float) or is_same(own, default) or name in self._context.parameters:
                continue
            if is_same(getattr(task, attribute), default) and not (attribute == "epochs" and task.steps):
                changes[attribute] = self._values[name]
                named.append(f"{name} {own:g} instead of {default:g}")
        if named:
            message = (
                f"the app's pyproject.toml replaces default values of spec.training: {', '.join(named)}; to choose "
                "values in the Federation, set learner.parameters with these names"
            )
            if self._context.warnings.add("AppSettingsUsed", message, settings=tuple(changes)):
                self._context.logger.info("%s", message)
        return replace(task, **changes)

    def config(self, task: TrainingTask) -> dict[str, Any]:
        """Return the app's settings, with the task's values for those that a task also has, such as the batch size."""
        of_task = {name: getattr(task, attribute) for name, attribute in self._attributes.items()}
        return self._values | of_task

    def _read(self, file: Path) -> dict[str, Any]:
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

    Each is the nearest one above a module: that of the learner's class, that of the client's class, and any whose
    variable `app` is the client.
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
    modules = sys.modules.copy()
    # Lazy modules have other types, and would be imported by a look at their attributes.
    return [name for name, each in modules.items() if type(each) is ModuleType and vars(each).get("app") is client]


def _flattened(table: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the single values of a table. As in Flower, the names of nested tables are joined with dots."""
    for name, value in table.items():
        if isinstance(value, Mapping):
            yield from _flattened(value, f"{prefix}{name}.")
        elif isinstance(value, bool | int | float | str):
            yield prefix + name, value
