"""Imports users' classes from entrypoints, `module:Class`, with a specific message for each possible error."""

import contextlib
import importlib
import importlib.util
import inspect
import os
import re
import sys
import traceback
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType
from typing import Any

from metisfl.user_code import given_class

_FILE_AND_CLASS = re.compile(r"(?:\./)?((?:\w+/)*\w+)\.py:(\w+)")

_LIBRARIES = (str(Path(os.__file__).parent), "<frozen")
"""Where the files of the standard library are."""

INTERMEDIARIES = (str(Path(importlib.__file__).parent), "<frozen importlib", contextlib.__file__)
"""The code that errors only pass through: the import system, and context managers that convert them."""

_PACKAGES = (
    "metisfl",
    "metisfl_analyses",
    "metisfl_cli",
    "metisfl_controller",
    "metisfl_driver",
    "metisfl_learner",
    "metisfl_reader",
    "metisfl_simulation",
)
"""The packages that call users' code."""

KERAS_BACKEND = (
    "the extra keras does not install TensorFlow: run `pip install tensorflow`, or for a GPU "
    "`pip install 'tensorflow[and-cuda]'`, or set KERAS_BACKEND to torch or jax"
)

LIST_MODULE = "if it is a file of the project, list it in learner.files"
"""The advice for a missing module. Only those that an `import` statement names are sent and kept without that."""


class CodeError(Exception):
    """The class of an entrypoint cannot be imported."""


@dataclass(frozen=True)
class ClassKind[T]:
    """A base class that users derive from. `path`: where they import it from. `noun`: what a subclass is called in
    messages. `component`: the part of the spec whose image or ConfigMap has the code."""

    base: Any
    path: str
    noun: str
    component: str

    def load(self, entrypoint: str, where: str = "") -> type[T]:
        """Import the class of an entrypoint, and check it. `where` replaces the advice on where a missing module must
        be. Raises CodeError."""
        module_name, _, class_name = entrypoint.partition(":")
        module = self._import(entrypoint, module_name, where)
        candidate = getattr(module, class_name, None)
        if candidate is None:
            raise CodeError(f"entrypoint {entrypoint}: {self._no_such_class(module, class_name)}")
        if not self._is_subclass(candidate):
            raise CodeError(
                f"entrypoint {entrypoint}: {class_name} is not a {self.noun}; it must be a subclass of {self.path}"
            )
        if inspect.isabstract(candidate):
            missing = ", ".join(sorted(candidate.__abstractmethods__))
            raise CodeError(f"entrypoint {entrypoint}: {class_name} does not define {missing}")
        subclass: type[T] = candidate
        return subclass

    def _is_subclass(self, value: object) -> bool:
        return inspect.isclass(value) and issubclass(value, self.base)

    def _import(self, entrypoint: str, module_name: str, where: str) -> ModuleType:
        """Import an entrypoint's module.

        Raises CodeError, which distinguishes a missing module, a missing dependency of it, and an error in its code.
        """
        given = importlib.util.find_spec(module_name) if module_name == given_class.MODULE else None
        if given and given.origin and given_class.is_for_another_python(Path(given.origin).parent):
            raise CodeError(f"entrypoint {entrypoint}: {given_class.FOR_ANOTHER_PYTHON}")
        try:
            return importlib.import_module(module_name)
        except ModuleNotFoundError as error:
            is_module_or_parent = module_name == error.name or module_name.startswith(f"{error.name}.")
            if error.name is not None and is_module_or_parent:
                if meant := suggest_entrypoint(entrypoint):
                    raise CodeError(f"entrypoint {entrypoint} names a file; did you mean {meant}?") from None
                where = where or (
                    f"in a cluster it must be in the {self.component} image or in {self.component}.sourceRef's "
                    "ConfigMap, locally beside the Federation's file"
                )
                raise CodeError(f"entrypoint {entrypoint}: there is no module '{error.name}'; {where}") from None
            raise CodeError(
                f"entrypoint {entrypoint}: importing {module_name} needs the module '{error.name}', "
                f"which is not installed (in a cluster: in the {self.component} image){_missing_module_advice(error)}"
            ) from error
        except BaseException as error:
            raise CodeError(f"entrypoint {entrypoint}: importing {module_name} raised {explain(error)}") from error

    def _no_such_class(self, module: ModuleType, class_name: str) -> str:
        """Return a message that the module lacks `class_name`, with the suitable classes that it does define."""
        classes = [
            name
            for name, value in vars(module).items()
            if self._is_subclass(value) and value.__module__ == module.__name__
        ]
        contents = f"the {self.noun}s in it are {', '.join(classes)}" if classes else f"there is no {self.noun} in it"
        return f"module '{module.__name__}' has no class '{class_name}'; {contents}"


def suggest_entrypoint(written: str) -> str | None:
    """Convert an entrypoint that names a file, such as `learner.py:MyLearner`, to the form `module:Class`.

    Returns None if the entrypoint does not name a file.
    """
    match = _FILE_AND_CLASS.fullmatch(written)
    if match is None:
        return None
    path, class_name = match.groups()
    return f"{path.replace('/', '.')}:{class_name}"


def explain(error: BaseException) -> str:
    """An exception in one line: its type, its message, and the line of the user's code that raised it."""
    text = f"{type(error).__name__}: {error}" if str(error) else type(error).__name__
    where = location(traceback.extract_tb(error.__traceback__))
    if where:
        text += f" ({where})"
    return text + _missing_module_advice(error)


def location(frames: Iterable[traceback.FrameSummary]) -> str:
    """The line of the user's code in these frames, such as `mine.py, line 3, in train`; empty if there is none."""
    outside_frames = _outside_this_project(frames)
    if not outside_frames:
        return ""
    innermost = (users_frames(outside_frames) or outside_frames)[-1]
    # The file name of code from notebooks in cloudpickle.
    file = "notebook cell" if innermost.filename == "<dynamic-code>" else Path(innermost.filename).name
    return f"{file}, line {innermost.lineno}, in {innermost.name}"


def users_frames(frames: Iterable[traceback.FrameSummary]) -> list[traceback.FrameSummary]:
    """The frames that belong neither to this project nor to an installed library."""
    outside_frames = _outside_this_project(frames)
    return [
        frame
        for frame in outside_frames
        if "site-packages" not in frame.filename and not frame.filename.startswith(_LIBRARIES)
    ]


def _outside_this_project(frames: Iterable[traceback.FrameSummary]) -> list[traceback.FrameSummary]:
    """Return the frames that belong neither to MetisFL's packages nor to INTERMEDIARIES. Examples are kept."""
    packages = tuple(f"{sys.modules[name].__path__[0]}{os.sep}" for name in _PACKAGES if name in sys.modules)
    outside = []
    for frame in frames:
        is_ours = frame.filename.startswith(packages) and "examples" not in Path(frame.filename).parts
        if not is_ours and not frame.filename.startswith(INTERMEDIARIES):
            outside.append(frame)
    return outside


def _missing_module_advice(error: BaseException) -> str:
    """Advice to append to a message, if a module is missing; otherwise empty."""
    if not isinstance(error, ModuleNotFoundError):
        return ""
    missing_package = str(error.name).partition(".")[0]
    return f"; {KERAS_BACKEND}" if missing_package == "tensorflow" else f"; {LIST_MODULE}"
