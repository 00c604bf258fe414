"""One attempt at a sum: collects the learners' values, and removes their masks (`metisfl.secure_aggregation`)."""

import asyncio
import secrets
from collections.abc import Callable, Mapping, Set
from contextlib import suppress
from typing import Any

import numpy as np

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.keys import SIGNATURE_BYTES
from metisfl.secure_aggregation.masks import apply_masks
from metisfl.secure_aggregation.unmasking import Unmasking
from metisfl.wire.sums import Shape, Summands, signed_words
from metisfl_controller.conductor.summation.masking_steps import share_contents, shares_message
from metisfl_controller.conductor.tables.sums.exchange import Exchange
from metisfl_controller.conductor.tables.sums.streams import SumStreams
from metisfl_controller.rounds.training.masked.key_exchange import STEP_SECONDS


class ClearAttempt:
    """An attempt in which the controller can read each learner's values. Learners have `seconds` to compute them."""

    def __init__(self, streams: SumStreams, learners: Set[str], question: str, shape: Shape, seconds: float) -> None:
        self.problems: dict[str, str] = {}
        """Why learners have dropped out."""
        self.on_answer: Callable[[str, Summands], object] = lambda *_: None
        """Called with each learner's values, unless masks hide them."""
        self.needed = 0
        """The number of answers for which it waits beyond `seconds`, while learners are computing."""
        self._needs_all = False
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
        """Ask the learners, add up their answers, and return who has contributed.

        Raises ValueError if the sum of these contributors cannot be opened.
        """

        def add(learner: str, message: pb.SumMessage) -> None:
            words = signed_words(message.values, self._shape)
            self.on_answer(learner, Summands.of(words, self._shape))
            self._total += words

        self._contributors = await self._ask_question(add)
        return self._contributors

    async def open(self) -> Summands:
        """Return the sum of the contributors' values. Raises ValueError if it cannot be computed."""
        return Summands.of(self._total, self._shape, len(self._contributors))

    async def total_of_all(self) -> Summands:
        """Collect and open the sum. Raises ValueError as soon as a learner drops out before it has contributed."""
        self._needs_all = True
        await self.collect()
        self._needs_all = False
        return await self.open()

    async def _ask_question(self, accept: Callable[[str, pb.SumMessage], None]) -> Set[str]:
        task = pb.SumTask(task_id=self._task_id, question=self._question)
        return await self._ask(dict.fromkeys(self._members, task), self._seconds, accept)

    async def _ask(
        self, tasks: Mapping[str, pb.SumTask], seconds: float, accept: Callable[[str, pb.SumMessage], None]
    ) -> Set[str]:
        """Send the tasks, pass the replies to `accept`, and return whose were accepted. Updates `problems`."""
        by_stream = {self._members[learner]: task for learner, task in tasks.items()}
        accepted, problems = await self._streams.ask(by_stream, seconds, accept, self.needed)
        self.problems.update(problems)
        if problems and self._needs_all:
            raise ValueError("a learner has dropped out")
        return accepted


class MaskedAttempt(ClearAttempt):
    """An attempt at a sum in which masks hide each learner's values from the controller.

    Learners announce their keys once they have computed their values. That step is skipped if an earlier attempt has
    `prepared` a key exchange among the same learners. With `looks_ahead`, this attempt prepares the next exchange
    during its last two round trips.
    """

    _unmasking: Unmasking
    """The shares that remove the masks. `collect` creates it."""

    def __init__(
        self,
        streams: SumStreams,
        learners: Set[str],
        question: str,
        shape: Shape,
        seconds: float,
        min_contributors: int,
        prepared: Exchange | None = None,
        *,
        looks_ahead: bool = False,
    ) -> None:
        super().__init__(streams, learners, question, shape, seconds)
        if prepared is None or not prepared.is_complete_for(self._members, min_contributors):
            prepared = Exchange(self._members, min_contributors)
        self._exchange = prepared
        self._task_id = prepared.task_id
        self.following = Exchange(self._members, min_contributors) if looks_ahead else None
        self._attestations: dict[int, bytes] = {}

    async def collect(self) -> Set[str]:
        """Exchange keys if that is still needed, add up the masked answers, and return who has contributed."""
        exchange = self._exchange
        following = self.following
        if exchange.shares:
            # The previous sum has exchanged the keys, so the question is sent together with the shares.
            tasks = {
                learner: pb.SumTask(task_id=self._task_id, question=self._question, shares=exchange.shares_for(learner))
                for learner in exchange.shares
            }
        else:
            await self._exchange_keys()
            tasks = {learner: self._masking_task(shares=exchange.shares_for(learner)) for learner in exchange.shares}
        if following is not None:
            for task in tasks.values():
                task.following.task_id = following.task_id

        def add(learner: str, message: pb.SumMessage) -> None:
            self._total += signed_words(message.values, self._shape)
            if message.attestation:
                self._attestations[exchange.positions[learner]] = message.attestation[:SIGNATURE_BYTES]
            if following is not None:
                with suppress(ValueError):  # The values count. The following sum then has its own exchange.
                    following.add_keys(learner, message.following)

        self._contributors = await self._ask(tasks, self._seconds, add)
        sharer_positions = exchange.positions_of(exchange.shares.keys())
        contributor_positions = exchange.positions_of(self._contributors)
        self._unmasking = Unmasking(exchange.roster, sharer_positions, contributor_positions)
        return self._contributors

    async def open(self) -> Summands:
        """Ask the contributors for the shares that remove the masks, and return the unmasked sum."""
        unmasking = self._unmasking
        positions = self._exchange.positions
        following = self.following
        confirmations = dict[int, bytes]()

        def contributor_tasks() -> dict[str, pb.SumTask]:
            signatures = shares_message(confirmations).shares
            contributors = pb.Contributors(positions=sorted(unmasking.contributors), confirmations=signatures)
            return {learner: self._masking_task(contributors=contributors) for learner in self._contributors}

        def confirm(learner: str, message: pb.SumMessage) -> None:
            confirmations[positions[learner]] = message.masking.confirmed

        def answer(learner: str, message: pb.SumMessage) -> None:
            unmasking.add(positions[learner], share_contents(message.masking.opened))
            if following is not None and message.following.HasField("shares"):
                following.add_shares(learner, message.following)

        # Learners with identity keys first sign the list of contributors. Attestations replace missing signatures.
        if unmasking.roster.has_identities:
            await self._ask(contributor_tasks(), STEP_SECONDS, confirm)
            confirmations = self._attestations | confirmations

        # Ask for the shares. If all members have announced keys for the following sum, its roster is sent along.
        tasks = contributor_tasks()
        if following is not None and following.keys.keys() == self._members.keys():
            with suppress(ValueError):  # The following sum then has its own exchange, which says what is wrong.
                for learner, roster in following.rosters().items():
                    tasks[learner].following.CopyFrom(pb.FollowingSum(task_id=following.task_id, roster=roster))
        await self._ask(tasks, STEP_SECONDS, answer)

        # Masks are removed modulo 2**32, and the result is read as signed numbers.
        words = self._total.astype(np.uint32)
        await asyncio.to_thread(lambda: apply_masks(words, unmasking.masks()))
        signed_total = words.view(np.int32).astype(np.int64)
        return Summands.of(signed_total, self._shape, len(self._contributors))

    async def _exchange_keys(self) -> None:
        """Send the question and collect the learners' keys. Then send the roster and collect their shares."""
        exchange = self._exchange
        await self._ask_question(lambda learner, message: exchange.add_keys(learner, message.masking))
        tasks = {learner: self._masking_task(roster=roster) for learner, roster in exchange.rosters().items()}
        await self._ask(tasks, STEP_SECONDS, lambda learner, message: exchange.add_shares(learner, message.masking))

    def _masking_task(self, **step: Any) -> pb.SumTask:
        return pb.SumTask(task_id=self._task_id, masking=pb.MaskingStep(**step))
