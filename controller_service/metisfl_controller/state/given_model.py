"""Reads safetensors files as the initial model, with the layout of the learners' model.

Tensors are read, checked and converted in pieces, so that no copy of the model is in memory besides the result.
"""

import hashlib
import os
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.host.durability import make_directory
from metisfl.host.files import remove_left_overs, replacing
from metisfl.text import shortened
from metisfl.wire.encrypted import require_clear
from metisfl.wire.input_names import InputNames
from metisfl.wire.layout import SIXTEEN_BITS, Buffer, Layout, TensorSpec, is_float, numpy_dtype
from metisfl.wire.limits import MAX_TENSOR_NAME
from metisfl.wire.model_files import input_names_in
from metisfl.wire.tensor_files import PIECE_BYTES, TensorLocation, header, read_header, widest_first
from metisfl.wire.unsent import FrozenTensors, UnsentTensors
from metisfl.wire.wrapped_names import counterparts
from metisfl_controller.state.models import Allocate

MAX_PROBLEMS = 3
"""How many problems of each kind a message lists."""

_RENAMED = (
    "The tensors seem to have been renamed, as libraries such as Transformers do between releases. Give the learners "
    "the release that wrote the file, or write the file again with theirs"
)


class GivenModel(NamedTuple):
    model: Buffer
    unsent: UnsentTensors
    skipped: str
    """Says which of the file's tensors the learners' model does not have; empty if there are none."""
    input_names: InputNames


@dataclass(frozen=True)
class _StoredTensor:
    """A tensor in one of the model's files."""

    file: BinaryIO
    location: TensorLocation

    def pieces(self) -> Iterator[NDArray[Any]]:
        """Yield the tensor's values as flat arrays. Raises ValueError if one is not finite."""
        tensor = self.location.tensor
        stop = self.location.start + self.location.nbytes
        for start in range(self.location.start, stop, PIECE_BYTES):
            self.file.seek(start)
            piece = np.frombuffer(self.file.read(min(PIECE_BYTES, stop - start)), numpy_dtype(tensor.dtype))
            if is_float(piece.dtype) and not np.isfinite(piece).all():
                raise ValueError(f"tensor '{tensor.name}' has values that are nan or infinity")
            yield piece

    def copy_to(self, target: NDArray[Any]) -> None:
        """Fill a contiguous array of the same shape, whose dtype may be wider. Raises as `pieces`."""
        remaining = target.reshape(-1)
        for piece in self.pieces():
            remaining[: piece.size] = piece
            remaining = remaining[piece.size :]


def read_given_model(
    files: Sequence[BinaryIO],
    layout: Layout,
    unsent: UnsentTensors,
    ties: Mapping[str, str],
    allocate: Allocate,
    frozen: Path,
) -> GivenModel:
    """Read the initial model from its safetensors files, and check that it matches the learners' model.

    The tensors of `layout` are returned as a flat buffer. Frozen tensors are written to the path `frozen`, and the
    returned `unsent` has their checksum. `ties` maps the additional names of tied tensors to their first names; the
    files may contain either. A 16-bit tensor is converted if the learners have it with more bits.

    Raises ValueError, which names the tensors that do not match, and OSError.
    """
    expected = unsent.whole(layout)
    try:
        in_files = _tensors_in(files)
        metadata = read_header(files[0]).metadata or {}
        input_names = input_names_in(metadata)
    except (ValueError, TypeError) as error:
        raise ValueError(f"this is no safetensors file that models can come from: {error}") from error
    require_clear(metadata, "the file")

    learner_names = _learner_names(in_files, {*expected, *ties})
    stored = {learner_name: in_files[name] for name, learner_name in learner_names.items()}
    # Make each tied tensor available under all its names, whichever of them the files have.
    for name, first_name in ties.items():
        if name in stored:
            stored.setdefault(first_name, stored[name])
    for name, first_name in ties.items():
        if first_name in stored:
            stored.setdefault(name, stored[first_name])

    missing = [f"tensor '{name}' is missing" for name in expected if name not in stored]
    surplus = [
        f"tensor {name[:MAX_TENSOR_NAME]!r} is not part of the learners' model"
        for name in in_files
        if name not in learner_names
    ]
    mismatches = _differences(stored, expected)
    if missing or mismatches:
        found = "; ".join(_join_problems(problems) for problems in (missing, surplus, mismatches) if problems)
        raise ValueError(f"{found}. {_RENAMED}" if len(missing) == len(surplus) > MAX_PROBLEMS else found)

    model = allocate(layout.nbytes)
    for name, view in layout.views(model).items():
        stored[name].copy_to(view)
    if unsent.frozen is not None:
        unsent = replace(unsent, frozen=_write_frozen(frozen, unsent.frozen.layout, stored))
    return GivenModel(model, unsent, _join_problems(surplus), input_names)


def read_travelling(file: BinaryIO, layout: Layout, unsent: UnsentTensors, allocate: Allocate) -> Buffer:
    """Read the tensors that are sent in every round from a parent's model file, as a flat buffer.

    Raises the errors of `read_given_model`. Surplus tensors are a ValueError too, because the parent's model must be
    the same as the group's.
    """
    ties = unsent.tied_to(tensor.name for tensor in layout.tensors)
    # There are no frozen tensors, so nothing is written to the path.
    given = read_given_model([file], layout, UnsentTensors(ties=ties), ties, allocate, frozen=Path())
    if given.skipped:
        raise ValueError(given.skipped)
    return given.model


def _tensors_in(files: Sequence[BinaryIO]) -> dict[str, _StoredTensor]:
    """Return the tensors of all files by name. Raises ValueError if a file is invalid or incomplete."""
    tensors = {}
    for file in files:
        size = file.seek(0, os.SEEK_END)
        for name, location in read_header(file).locations.items():
            if location.start + location.nbytes > size:
                raise ValueError(f"the file ends within tensor {name[:MAX_TENSOR_NAME]!r}")
            tensors[name] = _StoredTensor(file, location)
    return tensors


def _learner_names(given: Collection[str], wanted: set[str]) -> dict[str, str]:
    """Map the given names to those that the learners have for the same tensors, and leave out the others.

    Names may differ by PyTorch's wrappers. They may also differ by one prefix, because Transformers saves the layers
    of a model with a head under a name such as "bert.", and those of a model without a head under none.
    """
    names = {name: name for name in given if name in wanted} | counterparts(given, wanted)
    surplus = {name for name in given if name not in names}
    missing = wanted.difference(names.values())
    if prefix := _prefix_between(surplus, missing):
        names |= {name: name.removeprefix(prefix) for name in surplus if name.removeprefix(prefix) in missing}
    elif prefix := _prefix_between(missing, surplus):
        names |= {name: prefix + name for name in surplus if prefix + name in missing}
    return names


def _prefix_between(longer: set[str], shorter: set[str]) -> str:
    """Return the prefix that turns the most names in `shorter` into names in `longer`.

    It is empty if there is none, or if another fits equally well, as "student." and "teacher." would.
    """
    counts: Counter[str] = Counter()
    for name in longer:
        starts = (position + 1 for position, character in enumerate(name[:MAX_TENSOR_NAME]) if character == ".")
        counts.update(name[:start] for start in starts if name[start:] in shorter)
    best = [prefix for prefix, count in counts.items() if count == max(counts.values())]
    return best[0] if len(best) == 1 else ""


def _differences(stored: Mapping[str, _StoredTensor], expected: Mapping[str, TensorSpec]) -> list[str]:
    """One line for each stored tensor that has another shape than expected, or a dtype that is not converted."""
    problems = []
    for name, tensor in expected.items():
        if name not in stored:
            continue
        given = stored[name].location.tensor
        is_widened = given.dtype in SIXTEEN_BITS and tensor.dtype in ("float32", "float64")
        if given.shape != tensor.shape or not (given.dtype == tensor.dtype or is_widened):
            problems.append(f"tensor '{name}' is {given}, and the learners' is {tensor.dtype}{list(tensor.shape)}")
    return problems


def _write_frozen(path: Path, layout: Layout, stored: Mapping[str, _StoredTensor]) -> FrozenTensors:
    """Write the file of the frozen tensors, with the bytes that a learner with the same values would write."""
    tensors = widest_first(layout.tensors)
    values = (
        piece.astype(numpy_dtype(tensor.dtype), copy=False).view(np.uint8).data
        for tensor in tensors
        for piece in stored[tensor.name].pieces()
    )
    digest = hashlib.sha256()
    make_directory(path.parent)
    remove_left_overs(path)
    with replacing(path) as file:
        for content in chain([memoryview(header(tensors, {}))], values):
            digest.update(content)
            file.write(content)
        return FrozenTensors(layout, digest.hexdigest(), file.tell())


def _join_problems(problems: Sequence[str]) -> str:
    return "; ".join(shortened(problems, MAX_PROBLEMS))
