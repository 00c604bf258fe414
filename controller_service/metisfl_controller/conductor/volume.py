"""Checks before the first round that the state directory's volume can hold the run.

There are two estimates. The controller stops if the volume cannot hold what the run will certainly write. The size that
it then names also covers what the run may write, such as a best version that is older than the kept ones. Neither
includes what other programs write to the same disk, such as the learners of a local run.
"""

import math
import shutil
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from metisfl.archive.manifest import MODELS
from metisfl.display.formatting import size
from metisfl.host.disks import TOO_SMALL
from metisfl.logs import ContextLogger
from metisfl.spec import FederationSpec
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.fields import quantity_bytes
from metisfl.wire.control_variates import control_layout
from metisfl.wire.layout import Layout, LayoutError
from metisfl.wire.transport import Transport
from metisfl.wire.unsent import UnsentTensors
from metisfl_controller.aggregation.memory import HISTORY_BYTES, ModelMemory
from metisfl_controller.aggregation.optimizers.choice import step_of
from metisfl_controller.aggregation.optimizers.optimizer import moments_nbytes
from metisfl_controller.aggregation.registry import rule_classes
from metisfl_controller.conductor.specs import Specs
from metisfl_controller.state import masked_sums
from metisfl_controller.state.history import HistoryReader
from metisfl_controller.state.parts.checkpoints import Checkpoints
from metisfl_controller.state.parts.model_format import ModelFormat
from metisfl_controller.state.parts.results import Results
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.records import DiskFailedError
from metisfl_controller.state.registry import Learner

_COUNTED_FILES = (f"{MODELS}/*", masked_sums.FILE, "updates/*/*", "contributions/*")
"""The files in the state directory that a `Demand` describes."""

_FILE_SYSTEM_SHARE = 0.1
"""The share of a new volume that its file system may take for itself."""


@dataclass(frozen=True, kw_only=True)
class Demand:
    """What a run writes to its volume. Sizes are in bytes."""

    rounds: int
    """The number of rounds that are still to come."""
    version_bytes: int
    earlier_versions: int
    """The number of stored versions before these rounds, including the initial model."""
    earlier_version_bytes: int
    """The size of one of those. It differs from `version_bytes` because the initial model is never encrypted."""
    keep_versions: int
    pinned_versions: int = 0
    """The number of versions that are kept although they are old, such as the best one."""
    frozen_bytes: int = 0
    rule_state_bytes: int = 0
    masked_sum_bytes: int = 0
    updates_bytes: int = 0
    """The size of all updates that are stored at once, for the rule or for inspection."""
    mapped_bytes: int = 0
    """The size of all models, sums and uploads that are in files because they exceed the memory budget."""


def peak_bytes(demand: Demand) -> int:
    """Return the most that a run has on its volume at one time, without its history."""
    # A version is written while the one before it is still needed. So is the rule's state.
    most_versions = max(demand.keep_versions, 2) + demand.pinned_versions
    new_versions = min(demand.rounds, most_versions)
    earlier_versions = min(demand.earlier_versions, most_versions - new_versions)
    rule_states = min(demand.rounds, 2)

    versions = new_versions * demand.version_bytes + earlier_versions * demand.earlier_version_bytes
    for_rounds = rule_states * demand.rule_state_bytes + demand.masked_sum_bytes + demand.updates_bytes
    return demand.frozen_bytes + versions + demand.mapped_bytes + (for_rounds if demand.rounds else 0)


def demands(
    spec: FederationSpec,
    layout: Layout,
    unsent: UnsentTensors,
    transport: Transport,
    memory: ModelMemory,
    *,
    newest_version: int = 0,
    stored_versions: int = 1,
) -> tuple[Demand, Demand]:
    """Return what a run will certainly write, and what it may write. The defaults are those of a new run."""
    aggregation = spec.aggregation
    rounds = max(0, spec.termination.max_rounds - newest_version) if spec.kind.facts.has_rounds else 0
    version_bytes = transport.stored(layout).nbytes
    plan = memory.plan(layout, transport.upload_bytes(layout))
    is_masked = transport.scheme.facts.masked
    rule_stores_updates = rule_classes()[aggregation.rule].stores_updates

    step = step_of(aggregation.server_optimizer)
    rule_state_bytes = len(step.initial) * moments_nbytes(layout) if step else 0
    if aggregation.rule is AggregationRule.SCAFFOLD:
        rule_state_bytes += control_layout(layout).nbytes

    # Updates for inspection are left out if the disk is full, and a single learner may be enough for a round.
    certain = Demand(
        rounds=min(rounds, 1) if _may_end_early(spec) else rounds,
        version_bytes=version_bytes,
        earlier_versions=stored_versions,
        earlier_version_bytes=layout.nbytes,
        keep_versions=spec.controller.keep_versions,
        frozen_bytes=unsent.frozen.nbytes if unsent.frozen else 0,
        rule_state_bytes=rule_state_bytes,
        masked_sum_bytes=transport.upload_bytes(layout) if is_masked else 0,
        updates_bytes=layout.nbytes if rule_stores_updates else 0,
        mapped_bytes=layout.nbytes + rule_state_bytes if plan.on_disk else 0,
    )

    # An update is written before the one that it replaces is removed.
    updates_per_learner = min(rounds, 2) if rule_stores_updates else 0
    if aggregation.keep_updates:
        updates_per_learner += min(rounds, aggregation.keep_updates + 1)
    models_bytes = memory.kept_bytes(layout) + (2 + memory.travelling) * version_bytes
    possible = replace(
        certain,
        rounds=rounds,
        earlier_version_bytes=version_bytes,
        pinned_versions=int(spec.best is not None) + int(spec.parent is not None),
        masked_sum_bytes=sum(transport.upload_sections(layout).sizes) if is_masked else 0,
        updates_bytes=spec.total_learners * updates_per_learner * layout.nbytes,
        mapped_bytes=models_bytes + plan.slots * plan.slot_bytes if plan.on_disk else 0,
    )
    return certain, possible


def _may_end_early(spec: FederationSpec) -> bool:
    """Return whether the run can be complete before it has reached `maxRounds`."""
    ends = spec.termination
    other_ends = (ends.max_duration_seconds, ends.max_active_seconds, ends.target_metric, ends.plateau)
    return any(end is not None for end in (*other_ends, spec.differential_privacy, spec.parent))


def room_in(directory: Path) -> float:
    """Return the bytes that a run's models can take: the free space, and what they take already. Raises OSError.

    The result is infinite on a file system that does not state its size.
    """
    disk = shutil.disk_usage(directory)
    if not disk.total:
        return math.inf
    taken = 0
    for pattern in _COUNTED_FILES:
        for file in directory.glob(pattern):
            with suppress(FileNotFoundError):
                taken += file.stat().st_size
    return disk.free + taken


def remedy(spec: FederationSpec, needed: int, room: int, *, in_cluster: bool) -> str:
    """Say how to give a run the `needed` bytes, of which it has `room`."""
    storage = spec.controller.storage
    gibibytes = math.ceil(needed / (1 - _FILE_SYSTEM_SHARE) / 2**30)
    if in_cluster and storage.existing_claim:
        return f"enlarge the claim {storage.existing_claim} to {gibibytes}Gi"
    # Some storage classes give each volume a folder on a shared disk, whatever its size.
    if in_cluster and quantity_bytes(storage.size) < gibibytes * 2**30:
        return f"set spec.controller.storage.size to {gibibytes}Gi"
    for_others = "" if in_cluster else " and room for local learners' state and the result"
    return f"free another {size(needed - room)}{for_others} on that disk, or use a larger one"


@dataclass(eq=False, kw_only=True)
class VolumeCheck:
    """Compares what a run writes with the room on its volume. Raises DiskFailedError if that is too small."""

    specs: Specs
    store_thread: StoreThread
    model_format: ModelFormat
    checkpoints: Checkpoints
    results: Results
    in_cluster: bool
    has_checkpoints: bool
    """Whether rounds are stored. If they are not, as in benchmarks, nothing is checked."""
    log: ContextLogger
    _room_at_start: float = field(default=0, init=False)

    async def start(self) -> None:
        """Measure the room, and check it if the run continues from a stored version."""
        self._room_at_start = await self.store_thread.run(lambda store: room_in(store.directory))
        layout, newest = self.model_format.layout, self.checkpoints.latest
        if layout is None or newest is None or self.results.outcome is not None:
            return
        if newest.version < self.specs.latest().termination.max_rounds:
            stored = await self.store_thread.read(HistoryReader.stored)
            self._check(layout, self.model_format.unsent, self._room_at_start, newest.version, len(stored))

    async def check_model_of(self, learner: Learner) -> None:
        """Check the room for a new run, whose model will have the tensors of this learner's."""
        assert learner.layout is not None
        layout, unsent = learner.unsent.agreed(learner.layout, without_ties=True)
        room = await self.store_thread.run(lambda store: room_in(store.directory))
        # Since the start, somebody may have freed space, or a downloaded initial model may take some for a while.
        with suppress(LayoutError):  # A model that the transport cannot carry is reported when it is committed.
            self._check(layout, unsent, max(room, self._room_at_start), newest_version=0, stored_versions=1)

    def _check(
        self, layout: Layout, unsent: UnsentTensors, room: float, newest_version: int, stored_versions: int
    ) -> None:
        spec = self.specs.latest()
        certain, possible = demands(
            spec,
            layout,
            unsent,
            self.model_format.transport,
            self.model_format.memory,
            newest_version=newest_version,
            stored_versions=stored_versions,
        )
        if peak_bytes(possible) <= room or not self.has_checkpoints:
            return

        needed = peak_bytes(possible) + HISTORY_BYTES
        problem = (
            f"the run needs up to {size(needed)} in {self.store_thread.directory}, which has room for "
            f"{size(int(room))}; {remedy(spec, needed, int(room), in_cluster=self.in_cluster)}"
        )
        if peak_bytes(certain) > room:
            raise DiskFailedError(f"{TOO_SMALL}{problem}")
        self.log.warning("the disk may become full: %s", problem)
