"""Makes a learner class of the running program, such as a notebook, available to learner processes."""

import functools
import hashlib
import importlib
import io
import re
import sys
import sysconfig
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any

from metisfl.user_code.given_class import MARK, MODULE, pickle_name

_CachedFunction: Any = type(functools.cache(len))
_DIGEST_DIGITS = 16
_PLACES = ("__file__", "__firstlineno__")
_LOADER = '''"""The learner class that was given to metisfl.run."""

import pickle
from pathlib import Path

{imports}

def _load():
    with Path(__file__).with_name({file!r}).open("rb") as file:
        unpickler = pickle.Unpickler(file)
        learner, defined = unpickler.load(), unpickler.load()
    # Processes that a learner spawns, such as the workers of a DataLoader, import these from here by their names.
    for each in defined:
        each.__module__ = __name__
    globals().update({{each.__qualname__: each for each in defined if "." not in each.__qualname__}})
    return learner


{name} = _load()
'''


class LearnerCodeError(Exception):
    """The class cannot be passed to other processes. The message says why."""


@dataclass(frozen=True)
class LearnerCode:
    """The entrypoint of the learners, and files to add to their import path."""

    entrypoint: str
    files: Mapping[str, str | bytes] = field(default_factory=dict)


def code_of(learner: type) -> LearnerCode:
    """Return the code with which learner processes load the class. Raises LearnerCodeError.

    Learners import the class from its module, if possible. A class that the program itself defines is pickled, with the
    functions and variables of the program that it uses.
    """
    module = sys.modules.get(learner.__module__)
    if learner.__module__ != "__main__" and getattr(module, learner.__qualname__, None) is learner:
        return LearnerCode(f"{learner.__module__}:{learner.__qualname__}")
    try:
        pickled = _pickled(learner)
        file = pickle_name(_digest_of(learner))
    except Exception as error:
        raise LearnerCodeError(
            f"{learner.__name__} cannot be given to the learner processes: {error}. It, or a function that it calls, "
            "uses a variable of this program that cannot be pickled: create that in the learner's constructor"
        ) from error
    name = learner.__name__ if learner.__name__.isascii() else "Learner"
    return LearnerCode(f"{MODULE}:{name}", {f"{MODULE}.py": _loader_source(learner, name, file), file: pickled + MARK})


def learner_of_program(entrypoint: str) -> type | None:
    """Return the class that an entrypoint names if the running program defines it, or else None.

    Learners must not import such a class from the program's file, because that would start the run again.
    """
    module, _, name = entrypoint.partition(":")
    program = sys.modules["__main__"]
    file = getattr(program, "__file__", None)
    attribute = getattr(program, name, None)
    is_this_program = file and Path(file).stem == module
    return attribute if is_this_program and isinstance(attribute, type) else None


def program_paths() -> list[Path]:
    """Return the folders of `sys.path`, except those of the standard library and of installed packages."""
    standard_library = {sysconfig.get_path(name) for name in ("stdlib", "platstdlib")}
    paths = []
    for entry in sys.path:
        folder = Path(entry).absolute()
        has_packages = folder.name in ("site-packages", "dist-packages")
        is_standard = any(folder.is_relative_to(path) for path in standard_library)
        if folder.is_dir() and not has_packages and not is_standard:
            paths.append(folder)
    return paths


def _pickled(learner: type) -> bytes:
    """Pickle a learner class, followed by a list of the program's classes and functions that it uses.

    One pickler writes both, so that they refer to the same objects when they are loaded.
    """
    file = io.BytesIO()
    defined: list[object] = []
    pickler = _pickler_class(defined)(file)
    pickler.dump(learner)
    pickler.dump(defined)
    return file.getvalue()


def _digest_of(learner: type) -> str:
    """Return a digest of a class and of all that it uses, which is the same in another start of the program.

    Its pickle is not, so this pickles it again, without what differs between starts or tells where the code stands.
    """
    tensor_class = getattr(sys.modules.get("torch"), "Tensor", ())
    copies: dict[int, tuple[object, object]] = {}  # A dictionary may contain itself, and so gets only one copy.

    class Pickler(_pickler_class([])):  # type: ignore[misc]
        def persistent_id(self, value: Any) -> object:
            if type(value) is str:
                return sys.intern(value)  # A pickle shows which equal texts are one object.
            if type(value) in (set, frozenset) and all(type(each) is str for each in value):
                return sorted(value)
            if type(value) is dict and not value.keys().isdisjoint(_PLACES):
                rest = {key: each for key, each in value.items() if key not in _PLACES}
                return copies.setdefault(id(value), (value, rest))[1]
            if type(value) is CodeType:
                return value.replace(co_filename="", co_firstlineno=1, co_linetable=b"")
            return None

        def reducer_override(self, value: Any) -> Any:
            if isinstance(value, tensor_class):
                with suppress(TypeError, RuntimeError):  # NumPy lacks some types. A pickled tensor has its address.
                    return tuple, ([type(value), value.requires_grad, value.numpy(force=True)],)
            reduced = super().reducer_override(value)
            if not isinstance(value, type) or reduced is NotImplemented:
                return reduced
            create, arguments, *state = reduced
            # Among the arguments that create a class is a random id.
            return create, tuple(each for each in arguments if not _is_random_id(each)), *state

    file = io.BytesIO()
    Pickler(file).dump(learner)
    return hashlib.sha256(file.getvalue() + MARK).hexdigest()[:_DIGEST_DIGITS]


def _is_random_id(value: object) -> bool:
    return isinstance(value, str) and re.fullmatch("[0-9a-f]{32}", value) is not None


def _pickler_class(defined: list[object]) -> Any:
    """Return a class of picklers that add the program's classes and functions that they meet to `defined`."""
    import cloudpickle

    # cloudpickle adds each submodule whose name the code mentions, but fails on modules of a class of their own, such
    # as torch.classes and torch.backends.cudnn.
    special_modules = {
        id(module): name
        for name, module in reversed(list(sys.modules.items()))
        if issubclass(type(module), ModuleType) and type(module) is not ModuleType
    }

    class Pickler(cloudpickle.Pickler):  # type: ignore[misc]
        def reducer_override(self, value: Any) -> Any:
            if id(value) in special_modules:
                return importlib.import_module, (special_modules[id(value)],)
            if isinstance(value, (type, FunctionType, _CachedFunction)) and _is_global_of_program(value):
                defined.append(value)
            # A cached function would be pickled as a name in __main__, and a cached property can contain a lock.
            if isinstance(value, _CachedFunction) and value.__module__ == "__main__":
                parameters = value.cache_parameters()
                return lambda function: functools.lru_cache(**parameters)(function), (value.__wrapped__,)
            if type(value) is functools.cached_property:
                return functools.cached_property, (value.func,), {"attrname": value.attrname}
            return super().reducer_override(value)

    return Pickler


def _is_global_of_program(value: type | FunctionType) -> bool:
    """Return whether a class or function is defined in `__main__`, and can be found there by its qualified name."""
    resolved: object = sys.modules["__main__"]
    for name in value.__qualname__.split("."):
        resolved = getattr(resolved, name, None)
    return value.__module__ == "__main__" and resolved is value


def _loader_source(learner: type, name: str, file: str) -> str:
    """Return the source of the module that unpickles the learner class from `file`, and provides it as `name`."""
    # Learners are forked from a process that has already imported the modules that this module imports.
    base_modules = {base.__module__ for base in learner.__mro__} - {"builtins", "abc", "__main__"}
    imports = "".join(f"import {module}\n" for module in sorted(base_modules))
    return _LOADER.format(imports=imports, name=name, file=file)
