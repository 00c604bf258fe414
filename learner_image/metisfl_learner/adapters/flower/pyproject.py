"""Finds and reads the pyproject.toml of a Flower app."""

import sys
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path
from types import ModuleType
from typing import Any

from metisfl.host.files import TextError, read_text
from metisfl_learner.learner import LearnerContext


def flower_table(file: Path, name: str) -> dict[str, Any]:
    """Return the flattened table `tool.flwr.NAME` of a file. Raises OSError, TextError and TOMLDecodeError."""
    table = tomllib.loads(read_text(file))
    for key in ("tool", "flwr", *name.split(".")):
        table = table.get(key, {})
    return dict(_flattened(table))


def app_config(context: LearnerContext, learner_class: type, client: object) -> dict[str, Any]:
    """Return the table `tool.flwr.app.config` of the project that contains the learner's class or the client."""
    for file in _project_files(learner_class, client):
        try:
            if config := flower_table(file, "app.config"):
                return config
        except (OSError, TextError, tomllib.TOMLDecodeError) as error:
            message = "the app's pyproject.toml cannot be read, so its settings have no effect"
            context.warn("SettingIgnored", message, private=f"{file}: {error}")
    return {}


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
