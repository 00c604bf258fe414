"""Hands the final model and the best version to the sites that want them, before the federation is Complete."""

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from metisfl.api import FederationState
from metisfl.api.warnings import WarningReason
from metisfl.display.caveats import fault_caveats, pooling_caveats, text_caveats, version_caveats
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.result import is_untrained
from metisfl.spec import FederationSpec
from metisfl.spec.best import baseline_criterion
from metisfl.wire.layout import Buffer
from metisfl.wire.limits import GLOBAL_MODEL
from metisfl.wire.unsent import FrozenSection
from metisfl_controller.aggregation.mapped import mapped_file
from metisfl_controller.conductor.learners.task_messages import stop_message
from metisfl_controller.state.members import Members
from metisfl_controller.state.parts.checkpoints import Checkpoints
from metisfl_controller.state.parts.results import Results
from metisfl_controller.state.parts.stored_warnings import StoredWarnings
from metisfl_controller.state.records import StoredVersion
from metisfl_controller.state.registry import Registry
from metisfl_controller.transfers.downloads import Download

BASE_SECONDS = 300.0
SLOWEST_BYTES_PER_SECOND = 125_000
"""The controller waits for BASE_SECONDS, and for the time that the files take at this rate."""

_POLL_SECONDS = 0.05
_READ_BYTES = 1 << 20


@dataclass(eq=False, kw_only=True)
class Handover:
    """Offers the final model to the sites, and waits until they have it. `spec` returns the latest spec."""

    spec: Callable[[], FederationSpec]
    registry: Registry
    results: Results
    checkpoints: Checkpoints
    members: Members
    warnings: StoredWarnings
    allocate_mapped: Callable[[int], Buffer]
    own_model: Callable[[str, StoredVersion], StoredVersion | None]
    """Returns a learner's own model in a version: see `Instructions.file_of`."""
    initial_model_is_given: Callable[[], bool]
    _downloads: dict[str, asyncio.Future[Download]] = field(default_factory=dict)
    """The opened downloads, by the digest of their file."""
    _closed: bool = False

    @property
    def allowed(self) -> bool:
        """Whether sites may get the model. The versions of an aggregator's group are not the federation's."""
        return not self.spec().learner.withhold_model and self.spec().parent is None

    @property
    def version(self) -> StoredVersion | None:
        """The version that sites may download now."""
        outcome = self.results.outcome
        if outcome is None or outcome.state != FederationState.COMPLETE or not self.allowed:
            return None
        version = self.results.published_version
        return version if version is not None and version.stored else None

    @property
    def offered(self) -> list[StoredVersion]:
        """The version that sites may download, followed by the best one if that is the run's result."""
        if self.version is None:
            return []
        best = self.results.best_version
        return [self.version, best] if best is not None and best is self.results.result else [self.version]

    @property
    def awaited(self) -> list[str]:
        """The learners that want this version, and have neither left nor been lost."""
        present = [] if self.version is None else self.registry.present()
        return sorted(learner.id for learner in present if learner.wants_model)

    def offered_to(self, learner: str) -> list[StoredVersion]:
        """Return the learner's own model in each offered version, or none at all if the rule fails to name one.

        A learner that got a named model only after the best version, for example because it joined late, ends with its
        final model. The best version's global model may be untrained.
        """
        offered = self.offered
        models = [model for version in offered if (model := self.own_model(learner, version))]
        if not models or len(models) < len(offered):
            return []
        final, result = models[0], models[-1]
        was_left_out = result.name == GLOBAL_MODEL and self.checkpoints.named_models(result.version)
        return [final] if was_left_out and final.name != GLOBAL_MODEL else models

    def stop(self, learner: str) -> pb.Task:
        """Return the STOP task, which tells a learner the run's outcome and which models it may download."""
        assert self.results.outcome is not None
        task = stop_message(self.results.outcome)
        if self.checkpoints.latest is not None:
            task.model_version = self.checkpoints.latest.version
        models = self.offered_to(learner)
        for announcement, version in zip((task.published, task.best), models, strict=False):
            file = version.published
            announcement.CopyFrom(pb.PublishedModel(version=version.version, sha256=file.sha256, size=file.bytes))
            if version.name != GLOBAL_MODEL:
                announcement.model = version.name
        if self.results.outcome.state == FederationState.COMPLETE and (result := self.results.result) is not None:
            if 0 < len(models) < len(self.offered):
                result = models[0]
            task.result.version = result.version
            task.result.metric, task.result.maximise = baseline_criterion(self.spec().best)
            caveats = version_caveats(
                result.version,
                is_untrained=is_untrained(result.version, initial_model_is_given=self.initial_model_is_given()),
                rounds=self.checkpoints.latest.version if self.checkpoints.latest else 0,
                best=self.results.best,
                has_named_models=bool(self.checkpoints.named_models(result.version)),
                has_personal_tensors=self.results.has_personal_tensors,
            )
            caveats += text_caveats(self.spec().table) + pooling_caveats(self.spec())
            caveats += fault_caveats(self.spec().accept, self.warnings)
            task.result.remark = "; ".join(caveat.text for caveat in caveats)
        return task

    async def finish(self, send: Callable[[str, pb.Task], None]) -> None:
        """Stop the learners that want the model, and wait until they have left or the time is over."""
        if self.version is None:
            return
        for name in self.awaited:
            send(name, self.stop(name))

        total_bytes = sum(version.published.bytes for version in self.offered)
        deadline = time.monotonic() + BASE_SECONDS + total_bytes / SLOWEST_BYTES_PER_SECOND
        while self.awaited and not self._closed and time.monotonic() < deadline:  # noqa: ASYNC110 - leases also expire
            await asyncio.sleep(_POLL_SECONDS)

        departed = self.members.departed
        members = [learner for learner in self.registry.learners.values() if learner.id not in departed]
        without_model = sorted(learner.id for learner in members if learner.wants_model and not learner.has_model)
        if without_model:
            message = f"the final model has not reached {', '.join(without_model)}: send them the file"
            self.warnings.add(WarningReason.MODEL_NOT_RECEIVED, message)
            await self.warnings.save()

    def close(self) -> None:
        """Stop waiting."""
        self._closed = True

    async def download(self, learner: str, sha256: str) -> Download | None:
        """Return the file with this digest, or None unless it is for this learner. Raises OSError and ValueError."""
        version = next(
            (candidate for candidate in self.offered_to(learner) if candidate.published.sha256 == sha256), None
        )
        if version is None:
            return None

        # All sites share one download of a file. It is only opened again if that has failed.
        opening = self._downloads.get(sha256)
        if opening is None or (opening.done() and opening.exception()):
            opening = self._downloads[sha256] = asyncio.ensure_future(asyncio.to_thread(self._open, version))
        return await asyncio.shield(opening)

    def _open(self, version: StoredVersion) -> Download:
        """Prepare the published file of a version for download. This blocks while the file is read."""
        nbytes = version.published.bytes
        source = self.checkpoints.published(version)
        if isinstance(source, Path):
            content = mapped_file(source, nbytes)
        else:
            with source:
                content = self.allocate_mapped(nbytes)
                offset = 0
                while piece := source.read(_READ_BYTES):
                    content.data[offset : offset + len(piece)] = piece
                    offset += len(piece)
        header = pb.DownloadHeader(sections=FrozenSection(nbytes).announce())
        return Download("the final model", header, [content], on_demand=True)
