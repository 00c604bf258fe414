"""Stores an array between tasks: in memory, or in a file that survives a restart."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import DTypeLike, NDArray

from metisfl.faults import Warn
from metisfl.host.files import renaming

type Flat = NDArray[Any]
"""An array of shape (elements,)."""


class ArrayStore(ABC):
    """One array, which can only be replaced as a whole."""

    @abstractmethod
    def load(self, elements: int | None) -> Flat | None:
        """Return a copy of the array; None if there is none of this size. With `elements` None, any size is
        accepted."""

    @abstractmethod
    def save(self, *parts: Flat) -> None:
        """Replace the array with the concatenation of `parts`, which are contiguous."""

    def stage(self, array: Flat) -> Callable[[], None]:
        """Return a function that saves the array later, as a result of the task that is in progress now."""
        return partial(self.save, array)


class MemoryStore(ArrayStore):
    """A store for learners without a state directory. The array is lost when the process ends."""

    def __init__(self) -> None:
        self._array: Flat | None = None

    @property
    def exists(self) -> bool:
        return self._array is not None

    def load(self, elements: int | None) -> Flat | None:
        return None if self._array is None else self._array.copy()

    def save(self, *parts: Flat) -> None:
        self._array = np.concatenate(parts)

    def delete(self) -> None:
        self._array = None


class FileStore(ArrayStore):
    """A .npy file, which needs no memory between tasks. Errors only cause a warning."""

    def __init__(self, path: Path, what: str, dtype: DTypeLike, warn: Warn) -> None:
        """Use the file at `path`. `what` names its content in messages."""
        self._path = path
        self._what = what
        self._dtype = np.dtype(dtype)
        self._warn = warn

    @property
    def exists(self) -> bool:
        with suppress(OSError):
            return self._path.exists()
        return False

    def load(self, elements: int | None) -> Flat | None:
        try:
            array: Flat = np.load(self._path, allow_pickle=False)
        except (OSError, ValueError, EOFError) as error:
            message = f"the {self._what} cannot be read and starts at zero"
            self._warn("LearnerStateLost", message, private=f"{self._path}: {error}")
            return None

        expected_shape = array.shape if elements is None else (elements,)
        is_finite = array.dtype.kind != "f" or np.isfinite(array).all()
        if array.shape != expected_shape or array.dtype != self._dtype or not is_finite:
            message = f"the {self._what} belongs to another model and starts at zero"
            self._warn("LearnerStateLost", message, private=str(self._path))
            return None
        return array

    def save(self, *parts: Flat) -> None:
        unfinished = self._path.with_suffix(".tmp")
        header = {"descr": self._dtype.str, "fortran_order": False, "shape": (sum(map(len, parts)),)}
        try:
            self._path.parent.mkdir(parents=True, exist_ok=True)
            with renaming(unfinished, self._path), unfinished.open("wb") as file:
                # np.save would need the concatenation in memory.
                np.lib.format.write_array_header_1_0(file, header)
                for part in parts:
                    file.write(part.data)
        except OSError as error:
            message = f"the {self._what} could not be saved; the next task runs without it"
            self._warn("LearnerStateNotSaved", message, private=str(error))

    def delete(self) -> None:
        with suppress(OSError):
            self._path.unlink()
