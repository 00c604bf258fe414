"""Adds advice on common mistakes to the exceptions of a learner's code.

The advice is in the notes of an exception, so it ends the traceback in the learner's log. It is not part of the
message that the controller may get, because it quotes the site's code and describes its data.
"""

import inspect
import re
import traceback
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from metisfl.text import listed
from metisfl.user_code.entrypoints import users_frames
from metisfl.user_code.signatures import signature_of
from metisfl_learner.learner import Learner

_BATCH = "the batch: "
_ADVICE = {
    r"shapes cannot be multiplied|to have \d+ channels, but got|is incompatible with the layer|Invalid input shape|"
    r"ScopeParamShapeError|requires contracting dimensions|mismatch in its core dimension|is expecting \d+ features": (
        "a layer gets inputs of another width than it was built for. The first layer must match the features or "
        "channels of the data, and each later layer the outputs of the one before it"
    ),
    r"Target -?\d+ is out of bounds|Class values must be smaller|label value of -?\d+ which is outside": (
        "the model has no output for one of the labels. Give its last layer one output for each class, and number the "
        "classes from 0"
    ),
    r"(?i)expected (scalar type|target dtype to be) Long": (
        "class labels must be int64. Convert them with y.long() or y.astype('int64')"
    ),
    r"(?i)^RuntimeError(?=.*type)(?=.*double)(?=.*float)": (
        "float64 and float32 are mixed. NumPy and pandas use float64 by default, and models use float32; convert the "
        "data with x.float() or x.astype('float32')"
    ),
    r"before Module.__init__\(\) call": "call super().__init__() in the first line of your module's constructor",
    r"^PicklingError: Can't pickle (local object|<function <lambda>)": (
        "the workers of a DataLoader cannot get a lambda or a local function. Define it at the top of a module, or "
        'pass multiprocessing_context="fork"'
    ),
    r"^(IndentationError|TabError)": "indent all lines of a block by the same number of spaces, and use no tabs",
}
"""Maps patterns of the frameworks' error messages to advice.

These errors have no types or codes that tell them apart.
"""


class describing:  # noqa: N801 - it is used like a function, as `contextlib.suppress` is
    """Adds the shapes and dtypes of `batch` to an exception that is raised in the block.

    It is entered for each batch, and a class takes a fraction of the time of a generator.
    """

    def __init__(self, batch: Any) -> None:
        self._batch = batch

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if isinstance(error, Exception) and not _has_batch_note(error):
            error.add_note(_BATCH + _describe_shapes(self._batch))


def advise(error: BaseException, learner: Learner | None = None) -> None:
    """Add the user's line, the shapes of the data and the likely remedy to an error, as far as they are known."""
    remedy = _remedy(error)
    if learner is not None and not _has_batch_note(error):
        with suppress(Exception):  # The learner may be incomplete, and its own error matters more.
            train, _ = learner.example_sets()
            if isinstance(train, tuple | Mapping):
                error.add_note(f"the training examples: {_describe_shapes(train)}")

    line = _raising_line(error)
    if not line and remedy and learner is not None:
        line = _constructor_line(learner)
    if line:
        error.add_note(f"your code: {line}")
    if remedy:
        error.add_note(f"advice: {remedy}")


def _remedy(error: BaseException) -> str:
    """Return advice on how to fix the error, or an empty string if it is not a known mistake."""
    if isinstance(error, AttributeError) and isinstance(error.obj, Learner):
        base = next(cls for cls in type(error.obj).__mro__ if cls.__module__.startswith("metisfl_learner."))
        # A missing attribute suggests that the base class's constructor was not called. But if the user's own line
        # reads an attribute other than `context`, a typing error is more likely.
        if error.name == "context" or not _is_raised_in_users_code(error):
            parameters = signature_of(base).parameters.values()
            required = ", ".join(parameter.name for parameter in parameters if parameter.default is parameter.empty)
            return (
                f"the constructor of {type(error.obj).__name__} must call that of {base.__name__}: "
                f"super().__init__({required}{'' if base is Learner else ', …'})"
            )

    text = f"{type(error).__name__}: {error}"
    return next((advice for pattern, advice in _ADVICE.items() if re.search(pattern, text)), "")


def _is_raised_in_users_code(error: BaseException) -> bool:
    innermost_frame = traceback.extract_tb(error.__traceback__)[-1:]
    return bool(users_frames(innermost_frame))


def _has_batch_note(error: BaseException) -> bool:
    return any(note.startswith(_BATCH) for note in getattr(error, "__notes__", ()))


def _describe_shapes(data: Any) -> str:
    """Describe the dtype and shape of an array, or of each array in a tuple, list or dictionary."""
    if hasattr(data, "shape"):
        dtype = str(getattr(data, "dtype", type(data).__name__)).removeprefix("torch.")
        return f"{dtype} of shape {tuple(data.shape)}"
    if isinstance(data, Mapping):
        return listed(f"{name}: {_describe_shapes(part)}" for name, part in data.items())
    return listed(map(_describe_shapes, data)) if isinstance(data, tuple | list) else type(data).__name__


def _raising_line(error: BaseException) -> str:
    """Quote the innermost line of the user's code in the error's traceback. The result is empty if there is none."""
    if isinstance(error, SyntaxError) and error.filename:
        return _quote_line(error.filename, error.lineno, error.text)
    frames = users_frames(traceback.extract_tb(error.__traceback__))
    return _quote_line(frames[-1].filename, frames[-1].lineno, frames[-1].line) if frames else ""


def _constructor_line(learner: Learner) -> str:
    """Return the line that passes model and data to the base class, or else the first line of the constructor.

    If a model consists only of a framework's layers, no line of the user is in the traceback.
    """
    constructor = type(learner).__init__
    try:
        lines, first_line_number = inspect.getsourcelines(constructor)
    except OSError, TypeError:
        return ""
    index = next((index for index, line in enumerate(lines) if ".__init__(" in line), 0)
    return _quote_line(inspect.getfile(constructor), first_line_number + index, lines[index])


def _quote_line(file: str, number: int | None, text: str | None) -> str:
    return f"{Path(file).name}, line {number}: {text.strip()}" if text else f"{Path(file).name}, line {number}"
