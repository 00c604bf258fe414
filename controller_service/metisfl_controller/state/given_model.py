"""Reads a safetensors file as the initial model, with the layout of the learners' model."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.text import shortened
from metisfl.wire.encrypted import require_clear
from metisfl.wire.input_names import InputNames
from metisfl.wire.layout import Buffer, Layout, TensorSpec, is_float
from metisfl.wire.limits import MAX_TENSOR_NAME
from metisfl.wire.model_files import input_names_in
from metisfl.wire.tensor_files import mapped, pieces, read_header
from metisfl.wire.unsent import FrozenTensors, UnsentTensors
from metisfl.wire.wrapped_names import counterparts
from metisfl_controller.state.models import Allocate, write_tensors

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


def read_given_model(
    file: BinaryIO, layout: Layout, unsent: UnsentTensors, ties: Mapping[str, str], allocate: Allocate, frozen: Path
) -> GivenModel:
    """Read a safetensors file as the initial model, and check that it matches the learners' model.

    The tensors of `layout` are returned as a flat buffer. Frozen tensors are written to the path `frozen`, and the
    returned `unsent` has their checksum. `ties` maps the additional names of tied tensors to their first names; the
    file may contain either.

    Raises ValueError, which names the tensors that do not match, and OSError.
    """
    expected = unsent.whole(layout)
    try:
        # The file may name a tensor differently from the learners. `arrays` uses their names.
        header = read_header(file)
        learner_names = counterparts(header.locations, {*expected, *ties})
        arrays = {
            learner_names.get(name, name): array
            for name, array in mapped(file, only={*expected, *ties, *learner_names}).items()
        }
        input_names = input_names_in(header.metadata or {})
        surplus = [
            f"tensor {name[:MAX_TENSOR_NAME]!r} is not part of the learners' model"
            for name in header.locations
            if learner_names.get(name, name) not in arrays
        ]
    except (ValueError, TypeError) as error:
        raise ValueError(f"this is no safetensors file that models can come from: {error}") from error
    require_clear(header.metadata or {}, "the file")

    # Make each tied tensor available under all its names, whichever of them the file has.
    for name, first_name in ties.items():
        if name in arrays:
            arrays.setdefault(first_name, arrays[name])
    arrays |= {
        name: arrays[first_name] for name, first_name in ties.items() if first_name in arrays and name not in arrays
    }

    missing = [f"tensor '{name}' is missing" for name in expected if name not in arrays]
    mismatches = _differences(arrays, expected)
    if missing or mismatches:
        found = "; ".join(_join_problems(problems) for problems in (missing, surplus, mismatches) if problems)
        raise ValueError(f"{found}. {_RENAMED}" if len(missing) == len(surplus) > MAX_PROBLEMS else found)

    if unsent.frozen is not None:
        tensors = {tensor.name: arrays[tensor.name] for tensor in unsent.frozen.layout.tensors}
        sha256, nbytes = write_tensors(frozen, tensors, {})
        unsent = replace(unsent, frozen=FrozenTensors(unsent.frozen.layout, sha256, nbytes))
    model = layout.pack({tensor.name: arrays[tensor.name] for tensor in layout.tensors}, allocate(layout.nbytes))
    return GivenModel(model, unsent, _join_problems(surplus), input_names)


def read_travelling(file: BinaryIO, layout: Layout, unsent: UnsentTensors, allocate: Allocate) -> Buffer:
    """Read the tensors that are sent in every round from a parent's model file, as a flat buffer.

    Raises the errors of `read_given_model`. Surplus tensors are a ValueError too, because the parent's model must be
    the same as the group's.
    """
    ties = unsent.tied_to(tensor.name for tensor in layout.tensors)
    # There are no frozen tensors, so nothing is written to the path.
    given = read_given_model(file, layout, UnsentTensors(ties=ties), ties, allocate, frozen=Path())
    if given.skipped:
        raise ValueError(given.skipped)
    return given.model


def _join_problems(problems: Sequence[str]) -> str:
    return "; ".join(shortened(problems, MAX_PROBLEMS))


def _differences(arrays: Mapping[str, NDArray[Any]], expected: Mapping[str, TensorSpec]) -> list[str]:
    """One line for each tensor of the file that has another shape or dtype than expected, or is not finite."""
    problems = []
    for name, tensor in expected.items():
        array = arrays.get(name)
        if array is None:
            continue
        if (array.dtype.name, array.shape) != (tensor.dtype, tensor.shape):
            given_type = f"{array.dtype.name}{list(array.shape)}"
            expected_type = f"{tensor.dtype}{list(tensor.shape)}"
            problems.append(f"tensor '{name}' is {given_type}, and the learners' is {expected_type}")
        elif is_float(array.dtype) and not _is_finite(array):
            problems.append(f"tensor '{name}' has values that are nan or infinity")
    return problems


def _is_finite(tensor: NDArray[Any]) -> bool:
    return all(bool(np.isfinite(piece.view(tensor.dtype)).all()) for piece in pieces(tensor))
