"""The values that a rule and its learners exchange."""

import ml_dtypes
import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.values import check_values, decode_values, encode_values


def test_numbers_and_texts_keep_their_types():
    values = {"no": False, "count": -3, "rate": 0.0, "text": "", "größe": "1", "single": np.float32(0.5)}
    decoded = decode_values(encode_values(values))
    assert decoded == values
    assert list(map(type, decoded.values())) == [bool, int, float, str, str, float]


@pytest.mark.parametrize(
    "array",
    [
        np.arange(6).reshape(2, 3).T,
        np.zeros((0, 3), np.uint32),
        np.array(True),
        np.array([1.5, -2], ">f4"),
        np.ones(2, ml_dtypes.bfloat16),
        [1.5, 2],
    ],
)
def test_an_array_keeps_its_shape_and_its_dtype(array):
    decoded = decode_values(encode_values({"a": array}))["a"]
    assert decoded.tolist() == np.asarray(array).tolist()
    assert (decoded.shape, decoded.dtype.name) == (np.shape(array), np.asarray(array).dtype.name)
    assert not decoded.flags.writeable


@pytest.mark.parametrize(
    "value", [None, {"secret": 1}, ["secret"], [[1], [1, 2]], 1j, 2**70, "secret\udc80", b"secret"]
)
def test_other_values_are_refused_without_being_quoted(value):
    with pytest.raises(ValueError, match="the value 'a' is of type") as error:
        encode_values({"a": value})
    assert "secret" not in str(error.value)


@pytest.mark.parametrize(
    "messages",
    [
        [pb.Value(name="a")],
        [pb.Value(number=1)],
        [pb.Value(name="a", number=1)] * 2,
        [pb.Value(name="a", array=pb.ValueArray(dtype="object", shape=[1], data=bytes(8)))],
        [pb.Value(name="a", array=pb.ValueArray(dtype="float32", shape=[3], data=bytes(8)))],
        [pb.Value(name="a", array=pb.ValueArray(dtype="float32", shape=[0, 2**63]))],
        [pb.Value(name="a", text="x" * 2**20)],
    ],
)
def test_invalid_messages_are_refused(messages):
    with pytest.raises(ValueError, match="value"):
        check_values(messages)
