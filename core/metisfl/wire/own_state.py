"""The state that a user's rule or learner keeps between rounds: a dictionary of numbers and arrays."""

import io
import json
from collections.abc import Mapping
from typing import Any

import numpy as np


def check_state(state: object, name: str) -> None:
    """Raise ValueError unless a state can be stored. `name` is what the user's code calls it, such as "self.state"."""
    if not isinstance(state, Mapping):
        raise ValueError(f"set {name} to {type(state).__name__}; it must be a dictionary")
    for key, value in state.items():
        is_array = isinstance(value, np.ndarray | np.generic | int | float) and np.asarray(value).dtype.kind in "biufc"
        if not (isinstance(key, str) and is_array):
            raise ValueError(
                f"set {name}[{key!r}] to {type(value).__name__}; keys must be strings, and values must be numbers "
                "or NumPy arrays of numbers"
            )


def encode_state(state: Mapping[str, Any]) -> bytes:
    """Return a state that `check_state` accepts as bytes: a line with the keys, and an .npy file for each value.

    An empty state has no bytes.
    """
    if not state:
        return b""
    file = io.BytesIO()
    file.write(json.dumps(list(state)).encode() + b"\n")
    for value in state.values():
        np.save(file, value, allow_pickle=False)
    return file.getvalue()


def decode_into(state: dict[str, Any], content: bytes) -> None:
    """Replace the entries of `state` by those that `encode_state` has encoded. Numbers become arrays with shape ()."""
    state.clear()
    if content:
        file = io.BytesIO(content)
        for key in json.loads(file.readline()):
            state[key] = np.load(file, allow_pickle=False)
