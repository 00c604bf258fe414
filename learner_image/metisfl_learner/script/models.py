"""The kinds of models that a script can train."""

import os
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, Protocol

import numpy as np

from metisfl.wire.frames import array_checksum
from metisfl.wire.layout import TensorSpec
from metisfl_learner.adapters.buffers import buffers
from metisfl_learner.adapters.found_names import found_names
from metisfl_learner.checks.training_checks import has_large_integers
from metisfl_learner.learner import Array, Weights
from metisfl_learner.script.exchange import LoopSettings


class ScriptModel(Protocol):
    """A model that a script trains. The methods raise ValueError and TypeError for what cannot be federated."""

    sent: Sequence[str]
    frozen: Sequence[str]
    personal: Sequence[str]
    not_trainable: Sequence[str]
    ties: Mapping[str, str]
    sharded: bool
    """Whether each rank has only a part of some tensors."""
    has_earlier_layout: bool
    """Whether `LoopSettings.earlier_layout` changes which tensors are sent, frozen or not trainable."""
    has_widened: bool
    """Whether trainable 16-bit parameters were converted to float32."""
    warnings: dict[str, str]
    """The messages of the warnings so far, by reason."""

    def input_names(self, train: Any, test: Any, holders: Iterable[Any], /) -> dict[str, list[str]]:
        """Return the names that must be equal at all sites. The arguments are those of `found_names`."""

    def specs(self, names: Collection[str]) -> list[TensorSpec]: ...

    def arrays(self, names: Collection[str]) -> Iterator[Array]:
        """Yield the whole tensors, one at a time. If the model is sharded, all ranks must iterate together."""

    def load(self, weights: Weights) -> None: ...

    def personal_state(self) -> dict[str, Any]:
        """Return this rank's tensors that are trained and not sent."""

    def load_personal_state(self, state: Mapping[str, Any], /) -> None: ...

    def record_offsets(self, optimizer: Any, /) -> Mapping[str, Any]:
        """Return how far an optimiser's copies of the weights are from the weights. `load` keeps these offsets.

        The result is empty for other objects.
        """

    def restore_offsets(self, optimizer: Any, offsets: Mapping[str, Any], /) -> None:
        """Make `load` keep offsets that `record_offsets` has returned earlier."""

    def trained_outside(self, optimizers: Iterable[Any], /) -> list[Any]:
        """Return the tensors that these optimisers train and the model does not have. Other objects are skipped."""

    def device_generators(self) -> list[Any]:
        """Return the generators of random numbers on the model's devices, except for the CPU."""

    def evaluating(self) -> AbstractContextManager[object]: ...

    def begin_training(self) -> None: ...

    def count_steps(self) -> int:
        """Return the number of optimiser steps in this round so far, or 0 if unknown. Any thread may call this."""

    def watch_checkpoints(self) -> None:
        """From now on, warn if the script saves the model after it has trained it in a round."""

    def end_training(self) -> tuple[int, str]:
        """Return the number of optimiser steps, or 0 if it is not known, and a digest that must be equal in all
        ranks."""

    def process_group(self) -> tuple[int, int] | None:
        """Return the rank of this process and the number of ranks, if the framework knows them."""


def complete(model: Any, evaluate: Callable[[], object] | None) -> None:
    """Let an evaluation create the tensors of a module's lazy layers. Raises what `evaluate` raises."""
    if evaluate is not None and hasattr(model, "named_parameters"):
        from metisfl_learner.adapters.torch.tensors.lazy_layers import initialise_lazy_layers

        initialise_lazy_layers(model, evaluate)


def model_of(
    model: Any, send: Any, not_trainable: Collection[str], settings: LoopSettings, *, keep_bfloat16: bool
) -> ScriptModel:
    """Return the `ScriptModel` for a torch module or a dictionary of arrays. Raises ValueError and TypeError."""
    if isinstance(model, dict):
        return Arrays(model, not_trainable, settings)
    if not hasattr(model, "named_parameters"):
        raise TypeError(
            f"the model is a {type(model).__name__}; it must be a torch module or a dictionary of arrays. Put several "
            "modules into a torch.nn.ModuleDict"
        )
    if not_trainable:
        raise ValueError(
            "not_trainable is for arrays; in a torch module, use register_buffer() or requires_grad_(False)"
        )
    from metisfl_learner.adapters.torch.script_model import ScriptModule

    return ScriptModule(
        model,
        send,
        evaluator=settings.evaluator,
        earlier_layout=settings.earlier_layout,
        widens_16_bits=settings.widens_16_bits,
        keep_bfloat16=keep_bfloat16,
    )


def place_of(model: ScriptModel) -> tuple[int, int]:
    """Return the rank of this process, and the number of ranks."""
    return model.process_group() or (int(os.environ.get("RANK", 0)), int(os.environ.get("WORLD_SIZE", 1)))


class Arrays:
    """A script's model that is a dictionary of NumPy arrays.

    One array under two names counts as tied. Read-only arrays are frozen. So are arrays with integers that a mean could
    change, unless they are in `not_trainable`.
    """

    personal: Sequence[str] = ()
    sharded = False
    has_widened = False  # The script may hold its arrays elsewhere too, so they cannot be replaced.

    def __init__(self, arrays: dict[str, Any], not_trainable: Collection[str], settings: LoopSettings) -> None:
        not_arrays = [name for name, array in arrays.items() if not isinstance(array, np.ndarray)]
        if not_arrays:
            raise TypeError(
                f"'{not_arrays[0]}' is not a NumPy array; with PyTorch, pass the module instead of its state, and put "
                "several modules into a torch.nn.ModuleDict"
            )
        self._arrays = arrays

        declared = [not_trainable] if isinstance(not_trainable, str) else list(not_trainable)
        statistic_ids = {id(arrays[name]) for name in buffers(arrays, declared)}

        def is_statistic(name: str) -> bool:
            return id(arrays[name]) in statistic_ids

        # The earlier layout sends all writable arrays, even those with integers that a mean could change.
        writable = [name for name, array in arrays.items() if array.flags.writeable]
        averageable = [name for name in writable if is_statistic(name) or not has_large_integers(arrays[name])]
        self.sent: Sequence[str] = writable if settings.earlier_layout else averageable
        self.frozen: Sequence[str] = [name for name in arrays if name not in self.sent]
        self.not_trainable: Sequence[str] = [name for name in self.sent if is_statistic(name)]
        self.has_earlier_layout = averageable != writable or bool(self.not_trainable)
        if settings.earlier_layout or settings.all_trainable:
            self.not_trainable = []
        self.ties: Mapping[str, str] = _ties(arrays)
        self.warnings: dict[str, str] = {}
        self._frozen_checksums = self._checksums(self.frozen)

    def input_names(self, train: Any, test: Any, holders: Iterable[Any], /) -> dict[str, list[str]]:
        return found_names(None, train, test, holders)

    def specs(self, names: Collection[str]) -> list[TensorSpec]:
        arrays = zip(names, self.arrays(names), strict=True)
        return [TensorSpec(name, array.dtype.name, array.shape) for name, array in arrays]

    def arrays(self, names: Collection[str]) -> Iterator[Array]:
        return (np.asarray(self._arrays[name]) for name in names)

    def load(self, weights: Weights) -> None:
        """Copy the weights into the script's arrays, and make tied names share one array again."""
        for name, values in weights.items():
            if name not in self.frozen:
                if not _is_writable(self._arrays[name]):
                    # The script has assigned a result of its framework, such as np.asarray() of a JAX array.
                    self._arrays[name] = np.array(self._arrays[name])
                self._arrays[name][...] = values
            elif array_checksum(values) != array_checksum(self._arrays[name]):
                self._load_frozen(name, values)
        for name, first in self.ties.items():
            if self._arrays[name] is not self._arrays[first]:
                self._arrays[name] = self._arrays[first]

    def personal_state(self) -> dict[str, Any]:
        return {}

    def load_personal_state(self, state: Mapping[str, Any]) -> None:
        pass

    def record_offsets(self, _optimizer: Any, /) -> Mapping[str, Any]:
        return {}

    def restore_offsets(self, _optimizer: Any, _offsets: Mapping[str, Any], /) -> None:
        pass

    def trained_outside(self, _optimizers: Iterable[Any], /) -> list[Any]:
        return []

    def device_generators(self) -> list[Any]:
        return []

    def evaluating(self) -> AbstractContextManager[object]:
        return nullcontext()

    def begin_training(self) -> None:
        pass

    def count_steps(self) -> int:
        return 0

    def watch_checkpoints(self) -> None:
        pass

    def end_training(self) -> tuple[int, str]:
        self._require_same_arrays()
        self._require_same_ties()

        # Like the buffers of a module, statistics are those of rank 0.
        statistics = buffers({name: self._arrays[name] for name in self.sent}, self.not_trainable)
        checksums = self._checksums([name for name in self.sent if name not in statistics])
        return 0, str(hash(tuple(checksums.values())))

    def _require_same_arrays(self) -> None:
        """Raise ValueError if the script has added or removed an array, or has changed a frozen one."""
        if added_or_removed := self._arrays.keys() ^ {*self.sent, *self.frozen}:
            raise ValueError(
                f"array '{min(added_or_removed)}' was added or removed in the loop; build the model before the loop"
            )
        for name, checksum in self._checksums(self.frozen).items():
            if checksum != self._frozen_checksums[name]:
                raise ValueError(
                    f"the script has changed array '{name}', which is frozen and not sent, because it was read-only or "
                    "had integers of 2^40 or more; pass a copy from np.array(), and name such integers in not_trainable"
                )

    def _require_same_ties(self) -> None:
        """Raise ValueError if two names that shared an array when the loop began now have different values."""
        for name, first in self.ties.items():
            if self._arrays[name] is self._arrays[first]:
                continue
            if array_checksum(self._arrays[name]) != array_checksum(self._arrays[first]):
                raise ValueError(
                    f"'{name}' and '{first}' were one array when the loop began, so only one is sent, but now they "
                    "differ; give each name an array of its own"
                )

    def process_group(self) -> None:
        return None

    def _checksums(self, names: Collection[str]) -> dict[str, int]:
        return {name: array_checksum(self._arrays[name]) for name in names}

    def _load_frozen(self, name: str, values: Array) -> None:
        """Overwrite a frozen array, which may be read-only, and update the checksums of all its names."""
        array = self._arrays[name]
        writeable = array.flags.writeable
        try:
            array.flags.writeable = True
        except ValueError:
            raise ValueError(
                f"frozen array '{name}' differs from the federation's, and its memory cannot be written; load the same "
                "values at every site, or pass a read-only copy"
            ) from None
        array[...] = values
        array.flags.writeable = writeable
        tied = [second for second, first in self.ties.items() if first == name]
        self._frozen_checksums |= self._checksums([name, *tied])


def _ties(arrays: dict[str, Any]) -> dict[str, str]:
    """Map each further name of an array to its first name."""
    first_name_by_id = {id(array): name for name, array in reversed(arrays.items())}
    return {name: first_name_by_id[id(array)] for name, array in arrays.items() if first_name_by_id[id(array)] != name}


def _is_writable(array: Any) -> bool:
    return isinstance(array, np.ndarray) and array.flags.writeable
