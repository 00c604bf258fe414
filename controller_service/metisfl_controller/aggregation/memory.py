"""Plans how models use the memory budget, and when they are stored in mapped files.

In addition to its upload slots, a controller needs at most the following while it finishes a round:

    state of the rule       sums with 8 bytes per element; moments of a server optimiser; the inner products of
                            K updates, about 8 · K² bytes
    the next model          1 model
    the served model        1 model, which is also the base of the learners' updates
    its encoded form        1 model: its chunk messages in Float32; with a narrower codec, its encoded form and those;
                            2 if tasks can outlive the version that they started from; 4 or 6 with codec Int4

If this and one slot fit the budget, everything is in memory, with as many slots as fit. Further uploads wait, or are
written to files. Otherwise, everything of the size of a model is a file in the state directory, and is processed in
tiles.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from metisfl.wire.layout import Buffer, Layout, aligned_zeros
from metisfl.wire.limits import CHUNK_BYTES
from metisfl_controller.aggregation.mapped import mapped_zeros

DEFAULT_SHARE = 0.6
"""Of the available memory. The rest is for the process itself, messages, and the disk cache."""

SLOTS = 4
"""Number of slots for large models. This is enough to fold some while others arrive."""

SMALL_BYTES = 128 << 20
"""Total size of the slots for small models, of which there can be more than SLOTS. With four slots, a thousand learners
would wait for each other's round trips."""

MAX_SLOTS = 4096

TINY_BYTES = 256 << 10
"""Up to this size, messages cost more time than bytes. A task without a grant takes three times the messages, so such
uploads get grants from half of the free budget, however few slots there are."""

STREAM_BYTES = 3 * CHUNK_BYTES
"""What gRPC holds of a transfer: twice its size, and at most this. It is counted for spare slots and for grants in
advance, because there can be thousands of them."""

HISTORY_BYTES = 64 << 20
"""Disk space that is kept free for the history."""


def sums_bytes(layout: Layout) -> int:
    """Memory for the sums of rules that use the mean: a float64 for each element."""
    return 8 * layout.parameters


def default_budget(available: int) -> int:
    """The budget if the Federation sets none. `available`: bytes of memory."""
    return int(available * DEFAULT_SHARE)


@dataclass(frozen=True)
class MemoryPlan:
    """`slots` uploads of `slot_bytes` are received at the same time, which keeps the controller busy on a fast network.
    `on_disk`: they and all models are in mapped files."""

    slot_bytes: int
    slots: int
    on_disk: bool
    spare_slots: int = 0
    """Further slots that fit the budget. They are only allocated if the usual ones do not keep the controller busy."""
    commit_bytes: int = 0
    """Disk space that is kept free for the next version, the rule's state, and the updates that a round stores."""
    advance_grants: int = 0
    """Number of uploads that may be sent before they have a slot."""

    @classmethod
    def of(
        cls,
        budget: int,
        layout: Layout,
        upload_bytes: int,
        kept_bytes: int,
        max_slots: int = MAX_SLOTS,
        travelling: int = 1,
        stored_updates: int = 0,
    ) -> MemoryPlan:
        """The plan for models with this layout and a budget in bytes.

        `upload_bytes`: size of an encoded upload. `kept_bytes`: memory that the rule needs. `max_slots`: upper limit,
        even if more would fit. `travelling`: number of versions that are kept in encoded form. `stored_updates`: number
        of whole models that a round's updates add to the disk.
        """
        rest = budget - (kept_bytes + (2 + travelling) * layout.nbytes)
        wanted = min(max_slots, max(SLOTS, SMALL_BYTES // max(1, upload_bytes)))
        commit_bytes = kept_bytes + (2 + stored_updates) * layout.nbytes + HISTORY_BYTES
        if rest < upload_bytes:
            return cls(upload_bytes, min(SLOTS, wanted), True, 0, commit_bytes)
        slots = min(wanted, rest // max(1, upload_bytes))
        rest -= slots * upload_bytes
        stream = min(2 * max(1, upload_bytes, layout.nbytes), STREAM_BYTES)
        grants = min(slots, rest // stream)
        if max(upload_bytes, layout.nbytes) <= TINY_BYTES and max_slots == MAX_SLOTS:
            grants = max(grants, rest // 2 // stream)
        spare = min(max_slots - slots, (rest - grants * stream) // (upload_bytes + stream))
        return cls(upload_bytes, slots, False, spare, commit_bytes, grants)


@dataclass(frozen=True)
class ModelMemory:
    """Memory for models within `budget` bytes. Models that do not fit are in files in `directory`.

    `kept_bytes`: memory that the aggregation rule needs for a layout. `max_slots`: maximum number of uploads in memory.
    `travelling`: number of versions that are kept in encoded form. `stored`: the layout of a model's versions as the
    controller has them, which differs if they are encrypted. `stored_updates`: see `MemoryPlan.of`.
    """

    budget: int
    directory: Path
    kept_bytes: Callable[[Layout], int] = sums_bytes
    max_slots: int = MAX_SLOTS
    travelling: int = 1
    stored: Callable[[Layout], Layout] = lambda layout: layout
    stored_updates: int = 0

    def plan(self, layout: Layout, upload_bytes: int | None = None) -> MemoryPlan:
        """By default, encoded uploads have the size of the model."""
        stored, kept = self.stored(layout), self.kept_bytes(layout)
        nbytes = stored.nbytes if upload_bytes is None else upload_bytes
        return MemoryPlan.of(self.budget, stored, nbytes, kept, self.max_slots, self.travelling, self.stored_updates)

    def allocator(self, layout: Layout) -> Callable[[int], Buffer]:
        """A function that allocates zeroed, aligned buffers for models with this layout and their sums. It raises
        OSError if there is not enough disk space."""
        if not self.plan(layout).on_disk:
            return aligned_zeros
        return lambda nbytes: mapped_zeros(self.directory, nbytes)
