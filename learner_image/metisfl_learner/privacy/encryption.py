"""The base class of the schemes that encrypt updates and model versions with the learners' shared model key."""

import asyncio
import weakref
from abc import abstractmethod
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from metisfl.encryption.errors import EncryptionError
from metisfl.encryption.keys import ModelKey
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.layout import Buffer, Layout
from metisfl_learner.privacy.protection import Protection
from metisfl_learner.terms import Terms
from metisfl_learner.updates.encoder import Content, UpdateEncoder
from metisfl_learner.updates.results import ReceivedModel, Result


class Encrypted(Protection):
    """A protection that encrypts with the model key. Only version 0 and frozen tensors are sent and received in the
    clear."""

    def __init__(self, key: ModelKey, terms: Terms) -> None:
        assert terms.encryption is not None
        self._key = key
        self._terms = terms
        self._weighting = terms.encryption.weighting
        self._contents: dict[int, asyncio.Future[Content]] = {}
        """The encrypted contents, by the id of the clear content, for as long as that exists. Repeated uploads must
        have the same bytes."""

    @abstractmethod
    def encrypt(self, result: Result, layout: Layout) -> Buffer:
        """Return the bytes for the whole model in `result.content`. Called in a thread. Raises EncryptionError."""

    @abstractmethod
    def decrypt(self, content: Buffer, version: int, layout: Layout) -> Buffer:
        """Return a version as a flat buffer. Called in a thread. Raises EncryptionError."""

    def weight(self, report: pb.TrainingReport) -> float:
        """Return the weight of an update in the mean. Raises EncryptionError."""
        weights = {"TrainingExamples": report.examples, "CompletedBatches": report.batches, "Participants": 1}
        if self._weighting not in weights:
            raise EncryptionError(f"this learner's release does not know aggregation.weighting {self._weighting}")
        return float(weights[self._weighting])

    async def protect(self, result: Result, encoder: UpdateEncoder) -> Result:
        """Return the result with encrypted content. It is encrypted only once, however often it is uploaded."""
        if result.initial:
            return result  # Version 0 is public. It contains no training: see `PreparedLearner.untrained`.
        content_id = id(result.content)
        if content_id not in self._contents:
            encrypting = asyncio.to_thread(self._encrypted_content, result, encoder)
            self._contents[content_id] = asyncio.ensure_future(encrypting)
            weakref.finalize(result.content, self._contents.pop, content_id)

        # If this upload is cancelled, the encryption continues for the next attempt.
        content = await asyncio.shield(self._contents[content_id])
        return replace(result, content=content, encrypted=True)

    def _encrypted_content(self, result: Result, encoder: UpdateEncoder) -> Content:
        return Content.of(pb.UPLOAD_KIND_MODEL, encoder.uploads, self.encrypt(result, encoder.layout))

    async def read(self, received: ReceivedModel, version: int, layout: Layout) -> ReceivedModel:
        if version == 0:
            return received
        try:
            return ReceivedModel(await asyncio.to_thread(self.decrypt, received.model, version, layout))
        except EncryptionError as error:
            raise EncryptionError(f"version {version} cannot be used: {error}") from error

    def protect_sum(self, task_id: str, question: str, words: NDArray[np.uint32]) -> NDArray[np.uint32]:
        """Return the words unchanged: the controller computes the statistics of tables, as it does without
        encryption."""
        return words
