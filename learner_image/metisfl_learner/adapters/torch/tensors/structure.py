"""Describes a module once, so that the steps of a task do not each walk its hundreds of layers and tensors.

Users' code may add, replace, move or freeze any part of a module, even in a forward pass. `Structure.refresh` notices
that from a fingerprint, which takes far less time than a walk, because its loops run inside the interpreter's built-in
functions.

Refresh a structure whenever users' code may have run. A function that takes one expects it to be up to date, and
refreshes it after it has called the module's own code.
"""

from collections.abc import Iterator, Sequence
from itertools import chain
from operator import attrgetter, eq, itemgetter
from typing import Any, Self

import torch
from torch import Tensor, nn

from metisfl_learner.adapters.torch.generators import accelerators_of
from metisfl_learner.adapters.torch.tensors.plain_state import STATE_HOOKS, STATE_METHODS, plain_state
from metisfl_learner.learner import Array

_WALKS = ("modules", "named_modules", "children", "named_children", "parameters", "named_parameters")
_METHODS = frozenset({*STATE_METHODS, *_WALKS, "train", "__setattr__"})
"""The methods whose replacement changes how a module is read, written or switched."""

_PLAIN_PACKAGES = ("torch.", "transformers.")
"""The packages whose methods `train` change no weights."""

_members_in = itemgetter("_modules", "_parameters", "_buffers")
_settings_in = itemgetter("_non_persistent_buffers_set", *STATE_HOOKS)


class Structure:
    """The layers and tensors of a module. They are those of the last `refresh`, and must not be changed."""

    # Without a `__dict__`, a snapshot of the learner can leave this object as it is.
    __slots__ = (
        "_fingerprint",
        "_tensors",
        "accelerators",
        "has_plain_modes",
        "layers",
        "layers_with_own_train",
        "module",
        "parameters",
        "state",
        "trainable",
        "views",
    )

    def __init__(self, module: nn.Module) -> None:
        self.describe(module)

    def __getstate__(self) -> tuple[None, dict[str, Any]]:
        """Return the slots of a copy, which describes its module at its first `refresh`.

        A DataLoader may pickle a learner for its workers. That moves the tensors, after which `views` must not be read.
        """
        return None, {"module": self.module, "_fingerprint": None}

    def refresh(self) -> Self:
        """Describe the module again if it has changed, and return this object."""
        if self._fingerprint is None or not all(map(eq, self._fingerprint, self._take_fingerprint(), strict=False)):
            self.describe(self.module)
        return self

    def describe(self, module: nn.Module) -> None:
        """Describe this module, which may be another one than before."""
        self.module = module
        self.layers: Sequence[nn.Module] = list(module.modules())
        self.parameters: Sequence[nn.Parameter] = list(module.parameters())
        self.trainable = [parameter for parameter in self.parameters if parameter.requires_grad]
        self.accelerators: Sequence[torch.device] = accelerators_of(self.parameters)
        self.state = plain_state(module)
        """The tensors of `state_dict()`, or None if they must be read and written through the module's own methods."""
        self.views: dict[str, Array] = {}
        """Arrays in the memory of the tensors of `state`, which are added when they are first needed."""

        self.layers_with_own_train = [layer for layer in self.layers if _has_own_train(layer)]
        has_plain_walks = not _replaces(self.layers, _WALKS)
        self.has_plain_modes = has_plain_walks and not _replaces(self.layers, ("train", "__setattr__"))
        """Whether `train(mode)` would only set each layer's attribute `training`."""

        # The references keep the ids in the fingerprint from being given to other objects.
        self._tensors = [*self.parameters, *module.buffers()]
        # A module's own walk may depend on anything, and a wrapper may take its members from the module that it wraps.
        can_be_compared = has_plain_walks and all(map(_has_own_members, self.layers))
        self._fingerprint = list(self._take_fingerprint()) if can_be_compared else None

    def _take_fingerprint(self) -> Iterator[list[Any]]:
        """Yield lists that together show any change of the description. Later lists rely on the earlier ones being
        unchanged."""
        classes = list(map(type, self.layers))
        yield classes
        yield list(map(attrgetter(*_METHODS), dict.fromkeys(classes)))

        attributes = list(map(vars, self.layers))
        yield list(map(_METHODS.isdisjoint, attributes))
        yield list(map(len, chain.from_iterable(map(_settings_in, attributes))))
        members = list(chain.from_iterable(map(_members_in, attributes)))
        yield list(map(len, members))
        yield [(name, id(member)) for by_name in filter(None, members) for name, member in by_name.items()]

        yield list(map(type, self._tensors))
        yield list(map(attrgetter("requires_grad"), self.parameters))
        if self.state is None:
            yield list(map(attrgetter("device"), self.parameters))
        else:
            # Assigning to a tensor's `data` replaces its memory, as `Module.half()` and `Module.to()` do.
            tensors = self.state.values()
            yield list(map(attrgetter("dtype", "shape"), tensors))
            yield list(map(Tensor.stride, tensors))
            yield list(map(Tensor.data_ptr, tensors))


def _has_own_train(layer: nn.Module) -> bool:
    train = type(layer).train
    return train is not nn.Module.train and not getattr(train, "__module__", "").startswith(_PLAIN_PACKAGES)


def _replaces(layers: Sequence[nn.Module], methods: Sequence[str]) -> bool:
    """Return whether a layer or its class replaces one of these methods of nn.Module."""
    methods_of = attrgetter(*methods)
    if any(methods_of(kind) != methods_of(nn.Module) for kind in set(map(type, layers))):
        return True
    return not all(vars(layer).keys().isdisjoint(methods) for layer in layers)


def _has_own_members(layer: nn.Module) -> bool:
    try:
        _members_in(vars(layer))
        _settings_in(vars(layer))
    except KeyError:
        return False
    return True
