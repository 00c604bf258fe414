"""Replaces the frozen tensors of a group by those of its parent.

The file and the checksums in the history cannot change in one step. A marker file exists while they may disagree, and a
controller that starts with the marker computes the checksums again, from whichever complete file it finds.
"""

import hashlib
from dataclasses import replace
from typing import BinaryIO

from metisfl.host.durability import sync
from metisfl.host.files import write_text
from metisfl.wire.tensor_files import mapped
from metisfl_controller.state.models import write_tensors
from metisfl_controller.state.store import Store

_MARKER = "replacing-frozen"


def replace_frozen(store: Store, file: BinaryIO) -> None:
    """Replace the frozen tensors by those in a safetensors file. Raises ValueError unless it has exactly the model's
    frozen tensors, and OSError."""
    frozen = store.snapshot().unsent.frozen
    if frozen is None:
        raise ValueError("the model has no frozen tensors")

    arrays = mapped(file)
    expected = {tensor.name: (tensor.dtype, tensor.shape) for tensor in frozen.layout.tensors}
    given = {name: (array.dtype.name, array.shape) for name, array in arrays.items()}
    if differing := expected.items() ^ given.items():
        first_name, _ = min(differing)
        raise ValueError(f"tensor '{first_name}' is missing, unknown, or of another dtype or shape")

    write_text(store.directory / _MARKER, "")
    write_tensors(store.frozen, {name: arrays[name] for name in expected}, {})
    finish_replacement(store)


def finish_replacement(store: Store) -> None:
    """Make the history match the file, if a replacement has begun. Raises OSError."""
    marker = store.directory / _MARKER
    if not marker.exists():
        return
    snapshot = store.snapshot()
    assert snapshot.layout is not None
    assert snapshot.unsent.frozen is not None
    with store.frozen.open("rb") as file:
        frozen = replace(snapshot.unsent.frozen, sha256=hashlib.file_digest(file, "sha256").hexdigest())
    store.record_unsent(snapshot.layout, replace(snapshot.unsent, frozen=frozen))
    marker.unlink()
    sync(store.directory)
