"""The script's side of `rounds(keep=…)`: each rank saves and restores its optimiser, schedule and random numbers.

The files are pickles. The script has written them itself, in a folder of its own user.

Large moments of an optimiser are not in these files. The learner says when to write them, and which to start from.
"""

import os
import pickle
import random
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

import numpy as np

from metisfl_learner.script.exchange import IN_MEMORY, LoopSettings
from metisfl_learner.script.models import ScriptModel

_ZIP = b"PK\x03\x04"
_METHODS = (("state_dict", "load_state_dict"), ("get_state", "set_state"), ("getstate", "setstate"))


class _Part(NamedTuple):
    """The functions that read and replace the state of one object."""

    get: Callable[[], Any]
    set: Callable[[Any], object]


class Kept:
    """Saves and restores the script's state under names that the learner chooses. Its methods raise ValueError,
    TypeError and OSError."""

    rewinds = True
    """Whether the running script can return to an earlier state. Otherwise, the learner has to restart it for that."""

    def __init__(self, objects: Iterable[Any], settings: LoopSettings) -> None:
        if isinstance(objects, dict) or not isinstance(objects, Iterable):
            raise TypeError("keep must be a list, such as [optimizer, scheduler]")
        self._objects = [each for each in objects if each is not None]
        self._parts = list(map(_part_of, self._objects))
        self._settings = settings
        self._name_in_memory = ""
        """The name of the state in memory; empty once training has changed it."""
        self._has_other_moments = False
        """Whether the state in memory was loaded without replacing the moments."""

    def begin(self, model: ScriptModel, rank: int, ranks: int) -> None:
        """Take the model and the rank, and set up the first state. Call this method before the others."""
        self._model = model
        self._file_name = f"rank-{rank}-of-{ranks}"
        self._tensors_outside_model = model.trained_outside(self._objects)
        """The trained tensors outside the model. They are saved because an optimiser's state does not include them."""
        self._first_state()

    def save(self, name: str, largest: int | None = None) -> int:
        """Save this rank's state in the folder of the state `name`.

        Moments of more than `largest` bytes are left out, and their size is returned. Otherwise, the result is 0.
        """
        values = [part.get() for part in self._parts]
        offsets = list(map(self._model.record_offsets, self._objects))
        nbytes = _bytes_in(_moments_in(values))
        # Copies of the weights must stay in step with their offsets.
        is_large = largest is not None and nbytes > largest and not any(offsets)
        if is_large:
            values = [{**value, "state": {}} if _is_of_optimizer(value) else value for value in values]
        state = {
            "kinds": self._kinds(),
            "objects": values,
            "offsets": offsets,
            "personal": self._model.personal_state(),
            "outside": [tensor.detach().cpu() for tensor in self._tensors_outside_model],
            "random": {source: part.get() for source, part in _generators(self._model).items()},
        }

        self.folder(name).mkdir(parents=True, exist_ok=True)
        with (self.folder(name) / self._file_name).open("wb") as file:
            _dump(state, file)
            file.flush()
            os.fsync(file.fileno())
        self._name_in_memory = name
        self._has_other_moments = False
        return nbytes if is_large else 0

    def save_moments(self, folder: Path) -> None:
        """Write the moments that `save` has left out."""
        with (folder / self._file_name).open("wb") as file:
            _dump(_moments_in([part.get() for part in self._parts]), file)

    def restore(self, name: str, moments: str = "", *, trains: bool = False) -> None:
        """Load the state `name` before a request, unless it is in memory. `trains` says that the request will change
        it. `moments` is IN_MEMORY, a folder of `save_moments`, or empty for the moments in the state's own file."""
        keeps_moments = bool(moments)
        if name != self._name_in_memory or (self._has_other_moments and not keeps_moments):
            self._load(self.folder(name) / self._file_name, keeps_moments=keeps_moments)
            self._has_other_moments = keeps_moments
        self._load_moments(moments)
        self._name_in_memory = "" if trains else name

    @contextmanager
    def evaluating(self) -> Iterator[None]:
        """Restore the random generators after an evaluation, so that training continues with the saved random numbers
        however often the script has evaluated."""
        states = [(part, part.get()) for part in _generators(self._model).values()]
        yield
        for part, state in states:
            part.set(state)

    def folder(self, name: str) -> Path:
        return Path(self._settings.states, name)

    def _first_state(self) -> None:
        self.save(self._settings.initial_state)

    def _kinds(self) -> list[str]:
        return [type(each).__name__ for each in self._objects]

    def _load_moments(self, moments: str) -> None:
        """Load the moments if `moments` names their folder."""
        if moments not in ("", IN_MEMORY):
            for position, saved in _read(Path(moments, self._file_name)).items():
                part = self._parts[position]
                part.set({**part.get(), "state": saved})

    def _load(self, path: Path, *, keeps_moments: bool) -> None:
        """Load a saved state into the objects, the model's personal tensors and the random generators.

        Raises ValueError if it was saved with other objects or another number of ranks.
        """
        remedy = f"start the script as before, or remove the folder {path.parents[1].name} from the state directory"
        if not path.exists():
            raise ValueError(f"the kept state was saved with another number of ranks; {remedy}")

        state = _read(path)
        if state["kinds"] != self._kinds():
            raise ValueError(f"the kept state is that of {state['kinds']}, and keep has {self._kinds()}; {remedy}")

        try:
            for part, value in zip(self._parts, state["objects"], strict=True):
                is_merged = keeps_moments and _is_of_optimizer(value)
                part.set({**value, "state": part.get()["state"]} if is_merged else value)
            for kept, offsets in zip(self._objects, state.get("offsets", ()), strict=False):
                self._model.restore_offsets(kept, offsets)
            self._model.load_personal_state(state["personal"])
            if "outside" in state:
                for tensor, saved in zip(self._tensors_outside_model, state["outside"], strict=True):
                    tensor.detach().copy_(saved)
        except (ValueError, KeyError, RuntimeError) as error:
            # The original message may quote a value.
            raise ValueError(f"the kept state does not fit the script's objects; {remedy}") from error
        for source, part in _generators(self._model).items():
            if source in state["random"]:
                part.set(state["random"][source])


def generators_of(loader: Any) -> list[Any]:
    """Return the generators that a DataLoader uses instead of the global one, or None in their place."""
    return [getattr(each, "generator", None) for each in (loader, getattr(loader, "sampler", None))]


def _is_of_optimizer(value: Any) -> bool:
    """Return whether a value is the `state_dict()` of a PyTorch optimiser."""
    return isinstance(value, dict) and value.keys() == {"state", "param_groups"}


def _moments_in(values: list[Any]) -> dict[int, Any]:
    """Return the optimisers' states for their parameters, by the positions of the optimisers among the kept objects."""
    return {position: value["state"] for position, value in enumerate(values) if _is_of_optimizer(value)}


def _bytes_in(value: Any) -> int:
    """Return the size of the tensors in nested dictionaries. A sharded tensor counts whole, so that all ranks agree."""
    if isinstance(value, dict):
        return sum(map(_bytes_in, value.values()))
    return int(value.numel() * value.element_size()) if hasattr(value, "element_size") else 0


def _dump(state: Any, file: BinaryIO) -> None:
    getattr(sys.modules.get("torch"), "save", pickle.dump)(state, file)


def _read(path: Path) -> Any:
    with path.open("rb") as file:
        is_torch_file = file.read(len(_ZIP)) == _ZIP
        file.seek(0)
        return sys.modules["torch"].load(file, weights_only=False) if is_torch_file else pickle.load(file)


def _part_of(kept: Any) -> _Part:
    """Return the functions that read and replace the state of an object in `keep`. Raises TypeError if it has none."""
    if isinstance(kept, np.random.Generator):
        return _Part(lambda: kept.bit_generator.state, partial(setattr, kept.bit_generator, "state"))
    if isinstance(kept, dict):
        if any(hasattr(value, "load_state_dict") for value in kept.values()):
            # Restoring would put copies into the dictionary, and the script would continue with the originals.
            raise TypeError("keep has a dictionary of optimisers or the like; pass its values instead")
        return _Part(kept.copy, partial(_replace_items, kept))
    for getter, setter in _METHODS:
        if hasattr(kept, getter) and hasattr(kept, setter):
            return _Part(getattr(kept, getter), getattr(kept, setter))
    raise TypeError(
        f"keep has a {type(kept).__name__}; it takes objects with state_dict() and load_state_dict(), generators of "
        "random numbers, and dictionaries"
    )


def _replace_items(kept: dict[Any, Any], items: dict[Any, Any]) -> None:
    kept.clear()
    kept.update(items)


def _generators(model: ScriptModel) -> dict[str, _Part]:
    """Return the global random generators and those of the model's devices, by name."""
    generators = {"python": _part_of(random), "numpy": _part_of(np.random)}
    if (torch := sys.modules.get("torch")) is not None:
        generators["torch"] = _part_of(torch.default_generator)
        if torch.cuda.is_initialized():
            generators["cuda"] = _Part(torch.cuda.get_rng_state, torch.cuda.set_rng_state)
    for number, generator in enumerate(model.device_generators()):
        generators[f"device-{number}"] = _part_of(generator)
    return generators
