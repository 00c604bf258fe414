"""Files that are not usable safetensors files are refused in one line, without using much memory."""

import io
import json
import tracemalloc

import pytest

from metisfl.wire.layout import TensorSpec
from metisfl.wire.limits import MAX_DIMENSIONS, MAX_TENSORS
from metisfl.wire.tensor_files import header, read_header


def with_header(text):
    return len(text).to_bytes(8, "little") + text


def with_tensor(name="w", **changes):
    return with_header(json.dumps({name: {"dtype": "F32", "shape": [1], "data_offsets": [0, 4]} | changes}).encode())


FILES = {
    "deep": (with_header(b"[" * 100_000), "nested too deeply"),
    "long": ((99_000_000).to_bytes(8, "little") + b"{", "at most 16 MiB"),
    "many values": (with_header(b"[" + b"[]," * 600_000), "more than 1000000 values"),
    "text as size": (with_tensor(shape=["x" * 1000, 10**6]), "invalid shape"),
    "many dimensions": (with_tensor(shape=[2**62] * 10_000), "invalid shape"),
    "negative sizes": (with_tensor(shape=[-1, -1]), "invalid shape"),
    "long name": (with_tensor("w\n" * 10_000, shape=[2]), "does not take the bytes"),
    "empty": (b"", "ends within its header"),
    "index": (b'{\n  "metadata": {"total_size": 8},\n  "weight_map": {', "index of a sharded model"),
    "Git LFS": (b"version https://git-lfs.github.com/spec/v1\n", "git lfs pull"),
    "web page": (b"<!DOCTYPE html>", "/resolve/"),
    "torch.save": (b"PK\x03\x04\0\0\x08\x08", "safetensors.torch.save_file"),
}


@pytest.mark.parametrize(("content", "problem"), FILES.values(), ids=FILES)
def test_an_unusable_file_is_refused_in_one_line(content, problem):
    tracemalloc.start()
    try:
        with pytest.raises(ValueError, match=problem) as raised:
            read_header(io.BytesIO(content))
        assert tracemalloc.get_traced_memory()[1] < 20 << 20
    finally:
        tracemalloc.stop()
    (line,) = str(raised.value).splitlines()
    assert len(line) < 300


def test_the_header_of_the_largest_model_is_within_the_limits():
    tensors = [TensorSpec(f"{number:0512}", "float32", (1,) * MAX_DIMENSIONS) for number in range(MAX_TENSORS)]
    assert len(read_header(io.BytesIO(header(tensors, {}))).locations) == MAX_TENSORS
