"""Sums masked updates: relays the learners' key exchange, stores the masked sum, and removes its masks."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace

from metisfl.api.reasons import RunReason
from metisfl.api.warnings import WarningReason
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.packing import ROOM, Shifts, WrappedSumError, shifts_after
from metisfl.secure_aggregation.quantisation import RANGES
from metisfl.secure_aggregation.roster import Roster
from metisfl.secure_aggregation.weights import relative_weight
from metisfl.spec import FederationSpec
from metisfl.wire.masked import masked_sections, packing_of
from metisfl_controller.aggregation.masked import MaskedMean, Summand
from metisfl_controller.aggregation.registry import masked_rule_of
from metisfl_controller.aggregation.rule import Rule, RuleContext
from metisfl_controller.conductor.background import Background
from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.conductor.privacy.shared_noise import SharedSteps, shared_sum
from metisfl_controller.conductor.summation.base import Summation
from metisfl_controller.conductor.summation.masking_steps import StepEncoder, event_of
from metisfl_controller.conductor.versions.versions import Versions
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.training.masked import messages as masks
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.store import Store

DOMINANT_FRACTION = 0.9
"""From this fraction of a sum's weight on, the other updates hardly hide a learner's own."""

ROOM_GROWTH = 4
"""The factor by which the headroom of packed sums grows after each overflow.

Updates whose size varies a lot are therefore soon sent with all 32 bits.
"""


async def stored_progress(store_thread: StoreThread) -> masks.SumStored | masks.SumDiscarded | None:
    """Return whether an earlier controller has stored or discarded the masked sum of an uncommitted round.

    The result is an event for the state machine, or None if there is no such sum. Raises StateError.
    """
    masked_sum = await store_thread.run(Store.masked_sum)
    if masked_sum is None:
        return None
    is_readable = await store_thread.run(Store.can_read_masked_sum)
    return masks.SumStored(masked_sum) if is_readable else masks.SumDiscarded(masked_sum.commit)


class MaskedSummation(Summation):
    """The summation for `MaskedTraining`."""

    _rule: MaskedMean
    """The rule that adds the masked updates. `rule_of` sets it before the first round."""

    def __init__(
        self,
        spec: FederationSpec,
        versions: Versions,
        connections: Connections,
        background: Background,
        shared: SharedSteps | None,
    ) -> None:
        assert spec.secure_aggregation is not None
        self._clipping_range = float(spec.secure_aggregation.clipping_range or RANGES[0])
        self._shared = shared
        self._versions = versions
        self._engine = versions.engine
        self._model_format = versions.model_format
        self._store_thread = versions.store_thread
        self._warnings = versions.warnings
        self._connections = connections
        self._background = background
        self._steps = StepEncoder()
        self._packs = self._model_format.transport.packs and not spec.aggregation.deterministic
        self._headroom = float(ROOM)
        self._roster: Roster | None = None
        """The roster of the latest session."""

    def rule_of(self, context: RuleContext) -> Rule:
        self._rule = masked_rule_of(context, self._engine.threads)
        return self._rule

    async def resume(self, progress: m.SummationEvent) -> None:
        """Load the masked sum that an earlier controller has stored, so that its masks can still be removed.

        A sum that was discarded needs nothing, because its round is repeated.
        """
        if not isinstance(progress, masks.SumStored):
            return
        masked = progress.masked
        stored_sum = await self._store_thread.run(lambda store: store.read_masked_sum(self._model_format.allocate))

        # Begin the round again in the format of the sum's session, and put the stored sum in place of the empty one.
        await self._engine.begin(self._rule, self._versions.serving.base)
        await self._expect(masked.roster, masked.shifts)
        await self._engine.run(lambda: self._rule.take_sum(stored_sum))

        # The commit needs the reports of the updates that are in the sum.
        self._versions.accepted.update(masked.reports)

    async def begin(self) -> None:
        # Updates that an abandoned attempt had accepted are not in any version.
        self._versions.accepted.clear()
        await self._store_thread.run(Store.discard_masked_sum)

    def execute(self, command: m.SummationCommand) -> None:
        """Send a step of the protocol to a learner, or begin to store the sum. A new roster begins a new session."""
        if isinstance(command, masks.SendRoster) and command.roster is not self._roster:
            self._expect(command.roster, command.shifts)
            if command.clipping_range in RANGES[1:]:
                self._connections.log.info(
                    "an update is too large for the range of the masks, so the updates are masked again with ±%g",
                    command.clipping_range,
                    extra={"round": command.task.base_version + 1},
                )
        if isinstance(command, masks.LearnerStep):
            self._connections.send(command.task.learner, self._steps.encode(command))
        elif isinstance(command, masks.StoreSum):
            self._background.start(self._store(command.masked))
        else:
            raise TypeError(f"{type(command).__name__} is not a command for masked updates")

    def _expect(self, roster: Roster, shifts: Shifts) -> asyncio.Task[None]:
        """Take uploads in the format of this session from now on. Those of earlier sessions no longer count.

        Returns the background task that tells the rule about the format.
        """
        self._roster = roster
        layout = self._model_format.layout
        assert layout is not None
        packing = packing_of(layout, shifts, roster.session)
        self._model_format.expect_uploads(masked_sections(layout, packing))
        return self._background.start(self._versions.in_turn(lambda: self._rule.expect(packing)))

    def receive(self, learner: str, reply: pb.MaskingReply) -> None:
        self._connections.handle(event_of(learner, reply))

    async def before_finish(self, commit: m.CommitRound) -> m.Event | None:
        """Remove the masks from the round's sum. Returns the event that reports a failure, or None on success."""
        assert isinstance(commit.before_finish, masks.RemoveMasks)
        try:
            await self._remove_masks(commit.before_finish)
        except WrappedSumError:
            self._headroom *= ROOM_GROWTH
            return masks.SumWrapped(commit.before_finish.masked.commit)
        except SecureAggregationError as error:
            # The round is not repeated. By analysing the answers further than `Unmasking` does, the controller might
            # still remove the masks, and could then compare the sum with another one that lacks one learner.
            message = f"the sum of the masked updates could not be unmasked: {error}"
            return m.SummationFailed(RunReason.SECURE_AGGREGATION_FAILED, message)
        except ValueError as error:
            return m.AggregationFailed(f"round {commit.number}: {error}")
        return None

    async def _store(self, masked: masks.MaskedSum) -> None:
        """Write the round's masked sum to disk once all updates are in it, and report SumStored."""
        if self._shared is not None:
            masked = replace(masked, planned_examples=self._shared.planned_examples)
        content = await self._versions.after_all_folds(self._rule.masked_sum)
        await self._store_thread.run(lambda store: store.write_masked_sum(masked, content))
        self._connections.handle(masks.SumStored(masked))

    async def _remove_masks(self, command: masks.RemoveMasks) -> None:
        """Remove the masks from the round's sum. Raises SecureAggregationError."""
        masked = command.masked
        remaining_masks = await asyncio.to_thread(command.unmasking.masks)
        for position in sorted(command.unmasking.wrong):
            learner = masked.tasks[position].learner
            message = "a wrong share was left out; check this learner"
            self._warnings.add(WarningReason.WRONG_SHARE, message, learner=learner, round=masked.commit.number)

        contributions = [
            Summand(relative_weight(report.examples, masked.largest_examples), report.batches)
            for report in masked.reports.values()
        ]
        shared = shared_sum(masked.reports.values(), masked.planned_examples) if self._shared else None
        member_count = len(masked.roster.members)
        clipping_range = masked.clipping_range or self._clipping_range
        await self._engine.run(
            lambda: self._rule.open(remaining_masks, member_count, clipping_range, contributions, shared)
        )
        if shared is None:  # Otherwise, the noise of the sum suffices for each update, whatever its weight.
            self._warn_of_dominant_weight(masked, contributions)

        # The size of this sum decides how the updates of the next round are packed, if they have the same range.
        if clipping_range != self._clipping_range:
            self._connections.handle(masks.SumMeasured(()))
        elif self._packs:
            magnitudes = await self._engine.run(self._rule.magnitudes)
            shifts = shifts_after(magnitudes, len(contributions), self._headroom, exact=shared is not None)
            self._connections.handle(masks.SumMeasured(shifts))

    def _warn_of_dominant_weight(self, masked: masks.MaskedSum, contributions: Sequence[Summand]) -> None:
        """Warn if one learner has so much of the weight that the sum reveals most of its update."""
        # FedNova also divides updates by their steps, but that only makes their sizes comparable.
        weights = [contribution.weight for contribution in contributions]
        learners = [task.learner for task in masked.reports]
        largest_weight, learner = max(zip(weights, learners, strict=True))
        fraction = largest_weight / sum(weights)
        if fraction >= DOMINANT_FRACTION:
            self._warnings.add(
                WarningReason.DOMINANT_WEIGHT,
                f"this learner has {100 * fraction:.5g} % of the weight of the masked sum, so the sum reveals most of "
                "its update; add learners of its size, or use aggregation.weighting: Participants",
                learner=learner,
                round=masked.commit.number,
            )
