"""The values that a rule and its learners exchange: arrays, numbers and texts, by name."""

import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import numpy as np

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.layout import numpy_dtype
from metisfl.wire.limits import MAX_DIMENSIONS, MAX_TENSOR_NAME, MAX_VALUES, MAX_VALUES_BYTES
from metisfl.wire.tensor_files import DTYPES

type Values = Mapping[str, Any]
"""Names to arrays, numbers and texts. Lists of numbers and tensors on the CPU arrive as NumPy arrays."""

_UNSIGNED = ("uint16", "uint32", "uint64")


def encode_values(values: object) -> list[pb.Value]:
    """Return the messages for a user's values. Raises ValueError, whose text names a value but never quotes it."""
    if not isinstance(values, Mapping):
        raise ValueError(f"the values are of type {type(values).__name__}; they must be a dictionary")
    messages = [_message(name, value) for name, value in values.items()]
    check_values(messages)
    return messages


def decode_values(messages: Iterable[pb.Value]) -> dict[str, Any]:
    """Return the values of messages that `check_values` has accepted. Their arrays are read-only."""
    return {message.name: _value(message) for message in messages}


def check_values(messages: Sequence[pb.Value]) -> None:
    """Raise ValueError unless the messages are within the limits, and can be decoded."""
    if len(messages) > MAX_VALUES:
        raise ValueError(
            f"there are {len(messages):,} values, and at most {MAX_VALUES:,} are allowed; join them in arrays"
        )
    if (nbytes := values_bytes(messages)) > MAX_VALUES_BYTES:
        raise ValueError(f"the values take {nbytes:,} bytes, and at most {MAX_VALUES_BYTES:,} are allowed")
    names = set()
    for message in messages:
        name = message.name
        if not 0 < len(name) <= MAX_TENSOR_NAME or name in names:
            raise ValueError(f"each value needs a name of its own, with at most {MAX_TENSOR_NAME} characters")
        names.add(name)
        if message.WhichOneof("content") is None:
            raise ValueError(f"the value {name!r} has no content")
        if message.HasField("array") and not _is_complete(message.array):
            raise ValueError(f"the value {name!r} is not a valid array")


def values_bytes(messages: Iterable[pb.Value]) -> int:
    return sum(message.ByteSize() for message in messages)


def _message(name: object, value: Any) -> pb.Value:
    """Return the message for one value. Raises ValueError."""
    if not isinstance(name, str):
        raise ValueError(f"a value has a name of type {type(name).__name__}; names must be strings")
    if isinstance(value, np.generic):
        value = value.item()
    try:
        match value:
            case bool():
                return pb.Value(name=name, flag=value)
            case int():
                return pb.Value(name=name, integer=value)
            case float():
                return pb.Value(name=name, number=value)
            case str():
                return pb.Value(name=name, text=value)
        array = np.asarray(value)
        data = array.astype(_dtype(array.dtype.name), copy=False).tobytes()
    except Exception as error:
        raise ValueError(
            f"the value {name!r} is of type {type(value).__name__}, and cannot be sent; use a text, a number of up to "
            "64 bits, or a NumPy array of real numbers"
        ) from error
    return pb.Value(name=name, array=pb.ValueArray(dtype=array.dtype.name, shape=array.shape, data=data))


def _value(message: pb.Value) -> Any:
    if not message.HasField("array"):
        return getattr(message, str(message.WhichOneof("content")))
    array = message.array
    return np.frombuffer(array.data, _dtype(array.dtype)).reshape(tuple(array.shape))


def _dtype(name: str) -> np.dtype[Any]:
    """Return the dtype with this name. Raises ValueError unless values may have it."""
    if name not in DTYPES and name not in _UNSIGNED:
        raise ValueError(f"{name} is not a dtype of real numbers")
    return numpy_dtype(name) if name in DTYPES else np.dtype(name)


def _is_complete(array: pb.ValueArray) -> bool:
    """Return whether the data of an array fit its dtype and its shape."""
    try:
        itemsize = _dtype(array.dtype).itemsize
    except ValueError:
        return False
    # NumPy also limits the other dimensions of an empty array.
    if len(array.shape) > MAX_DIMENSIONS or math.prod(filter(None, array.shape)) > MAX_VALUES_BYTES:
        return False
    return len(array.data) == math.prod(array.shape) * itemsize
