"""The interface between the session and a scheme that hides updates or whole models from the controller."""

import hashlib
from abc import ABC, abstractmethod

import numpy as np
from numpy.typing import NDArray

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.layout import Buffer, Layout
from metisfl_learner.updates.encoder import UpdateEncoder
from metisfl_learner.updates.results import ReceivedModel, Result

STEP_KINDS = frozenset({pb.TASK_KIND_MASKING})
"""Kinds of tasks that are steps of a protection's own protocol. They do not interrupt the task in progress."""


class Protection(ABC):
    """The base class of the schemes that hide updates or models from the controller.

    Every upload passes through `protect`, and every downloaded version through `read`. The other methods are for
    schemes that exchange messages, and do nothing by default. All are called on the event loop.
    """

    @abstractmethod
    async def protect(self, result: Result, encoder: UpdateEncoder) -> Result:
        """Return what to upload for a result that `encoder` has created, with the same bytes in every call for one
        task. Raises SecureAggregationError or EncryptionError if the result must not be sent."""

    @abstractmethod
    def protect_sum(self, task_id: str, question: str, words: NDArray[np.uint32]) -> NDArray[np.uint32]:
        """Return the protected form of `words`, this learner's part of an exact sum (`metisfl.wire.sums`).

        Call this after the task's key exchange has finished. Raises SecureAggregationError.
        """

    def attest_sum(self, task_id: str) -> bytes:
        """Return the signature to send with what `protect_sum` has returned, if the learner has an identity key."""
        return b""

    def prepare_sum(self, following: pb.FollowingSum) -> pb.MaskingReply | None:
        """Take a step of the key exchange for the next sum, before its question arrives.

        Returns the reply, or None if this learner declines.
        """
        return None

    async def read(self, received: ReceivedModel, version: int, layout: Layout) -> ReceivedModel:
        """Return the model in a downloaded version. Raises EncryptionError."""
        return received

    def for_sums(self) -> Protection:
        """Return the protection for exact sums, such as the statistics of tables."""
        return self

    def begin(self, task_id: str) -> pb.LearnerMessage | None:
        """Return the message that starts the exchange of a TRAIN task or of a question for a sum, which has just
        arrived."""
        return None

    def respond(self, step: pb.Task) -> pb.LearnerMessage | None:
        """Return the reply to a task of one of STEP_KINDS. Raises SecureAggregationError."""
        return None

    def opens_sum(self, step: pb.Task) -> bool:
        """Return whether the reply to this step helps the controller to read the sum that contains the task's
        result."""
        return False

    def unacknowledged(self) -> pb.LearnerMessage | None:
        """Return a message to send again after the Tasks stream was interrupted."""
        return None

    @property
    def keeps_late_results(self) -> bool:
        """Whether a result whose upload was late may be needed for a task that continues it, and has yet to arrive."""
        return False

    @property
    def compares_trainings(self) -> bool:
        """Whether learners make sure that they have trained from the same model, with `describe_training`."""
        return False

    async def describe_training(self, task: pb.Task, model: Buffer, layout: Layout) -> tuple[str | float, ...]:
        """Return the value of `Result.trained_from` for a training that starts from `model`."""
        return ()


class Clear(Protection):
    """The protection that changes nothing, so the controller can read each upload."""

    async def protect(self, result: Result, encoder: UpdateEncoder) -> Result:
        return result

    def protect_sum(self, task_id: str, question: str, words: NDArray[np.uint32]) -> NDArray[np.uint32]:
        return words


def model_digest(frozen_sha256: bytes, model: Buffer, layout: Layout) -> str:
    """Return a SHA-256 digest that identifies the model that a training starts from, with its frozen tensors."""
    digest = hashlib.sha256(frozen_sha256)
    for segment in layout.segments:
        # As bytes, because the buffer protocol has no format for bfloat16.
        digest.update(segment.of(model).view("uint8").data)
    return digest.hexdigest()
