"""The learner's part in secure aggregation: responds to the controller's steps, and masks results before they are sent.

There is one session at a time, that of the latest TRAIN task. A new session ends the previous one, whose sum can then
no longer be opened. The keys of the following sum may be exchanged earlier, but they mask nothing until its question
begins that session. Secrets are only kept in memory (`metisfl.secure_aggregation`).
"""

import asyncio
import json
from collections.abc import Mapping
from copy import copy
from dataclasses import astuple, dataclass, replace

import numpy as np
from numpy.typing import NDArray

from metisfl.faults import Warn
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation import fixed_point
from metisfl.secure_aggregation.errors import RangeExceededError, SecureAggregationError
from metisfl.secure_aggregation.identities import Identities, Told
from metisfl.secure_aggregation.learner_session import LearnerSession
from metisfl.secure_aggregation.packing import SPARE_WORDS, Packing
from metisfl.secure_aggregation.quantisation import RANGES, Quantisation
from metisfl.secure_aggregation.roster import Roster
from metisfl.secure_aggregation.weights import accumulated_steps, relative_weight
from metisfl.wire.announcements import from_message, to_message
from metisfl.wire.layout import Buffer, Layout
from metisfl.wire.masked import is_quantised, masked_parts, masked_sections, masked_values, packing_of
from metisfl_learner.privacy.protection import Protection, model_digest
from metisfl_learner.terms import Terms
from metisfl_learner.updates.encoder import Content, UpdateEncoder
from metisfl_learner.updates.results import Result


@dataclass(eq=False)
class _Session:
    """The keys of one task. `reply` is the last reply in the exchange of keys, which is sent again after an interrupted
    stream."""

    task_id: str
    secrets: LearnerSession
    reply: pb.MaskingReply
    exchanged: asyncio.Event
    """Set when the result can be masked."""

    roster: pb.Roster | None = None
    content: asyncio.Future[Content] | None = None
    """The content to upload. It is created once, so that repeated uploads have the same bytes."""


@dataclass(frozen=True)
class ComparedTerms:
    """The terms that a learner with an identity key checks to be equal at all learners of a sum."""

    for_sums: str = ""
    for_training: str = ""
    """The terms that decide what a learner's values mean."""

    @classmethod
    def of(cls, terms: Terms) -> ComparedTerms:
        privacy = terms.differential_privacy or pb.DifferentialPrivacy()
        # `stable_split` is not compared, because a site keeps the split that it has stored.
        common = [terms.table, terms.analyses, privacy.epsilon, privacy.delta, privacy.clip_norm]
        common += [privacy.noise_multiplier, privacy.persons]
        if privacy.colluders:
            # By the UID, a site's budget recognises two of its learners in one sum.
            common += [privacy.colluders, terms.federation_uid]

        # A learner that joins during the sums may know statistics that the others do not have yet.
        with_statistics = [*common, terms.statistics, terms.preparation]
        return cls(for_sums=json.dumps(common), for_training=json.dumps(with_statistics))


class Masks(Protection):
    """Masks the results of one learner."""

    def __init__(
        self,
        terms: pb.SecureAggregation,
        threads: int,
        warn: Warn,
        identities: Identities | None = None,
        comparison: ComparedTerms | None = None,
        *,
        colluders: int = 0,
    ) -> None:
        """Set up masking on these terms.

        `identities` is given if this learner knows the others' identity keys. `colluders` is above 0 if the learners
        share the noise.
        """
        self._colluders = colluders
        self._terms = terms
        self._identities = identities
        self._comparison = comparison or ComparedTerms()
        self._threads = threads
        self._warn = warn
        self._session: _Session | None = None
        self._following: _Session | None = None

    def for_sums(self) -> Masks:
        """Return masks with sessions of their own, so that a sum does not end the session of a training."""
        return Masks(self._terms, 1, self._warn, self._identities, self._comparison, colluders=self._colluders)

    def begin(self, task_id: str) -> pb.LearnerMessage:
        """Create and announce the keys of a TRAIN task that has arrived, unless it already has some."""
        if self._session is None or self._session.task_id != task_id:
            prepared = self._following
            self._following = None
            if prepared is not None and prepared.task_id == task_id:
                self._session = prepared
            else:
                self._session = self._new_session(task_id)
        return pb.LearnerMessage(masking=self._session.reply)

    def _new_session(self, task_id: str) -> _Session:
        secrets = LearnerSession(self._identities)
        reply = pb.MaskingReply(task_id=task_id, keys=to_message(secrets.announcement))
        return _Session(task_id, secrets, reply, asyncio.Event())

    def prepare_sum(self, following: pb.FollowingSum) -> pb.MaskingReply | None:
        if not following.HasField("roster"):
            self._following = self._new_session(following.task_id)
            return self._following.reply
        try:
            reply = self._reply(self._following, following.task_id, pb.MaskingStep(roster=following.roster))
        except SecureAggregationError:
            return None  # The controller repeats the exchange after the question, and then learns the reason.
        return reply and reply.masking

    def unacknowledged(self) -> pb.LearnerMessage | None:
        return None if self._session is None else pb.LearnerMessage(masking=self._session.reply)

    def respond(self, step: pb.Task) -> pb.LearnerMessage | None:
        return self._reply(self._session, step.task_id, step.masking)

    def opens_sum(self, step: pb.Task) -> bool:
        return step.masking.HasField("contributors")

    def _reply(self, session: _Session | None, task_id: str, step: pb.MaskingStep) -> pb.LearnerMessage | None:
        """Return the response to the controller's next step; None if it needs none. Steps may be repeated after an
        interrupted stream. Raises SecureAggregationError."""
        if session is None or session.task_id != task_id:
            raise SecureAggregationError("the keys are gone: this learner was restarted, or has a newer task")
        match step.WhichOneof("step"):
            case "roster" if session.roster is None:
                if step.roster.min_contributors < self._terms.min_contributors:
                    raise SecureAggregationError(
                        f"the controller would unmask sums of {step.roster.min_contributors} updates, and this learner "
                        f"has agreed to at least {self._terms.min_contributors}"
                    )
                if step.roster.clipping_range not in (0, *RANGES):
                    raise SecureAggregationError(f"the roster has the unknown range {step.roster.clipping_range:g}")
                shares = session.secrets.share(_roster(step.roster), step.roster.position)
                session.roster = step.roster
                session.reply = pb.MaskingReply(task_id=task_id, shares=_shares(shares))
            case "shares" if not session.exchanged.is_set():
                session.secrets.accept({share.position: share.content for share in step.shares.shares})
                session.exchanged.set()
                return None
            case "contributors" if self._identities is not None and not step.contributors.confirmations:
                signature = session.secrets.confirm(step.contributors.positions)
                return pb.LearnerMessage(masking=pb.MaskingReply(task_id=task_id, confirmed=signature))
            case "contributors":
                confirmations = {share.position: share.content for share in step.contributors.confirmations}
                opened = session.secrets.answer(step.contributors.positions, confirmations)
                # This reply is not kept for resending after a broken stream. The round may have begun again, and the
                # controller would then learn two sums that can differ by one learner.
                return pb.LearnerMessage(masking=pb.MaskingReply(task_id=task_id, opened=_shares(opened)))
            case "shares":
                return None
        return pb.LearnerMessage(masking=session.reply)

    @property
    def keeps_late_results(self) -> bool:
        return True

    @property
    def compares_trainings(self) -> bool:
        return self._identities is not None

    async def describe_training(self, task: pb.Task, model: Buffer, layout: Layout) -> tuple[str | float, ...]:
        """Return what learners with identity keys confirm to each other. The last value is the round."""
        if self._identities is None:
            return ()
        digest = await asyncio.to_thread(model_digest, task.frozen_sha256, model, layout)
        training = task.training
        # The number of steps may differ between learners. `_weight` requires at least one.
        settings = digest, training.batch_size, training.learning_rate, training.proximal_mu
        return (*settings, "gradient step", task.round) if task.gradient_step else (*settings, task.round)

    def _statement(self, session: _Session, task: tuple[str | float, ...]) -> str:
        """Return, as JSON, the settings that all contributors must agree on: `task` and those that weight updates.

        By giving learners different settings, a controller could make all updates but one negligible in the sum.
        """
        assert session.roster is not None
        terms = self._terms
        clipping_range = self._range(session.roster)
        weighting = [session.roster.largest_examples, clipping_range, terms.clip_norm, terms.local_momentum]
        return json.dumps([*task, *weighting, *session.roster.shifts])

    def _range(self, roster: pb.Roster) -> float:
        """Return the largest magnitude of a value in the session with this roster."""
        return roster.clipping_range or self._terms.clipping_range

    async def protect(self, result: Result, encoder: UpdateEncoder) -> Result:
        """Return the masked result, once the keys have been exchanged."""
        if result.initial:
            return result  # Version 0 is public. It contains no training: see `PreparedLearner.untrained`.
        session = self._session
        if session is None or session.task_id != result.task_id:
            raise SecureAggregationError(f"there are no keys to mask the result of task {result.task_id}")

        await session.exchanged.wait()
        if session.content is None:
            self._claim_share(session, result)
            session.content = asyncio.ensure_future(asyncio.to_thread(self._mask, session, result, encoder))
        content = await asyncio.shield(session.content)

        report = copy(result.report)
        report.attestation = session.secrets.attest()
        return replace(result, content=content, report=report)

    def _claim_share(self, session: _Session, result: Result) -> None:
        """With shared noise, check that the update has its share of the noise, and that the roster fits it."""
        assert session.roster is not None
        if result.share is not None:
            if any(shift > 0 for shift in session.roster.shifts):
                raise SecureAggregationError("the roster asks to round a share of the noise a second time")
            most_shares = self._terms.min_contributors - self._colluders
            result.share.claim(result.report.examples, len(session.roster.members), most_shares)
        elif self._colluders:
            raise SecureAggregationError("this learner's update lacks its share of the noise")

    def protect_sum(self, task_id: str, question: str, words: NDArray[np.uint32]) -> NDArray[np.uint32]:
        session = self._session_of_sum(task_id)
        masked = words.copy()
        told = Told(self._statement(session, (question,)), self._comparison.for_sums)
        session.secrets.mask(masked, self._threads, told)
        return masked

    def attest_sum(self, task_id: str) -> bytes:
        return self._session_of_sum(task_id).secrets.attest()

    def _session_of_sum(self, task_id: str) -> _Session:
        session = self._session
        if session is None or session.task_id != task_id or session.roster is None:
            raise SecureAggregationError(f"there are no keys to mask the values of task {task_id}")
        return session

    def _mask(self, session: _Session, result: Result, encoder: UpdateEncoder) -> Content:
        """Return the upload of a result: its update as integers, packed if the roster asks for that, and masked."""
        assert session.roster is not None
        # The update stays as it is: if the controller restarts, it is masked again, with new keys.
        section = encoder.transfer_memory.zeros(encoder.uploads.nbytes + 4 * SPARE_WORDS)  # A word has 4 bytes.
        vector = masked_values(section)[:-SPARE_WORDS]
        self._write_integers(session.roster, result, encoder.layout, vector)

        told = self._told(session, result, encoder.layout)
        packing = _packing(session.roster, encoder)
        if packing is not None:
            vector = packing.pack(masked_values(section))
        session.secrets.mask(vector, self._threads, told, packing is not None)
        return Content.of(pb.UPLOAD_KIND_UPDATE, masked_sections(encoder.layout, packing), section[: vector.nbytes])

    def _write_integers(self, roster: pb.Roster, result: Result, layout: Layout, vector: NDArray[np.uint32]) -> None:
        """Write the weighted update to `vector` as the integers that are masked.

        Values beyond a range that the spec sets are clipped, with a warning. Without such a range, they raise
        RangeExceededError.
        """
        (update,) = result.content.buffers
        clipping_range = self._range(roster)
        quantisation = Quantisation(clipping_range, len(roster.members))
        largest_examples = roster.largest_examples
        weight = self._weight(result.report, largest_examples)

        clipped_count = 0
        for segment, part in masked_parts(layout):
            values = segment.of(update)
            if is_quantised(segment) and result.share is not None:
                result.share.write(layout, segment, vector[part])
            elif is_quantised(segment):
                clipped_count += quantisation.quantise(values, weight, vector[part], result.content.scale)
            elif (index := fixed_point.first_overflow(values)) is not None:
                raise SecureAggregationError(
                    f"tensor '{layout.tensor_at(segment, index)}' has a value that is not finite or beyond "
                    f"±{fixed_point.LARGEST:.2g}, and cannot be masked; if it is constant, do not send it"
                )
            else:
                # These values are not changes and do not grow with the number of steps, so FedNova does not divide
                # them.
                fixed_point.split(values, relative_weight(result.report.examples, largest_examples), vector[part])

        if not clipped_count:
            return
        if not roster.clips:
            raise RangeExceededError(
                f"values changed by more than {clipping_range:g}, which is the range of the masks; lower the learning "
                "rate, or set a larger privacy.secureAggregation.clippingRange"
            )
        self._warn(
            "ValuesClipped",
            f"values that changed by more than {clipping_range:g} were clipped; lower the learning rate, or start a "
            "federation without privacy.secureAggregation.clippingRange",
            private=f"{clipped_count} of {len(vector)} values",
        )

    def _told(self, session: _Session, result: Result, layout: Layout) -> Told:
        """Return what this learner was told for the result's training, which all contributors must agree on."""
        shared_step = () if result.share is None else astuple(result.share.step)
        # The round decides the learning rate of a schedule.
        settings = result.trained_from[:-1]
        round_number = result.trained_from[-1:]
        terms = json.dumps([self._comparison.for_training, _structure(layout, result), *round_number])
        return Told(self._statement(session, (*settings, *shared_step)), terms)

    def _weight(self, report: pb.TrainingReport, largest: int) -> float:
        """Return the weight of an update in the masked sum: its relative number of examples, normalised for FedNova."""
        if report.batches < 1:
            raise SecureAggregationError("an update without a batch of training hides nobody in the sum")
        weight = relative_weight(report.examples, largest)
        if self._terms.HasField("local_momentum"):
            weight /= accumulated_steps(report.batches, self._terms.local_momentum)
        return weight


def _structure(layout: Layout, result: Result) -> list[object]:
    """Describe which values of an update are trained, and which have the same noise, for learners to compare.

    If only one learner trained a tensor, a sum would show its update. Names are left out, because learners may have
    their own.
    """
    segments = [(str(segment.dtype), segment.elements, is_quantised(segment)) for segment in layout.segments]
    return [segments, [] if result.share is None else result.share.copies(layout)]


def _packing(roster: pb.Roster, encoder: UpdateEncoder) -> Packing | None:
    """Return the packing into 16 bits that the roster asks for, if any. Raises SecureAggregationError."""
    if roster.shifts and not encoder.transport.packs:
        raise SecureAggregationError("the controller asks for 16 bits, and this learner has agreed to codec Float32")
    return packing_of(encoder.layout, tuple(roster.shifts), roster.session)


def _roster(message: pb.Roster) -> Roster:
    return Roster(message.session, tuple(map(from_message, message.members)), message.min_contributors)


def _shares(contents: Mapping[int, bytes]) -> pb.Shares:
    return pb.Shares(shares=[pb.Share(position=position, content=content) for position, content in contents.items()])
