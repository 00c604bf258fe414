"""Stores the attributes of a Flower strategy, so that a server that is started again goes on where it was."""

import hashlib
import io
import pickle
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import numpy as np
from flwr.app import Array
from flwr.common import Parameters, ndarrays_to_parameters, parameters_to_ndarrays

from metisfl_learner.adapters.flower.server_probe import ProbedServer
from metisfl_learner.learner import Weights


class KeptStrategy:
    """Stores the attributes that have changed since the server's start. A new start provides the others, such as test
    data, and those that cannot be pickled, such as open files."""

    def __init__(self, probed: ProbedServer) -> None:
        self.probed = probed
        self._initial_digests = dict(self._digests())

    def dump(self) -> bytes:
        """Return the changed attributes, and the config that the strategy gets in each round."""
        attributes = vars(self.probed.strategy)
        changed = [name for name, digest in self._digests() if digest != self._initial_digests.get(name)]
        return self._pickled(({name: attributes[name] for name in changed}, dict(self.probed.train_config)))

    def load(self, dumped: bytes) -> None:
        unpickler = pickle.Unpickler(io.BytesIO(dumped))
        unpickler.persistent_load = lambda _: self.probed.strategy  # type: ignore[method-assign]
        attributes, config = unpickler.load()
        vars(self.probed.strategy).update(attributes)
        self.probed.train_config.update(config)

    def start_from(self, model: Weights) -> None:
        """Replace the strategy's copies of the server's initial model, which has new random values at each start."""
        changes = [(old, model[name]) for name, old in self.probed.weights.items() if (old != model[name]).any()]

        def replaced(array: Any) -> Any:
            new = next((new for old, new in changes if np.array_equal(old, array)), array)
            if new is not array and not array.any():  # These zeros may as well be a momentum.
                raise ValueError("the strategy may keep the app's initial model; set the new one in the app as well")
            return new

        def visit(value: Any) -> None:
            if isinstance(value, Parameters):
                value.tensors = ndarrays_to_parameters(list(map(replaced, parameters_to_ndarrays(value)))).tensors
            elif isinstance(value, Array):
                value.data = Array(replaced(value.numpy())).data
            elif isinstance(value, np.ndarray) and value.flags.writeable:
                value[...] = replaced(value)
            elif hasattr(type(value), "new_tensor"):  # It is a tensor of PyTorch.
                value.data.copy_(value.new_tensor(replaced(value.numpy(force=True))))

        if changes:
            self._pickled([getattr(self.probed.strategy, name) for name in self._initial_digests], visit)

    def _digests(self) -> Iterator[tuple[str, bytes]]:
        for name, value in vars(self.probed.strategy).items():
            with suppress(Exception):  # Objects refuse to be pickled with any kind of error.
                yield name, hashlib.sha256(self._pickled(value)).digest()

    def _pickled(self, value: object, visit: Callable[[Any], None] = lambda _: None) -> bytes:
        """Pickle a value without the strategy that it may refer to, and call `visit` with each object in it."""
        strategy = self.probed.strategy

        class Pickler(pickle.Pickler):
            def persistent_id(self, member: object) -> str | None:
                visit(member)
                return "strategy" if member is strategy else None

        file = io.BytesIO()
        Pickler(file).dump(value)
        return file.getvalue()
