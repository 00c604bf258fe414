"""The learner's part in secure aggregation: responds to the controller's steps, and masks results before they are sent.

There is one session at a time, that of the latest TRAIN task. A new session ends the previous one, whose sum can then
no longer be opened. Secrets are only kept in memory (`metisfl.secure_aggregation`).
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.identities import Identities
from metisfl.secure_aggregation.learner_session import LearnerSession
from metisfl.secure_aggregation.quantisation import Quantisation
from metisfl.secure_aggregation.roster import Roster
from metisfl.secure_aggregation.weights import accumulated_steps, relative_weight
from metisfl.wire.announcements import from_message, to_message
from metisfl.wire.layout import Buffer, Layout, aligned_zeros
from metisfl.wire.masked import masked_parts, masked_values
from metisfl_learner.tasks.execution import Result
from metisfl_learner.updates.encoder import Content, UpdateEncoder

_NORM_BLOCK = 1 << 16


@dataclass(eq=False)
class _Session:
    """`reply`: the last reply in the exchange of keys, which is sent again after an interrupted stream."""

    task_id: str
    secrets: LearnerSession
    reply: pb.MaskingReply
    exchanged: asyncio.Event
    """Set when the result can be masked."""

    roster: pb.Roster | None = None
    content: asyncio.Future[Content] | None = None
    """The content to upload. It is created once, so that repeated uploads have the same bytes."""
    trained_from: tuple[str | float, ...] = ()
    """Of the result that was masked."""


class UpdateMasker:
    """Masks the results of one learner."""

    def __init__(
        self, terms: pb.SecureAggregation, threads: int, log: ContextLogger, identities: Identities | None = None
    ) -> None:
        """`identities`: if this learner knows the others' identity keys."""
        self._terms = terms
        self._identities = identities
        self._threads = threads
        self._log = log
        self._session: _Session | None = None

    def begin(self, task_id: str) -> pb.LearnerMessage:
        """A TRAIN task has arrived: create and announce its keys, unless it already has some."""
        if self._session is None or self._session.task_id != task_id:
            secrets = LearnerSession(self._identities)
            reply = pb.MaskingReply(task_id=task_id, keys=to_message(secrets.announcement))
            self._session = _Session(task_id, secrets, reply, asyncio.Event())
        return pb.LearnerMessage(masking=self._session.reply)

    def last_reply(self) -> pb.LearnerMessage | None:
        """A message that the controller may have missed."""
        return None if self._session is None else pb.LearnerMessage(masking=self._session.reply)

    def take(self, task_id: str, step: pb.MaskingStep) -> pb.LearnerMessage | None:
        """The response to the controller's next step; None if it needs none. Steps may be repeated after an interrupted
        stream. Raises SecureAggregationError."""
        session = self._session
        if session is None or session.task_id != task_id:
            raise SecureAggregationError("the keys are gone: this learner was restarted, or has a newer task")
        match step.WhichOneof("step"):
            case "roster" if session.roster is None:
                shares = session.secrets.share(_roster(step.roster), step.roster.position)
                session.roster = step.roster
                session.reply = pb.MaskingReply(task_id=task_id, shares=_shares(shares))
            case "shares" if not session.exchanged.is_set():
                session.secrets.accept({share.position: share.content for share in step.shares.shares})
                session.exchanged.set()
                return None
            case "contributors" if self._identities is not None and not step.contributors.confirmations:
                signature = session.secrets.confirm(step.contributors.positions, self._told(session))
                return pb.LearnerMessage(masking=pb.MaskingReply(task_id=task_id, confirmed=signature))
            case "contributors":
                confirmations = {share.position: share.content for share in step.contributors.confirmations}
                opened = session.secrets.answer(step.contributors.positions, self._told(session), confirmations)
                # Never sent unasked, after a broken stream: the round may have begun again, and then two sums would
                # become known that can differ by one learner.
                return pb.LearnerMessage(masking=pb.MaskingReply(task_id=task_id, opened=_shares(opened)))
            case "shares":
                return None
        return pb.LearnerMessage(masking=session.reply)

    def describe_training(self, task: pb.Task, model: Buffer, layout: Layout) -> tuple[str | float, ...]:
        """What learners with identity keys confirm to each other. May take a while for a large model."""
        if self._identities is None:
            return ()
        digest = hashlib.sha256(task.frozen_sha256)
        for segment in layout.segments:
            digest.update(segment.of(model).data)
        how = task.training
        # How long each trains may differ; `_weight` sees that it does.
        return digest.hexdigest(), how.batch_size, how.learning_rate, how.proximal_mu

    def _told(self, session: _Session) -> str:
        """Whoever could tell learners different things of this could make the others' updates vanish from a sum."""
        assert session.roster is not None
        terms = self._terms
        weighing = [session.roster.largest_examples, terms.clipping_range, terms.clip_norm, terms.local_momentum]
        return json.dumps([*session.trained_from, *weighing])

    async def masked(self, result: Result, encoder: UpdateEncoder) -> Result:
        """The masked result, when the keys have been exchanged. `encoder`: has created the result. Raises
        SecureAggregationError."""
        session = self._session
        if session is None or session.task_id != result.task_id:
            raise SecureAggregationError(f"there are no keys to mask the result of task {result.task_id}")
        await session.exchanged.wait()
        if session.content is None:
            session.trained_from = result.trained_from
            session.content = asyncio.ensure_future(asyncio.to_thread(self._mask, session, result, encoder))
        return replace(result, content=await asyncio.shield(session.content))

    def _mask(self, session: _Session, result: Result, encoder: UpdateEncoder) -> Content:
        assert session.roster is not None
        # The update stays as it is: if the controller restarts, it is masked again, with new keys.
        (update,), section = result.content.buffers, aligned_zeros(encoder.uploads.nbytes)
        layout = encoder.downloads.model.layout
        vector = masked_values(section)
        quantisation = Quantisation(self._terms.clipping_range, len(session.roster.members))
        weight, factor = self._weight(result.report, session.roster.largest_examples), self._clip(update, layout)
        clipped = 0
        for segment, part in masked_parts(layout):
            clipped += quantisation.quantise(segment.of(update), weight, vector[part], factor)
        if clipped:
            self._log.warning(
                "%d of %d values changed by more than %g and were clipped; to change that, set "
                "privacy.secureAggregation.clippingRange",
                clipped,
                len(vector),
                self._terms.clipping_range,
            )
        session.secrets.mask(vector, self._threads)
        return Content.of(pb.UPLOAD_KIND_UPDATE, encoder.uploads, section)

    def _weight(self, report: pb.TrainingReport, largest: int) -> float:
        if report.batches < 1:
            raise SecureAggregationError("an update without a batch of training hides nobody in the sum")
        weight = relative_weight(report.examples, largest)
        if self._terms.HasField("local_momentum"):
            weight /= accumulated_steps(report.batches, self._terms.local_momentum)
        return weight

    def _clip(self, update: Buffer, layout: Layout) -> float:
        """The factor for the update that limits its L2 norm to `clip_norm`."""
        if not self._terms.clip_norm:
            return 1.0
        norm = math.sqrt(math.fsum(_squares(segment.of(update)) for segment in layout.segments))
        return min(1.0, self._terms.clip_norm / norm) if norm else 1.0


def _squares(values: NDArray[Any]) -> float:
    """Σ x², in float64."""
    blocks = (values[at : at + _NORM_BLOCK].astype(np.float64) for at in range(0, len(values), _NORM_BLOCK))
    return math.fsum(float(block @ block) for block in blocks)


def _roster(message: pb.Roster) -> Roster:
    return Roster(message.session, tuple(map(from_message, message.members)), message.min_contributors)


def _shares(contents: Mapping[int, bytes]) -> pb.Shares:
    return pb.Shares(shares=[pb.Share(position=at, content=content) for at, content in contents.items()])
