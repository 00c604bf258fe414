"""One attempt at a sum: collects the learners' values, and removes their masks (`metisfl.secure_aggregation`)."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Iterable, Mapping, Set

import numpy as np

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.keys import SIGNATURE_BYTES
from metisfl.secure_aggregation.masks import apply_masks
from metisfl.secure_aggregation.roster import Announcement, Roster
from metisfl.secure_aggregation.unmasking import Unmasking
from metisfl.wire.announcements import from_message, to_message
from metisfl.wire.sums import Shape, Summands, signed_words
from metisfl_controller.conductor.summation.masking_steps import share_contents, shares_message
from metisfl_controller.conductor.tables.sums.streams import SumStreams
from metisfl_controller.rounds.training.masked.key_exchange import STEP_SECONDS


class ClearAttempt:
    """The controller can read each learner's values. `seconds`: how long learners may take to compute them."""

    def __init__(self, streams: SumStreams, learners: Set[str], question: str, shape: Shape, seconds: float) -> None:
        self.problems: dict[str, str] = {}
        """Why learners have dropped out."""
        self.on_answer: Callable[[str, Summands], object] = lambda *_: None
        """Called with each learner's values, unless masks hide them."""
        self._streams = streams
        self._members = {learner: streams.open[learner] for learner in learners}
        self._task_id = secrets.token_hex(16)
        self._question = question
        self._shape = shape
        self._seconds = seconds
        self._total = np.zeros(shape.words, np.int64)
        self._contributors: Set[str] = frozenset()

    @property
    def lost_a_connection(self) -> bool:
        """Whether a learner has dropped out that may be back soon."""
        return not all(self._streams.is_open(self._members[learner]) for learner in self.problems)

    async def collect(self) -> Set[str]:
        """Returns the contributors. Raises ValueError if their sum cannot be opened."""

        def add(learner: str, message: pb.SumMessage) -> None:
            words = signed_words(message.values, self._shape)
            self.on_answer(learner, Summands.of(words, self._shape))
            self._total += words

        self._contributors = await self._ask_question(add)
        return self._contributors

    async def open(self) -> Summands:
        """The sum of the contributors' values. Raises ValueError."""
        return Summands.of(self._total, self._shape, len(self._contributors))

    async def _ask_question(self, accept: Callable[[str, pb.SumMessage], None]) -> Set[str]:
        task = pb.SumTask(task_id=self._task_id, question=self._question)
        return await self._ask(dict.fromkeys(self._members, task), self._seconds, accept)

    async def _ask(
        self, tasks: Mapping[str, pb.SumTask], seconds: float, accept: Callable[[str, pb.SumMessage], None]
    ) -> Set[str]:
        by_stream = {self._members[learner]: task for learner, task in tasks.items()}
        accepted, problems = await self._streams.ask(by_stream, seconds, accept)
        self.problems.update(problems)
        return accepted


class MaskedAttempt(ClearAttempt):
    """Learners announce their keys once they have computed their values."""

    _unmasking: Unmasking
    """Set by `collect`."""

    def __init__(
        self,
        streams: SumStreams,
        learners: Set[str],
        question: str,
        shape: Shape,
        seconds: float,
        min_contributors: int,
    ) -> None:
        super().__init__(streams, learners, question, shape, seconds)
        self._min_contributors = min_contributors
        self._positions: dict[str, int] = {}
        self._attestations: dict[int, bytes] = {}

    async def collect(self) -> Set[str]:
        roster = await self._fix_roster()
        shares: dict[int, Mapping[int, bytes]] = {}
        members = map(to_message, roster.members)
        common = pb.Roster(session=roster.session, members=members, min_contributors=roster.min_contributors)

        def with_roster(position: int) -> pb.MaskingStep:
            step = pb.MaskingStep(roster=common)
            step.roster.position = position
            return step

        def keep_shares(position: int, message: pb.SumMessage) -> None:
            shares[position] = share_contents(message.masking.shares)

        def with_shares(position: int) -> pb.MaskingStep:
            mine = {sender: sent[position] for sender, sent in shares.items() if position in sent}
            return pb.MaskingStep(shares=shares_message(mine))

        def add(position: int, message: pb.SumMessage) -> None:
            self._total += signed_words(message.values, self._shape)
            if message.attestation:
                self._attestations[position] = message.attestation[:SIGNATURE_BYTES]

        shared = await self._step(self._positions, with_roster, keep_shares, STEP_SECONDS)
        self._contributors = await self._step(shared, with_shares, add, self._seconds)
        self._unmasking = Unmasking(roster, shares.keys(), [self._positions[each] for each in self._contributors])
        return self._contributors

    async def open(self) -> Summands:
        unmasking, confirmations = self._unmasking, dict[int, bytes]()

        def contributors() -> Callable[[int], pb.MaskingStep]:
            signed = shares_message(confirmations).shares
            named = pb.Contributors(positions=sorted(unmasking.contributors), confirmations=signed)
            return lambda _: pb.MaskingStep(contributors=named)

        def confirm(position: int, message: pb.SumMessage) -> None:
            confirmations[position] = message.masking.confirmed

        def answer(position: int, message: pb.SumMessage) -> None:
            unmasking.add(position, share_contents(message.masking.opened))

        if unmasking.roster.has_identities:
            await self._step(self._contributors, contributors(), confirm, STEP_SECONDS)
            confirmations = self._attestations | confirmations
        await self._step(self._contributors, contributors(), answer, STEP_SECONDS)
        words = self._total.astype(np.uint32)
        await asyncio.to_thread(lambda: apply_masks(words, unmasking.masks()))
        return Summands.of(words.view(np.int32).astype(np.int64), self._shape, len(self._contributors))

    async def _fix_roster(self) -> Roster:
        keys: dict[str, Announcement] = {}
        await self._ask_question(lambda learner, message: keys.update({learner: from_message(message.masking.keys)}))
        # In random order, because it determines the neighbours.
        order = secrets.SystemRandom().sample(sorted(keys), len(keys))
        self._positions = {learner: position for position, learner in enumerate(order)}
        return Roster(self._task_id, tuple(keys[learner] for learner in order), self._min_contributors)

    async def _step(
        self,
        learners: Iterable[str],
        step_for: Callable[[int], pb.MaskingStep],
        accept: Callable[[int, pb.SumMessage], None],
        seconds: float,
    ) -> Set[str]:
        """`step_for` and `accept` identify learners by their position in the roster."""
        positions = self._positions
        tasks = {each: pb.SumTask(task_id=self._task_id, masking=step_for(positions[each])) for each in learners}
        return await self._ask(tasks, seconds, lambda learner, message: accept(positions[learner], message))
