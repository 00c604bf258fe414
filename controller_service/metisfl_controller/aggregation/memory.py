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

A *large* model has at least LARGE_MODEL_BYTES. Its chunk messages are created while they are sent, and a round with no
more participants than slots needs no sums. If the rule is also a plain mean, the next model takes the memory of the
served one, and sums that do not fit are the only thing in a file. Two learners then need memory for three models.

gRPC holds a few MiB for each transfer of a large model. The number of transfers is limited so that these buffers fit
into the rest of the budget, and into the memory that the budget and the process itself leave (`streams_that_fit`).
"""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from metisfl.spec.controller import PROCESS_BYTES, TRANSFER_PROCESS_BYTES
from metisfl.wire.layout import Buffer, Layout, aligned_zeros
from metisfl.wire.limits import CHUNK_BYTES
from metisfl_controller.aggregation.mapped import mapped_zeros
from metisfl_controller.aggregation.spare_memory import SpareMemory

DEFAULT_SHARE = 0.6
"""The default budget's share of the available memory. The rest is for the process, transfers and the disk cache."""

ON_DISK_BYTES = 512 << 20
"""The least memory that a controller needs if its models are in files, because the page cache counts as well."""

LARGE_MODEL_BYTES = 64 << 20
"""From this size on, copies of a model matter more than the work that they save."""

SMALLEST_BUDGET = 16 << 20
"""A tight memory limit never lowers the budget below this, so that small models stay in memory."""

FEWEST_STREAMS = 16
"""This number of uploads and of downloads is allowed even if the budget leaves no memory for their buffers."""

MOST_STREAMS = 1 << 16

SLOTS = 4
"""Number of slots for large models. This is enough to fold some while others arrive."""

SLOTS_PER_PROCESS = 2
"""Number of slots for each transfer process, so that it can receive one upload while another is folded."""

SMALL_BYTES = 128 << 20
"""Total size of the slots for small models, of which there can be more than SLOTS. With four slots, a thousand learners
would wait for each other's round trips."""

MAX_SLOTS = 4096

TINY_BYTES = 256 << 10
"""Uploads up to this size get upload grants from half of the free budget, however few slots there are.

At this size, the number of messages matters more than their bytes, and a task without a grant needs three times as many
messages.
"""

STREAM_BYTES = 3 * CHUNK_BYTES
"""The most memory that gRPC's buffers take for one transfer. A small transfer takes twice its own size.

The plan reserves it for each spare slot and each advance grant, because there can be thousands of them.
"""

HISTORY_BYTES = 64 << 20
"""Disk space that is kept free for the history."""


def is_large(layout: Layout) -> bool:
    return layout.nbytes >= LARGE_MODEL_BYTES


def sums_bytes(layout: Layout) -> int:
    """Memory for the sums of rules that use the mean: a float64 for each element."""
    return 8 * layout.parameters


def default_budget(available: int) -> int:
    """Return the memory budget for a Federation that sets none, given the `available` bytes of memory."""
    return min(int(available * DEFAULT_SHARE), largest_budget(available))


def largest_budget(available: int) -> int:
    """Return the budget that leaves enough of `available` bytes for the process and the fewest transfers."""
    for_transfers = 2 * FEWEST_STREAMS * STREAM_BYTES
    return max(SMALLEST_BUDGET, available - PROCESS_BYTES - for_transfers)


def streams_that_fit(available: int, budget: int) -> int:
    """The number of downloads, and of uploads to files, that may use gRPC's buffers at once. The sizes are in bytes.

    Half of the memory that is left goes to these buffers. The kernel needs the other half for the same connections.
    """
    for_buffers = (available - budget - PROCESS_BYTES) // 2
    for_each_direction = for_buffers // 2
    return max(FEWEST_STREAMS, for_each_direction // STREAM_BYTES)


@dataclass(frozen=True)
class MemoryPlan:
    """Says how the memory budget is divided among uploads, downloads and models.

    A slot is a buffer of `slot_bytes` that receives one upload. There are `slots` of them, enough to keep the
    controller busy on a fast network. With `on_disk`, the slots and all models are in mapped files.
    """

    slot_bytes: int
    slots: int
    on_disk: bool
    spare_slots: int = 0
    """Further slots that fit the budget. They are only allocated if the usual ones do not keep the controller busy."""
    commit_bytes: int = 0
    """Disk space that is kept free for the next version, the rule's state, and the updates that a round stores."""
    advance_grants: int = 0
    """Number of uploads that may be sent before they have a slot."""
    streams: int = MOST_STREAMS
    """Number of uploads that may arrive at once, beyond one for each slot."""
    downloads: int = 0
    """Number of downloads whose buffers the budget covers."""
    sums_on_disk: bool = False
    """Whether the sums are in a mapped file, although the slots and the models are in memory."""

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
        processes: int = 0,
        models: int = 2,
    ) -> MemoryPlan:
        """Divide a memory budget in bytes among the models and the uploads of a federation with this layout.

        `upload_bytes`: size of an encoded upload. `kept_bytes`: memory that the rule needs. `max_slots`: upper limit,
        even if more would fit. `travelling`: number of versions that are kept in encoded form. `stored_updates`: number
        of whole models that a round's updates add to the disk. `processes`: number of transfer processes. `models`:
        number of versions that exist at once in full precision.
        """
        free_bytes = budget - (kept_bytes + (models + travelling) * layout.nbytes)
        wanted_slots = min(max_slots, max(SLOTS, SLOTS_PER_PROCESS * processes, SMALL_BYTES // max(1, upload_bytes)))
        commit_bytes = kept_bytes + (2 + stored_updates) * layout.nbytes + HISTORY_BYTES

        # If not even one upload fits in memory, uploads are received in files.
        if free_bytes < upload_bytes:
            return cls(upload_bytes, min(SLOTS, wanted_slots), True, 0, commit_bytes)

        # What is free goes to slots first, then to the streams of uploads, to downloads, and to spare slots.
        slots = min(wanted_slots, free_bytes // max(1, upload_bytes))
        free_bytes -= slots * upload_bytes

        stream_bytes = min(2 * max(1, upload_bytes, layout.nbytes), STREAM_BYTES)
        grants = min(slots, free_bytes // stream_bytes)
        is_tiny_model = max(upload_bytes, layout.nbytes) <= TINY_BYTES
        if is_tiny_model and max_slots == MAX_SLOTS:
            grants = max(grants, free_bytes // 2 // stream_bytes)
        free_bytes -= grants * stream_bytes

        # Uploads that get no spare slot can arrive in files, but downloads have no such alternative.
        downloads = free_bytes // 2 // stream_bytes
        free_bytes -= downloads * stream_bytes
        spare_slots = min(max_slots - slots, free_bytes // (upload_bytes + stream_bytes))
        return cls(upload_bytes, slots, False, spare_slots, commit_bytes, grants, downloads=downloads)


@dataclass(frozen=True)
class ModelMemory:
    """Memory for models within `budget` bytes. Models that do not fit are in files in `directory`.

    `kept_bytes`: memory that the aggregation rule needs for a layout. `max_slots`: maximum number of uploads in memory.
    `travelling`: number of versions that are kept in encoded form. `stored`: the layout of a model's versions as the
    controller has them, which differs if they are encrypted. `stored_updates`: see `MemoryPlan.of`. `streams`: see
    `streams_that_fit`. `limit`: the bytes that the main process may use, if that is known. `processes`: see
    `MemoryPlan.of`. `is_plain`: the rule keeps only sums and needs no base, and this process sends versions as they
    are.
    """

    budget: int
    directory: Path
    kept_bytes: Callable[[Layout], int] = sums_bytes
    max_slots: int = MAX_SLOTS
    travelling: int = 1
    stored: Callable[[Layout], Layout] = lambda layout: layout
    stored_updates: int = 0
    streams: int = MOST_STREAMS
    limit: int | None = None
    processes: int = 0
    is_plain: bool = False
    _spare: SpareMemory = field(default_factory=SpareMemory, compare=False)

    def holds_one_model(self, layout: Layout) -> bool:
        """Return whether the served version has to leave the memory before the next one is computed."""
        return self.is_plain and is_large(layout)

    def shortage(self, layout: Layout) -> str | None:
        """Return a message if the process would be killed for lack of memory with this model, and otherwise None."""
        if self.limit is None or self.limit >= ON_DISK_BYTES or not self.plan(layout).on_disk:
            return None
        for_processes = self.processes * TRANSFER_PROCESS_BYTES
        return (
            f"the controller's memory limit of {(self.limit + for_processes) >> 20}Mi is too small for a model of "
            f"{layout.parameters:,} parameters; raise it to at least {(ON_DISK_BYTES + for_processes) >> 20}Mi, in a "
            "cluster with spec.controller.resources.limits.memory"
        )

    def plan(self, layout: Layout, upload_bytes: int | None = None) -> MemoryPlan:
        """Return the plan for models with this layout. By default, encoded uploads have the size of the model."""
        stored = self.stored(layout)
        kept = self.kept_bytes(layout)
        nbytes = stored.nbytes if upload_bytes is None else upload_bytes
        plan_of = partial(
            MemoryPlan.of,
            self.budget,
            stored,
            nbytes,
            max_slots=self.max_slots,
            stored_updates=self.stored_updates,
            processes=self.processes,
        )
        if not self.holds_one_model(layout):
            return replace(plan_of(kept, travelling=self.travelling), streams=self.streams)

        plan = plan_of(kept, travelling=0, models=1)
        without_sums = plan_of(0, travelling=0, models=1)
        if plan.on_disk and not without_sums.on_disk and without_sums.slots > 1:
            plan = replace(without_sums, sums_on_disk=True, commit_bytes=plan.commit_bytes)
        return replace(plan, streams=self.streams)

    def downloads(self, layout: Layout | None) -> int:
        """The number of downloads that may use gRPC's buffers at once. `layout` is None before there is a model."""
        return self.streams if layout is None else self.streams + self.plan(layout).downloads

    def allocator(self, layout: Layout) -> Callable[[int], Buffer]:
        """A function that allocates zeroed, aligned buffers for models with this layout and their sums. It raises
        OSError if there is not enough disk space."""
        plan = self.plan(layout)

        def allocate(nbytes: int) -> Buffer:
            if plan.on_disk or (plan.sums_on_disk and nbytes > layout.nbytes):
                return mapped_zeros(self.directory, nbytes)
            if is_large(layout) and nbytes == layout.nbytes:
                return self._spare.allocate(nbytes)
            return aligned_zeros(nbytes)

        return allocate
