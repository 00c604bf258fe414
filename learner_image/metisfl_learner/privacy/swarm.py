"""The learner's part in a swarm: encrypts its updates, decrypts versions, and merges when it is its turn.

The controller says which updates to merge, and is not trusted with that. Each must be the result of the named task, for
this round, with the stated weight, and trained from the same model as this learner has.
"""

import asyncio
import weakref
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from metisfl.encryption import swarm
from metisfl.encryption.errors import EncryptionError
from metisfl.encryption.keys import ModelKey
from metisfl.encryption.swarm import Label
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Buffer, Layout
from metisfl_learner.privacy.encryption import Encrypted
from metisfl_learner.privacy.protection import model_digest
from metisfl_learner.terms import Terms
from metisfl_learner.updates.encoder import Content
from metisfl_learner.updates.mean import RunningMean
from metisfl_learner.updates.results import Result


class UpdateRefusedError(EncryptionError):
    """One of the updates of a MERGE task cannot be used."""

    def __init__(self, task_id: str, why: str) -> None:
        super().__init__(why)
        self.task_id = task_id


class _KeptUpdate(NamedTuple):
    label: Label
    model: Buffer


class Swarm(Encrypted):
    """The protection for topology Swarm."""

    def __init__(self, key: ModelKey, terms: Terms) -> None:
        super().__init__(key, terms)
        self._own: tuple[Label, weakref.ref[Content]] | None = None
        """This learner's latest update, which it need not download while it holds it."""

    @property
    def compares_trainings(self) -> bool:
        return True

    async def describe_training(self, task: pb.Task, model: Buffer, layout: Layout) -> tuple[str]:
        return (await asyncio.to_thread(model_digest, task.frozen_sha256, model, layout),)

    def encrypt(self, result: Result, layout: Layout) -> Buffer:
        uid = self._terms.federation_uid
        version = result.produces
        label = Label(uid, version)
        if not result.merged:
            weight = self.weight(result.report)
            label = Label(uid, version, task_id=result.task_id, weight=weight, base=str(result.trained_from[0]))
            self._own = label, weakref.ref(result.content)
        return swarm.encrypt(self._key, label, result.content.buffers[0], layout)

    def decrypt(self, content: Buffer, version: int, layout: Layout) -> Buffer:
        label, model = swarm.decrypt_version(self._key, content, layout, version)
        if label.federation_uid not in (self._terms.federation_uid, *self._terms.earlier_uids):
            raise EncryptionError("it belongs to another federation")
        return model

    async def merge(
        self,
        task: pb.Task,
        layout: Layout,
        download_update: Callable[[str], Awaitable[Buffer]],
        download_base: Callable[[], Awaitable[Buffer]],
        on_unchanged: Callable[[], None] = lambda: None,
    ) -> Buffer:
        """Return the mean of a MERGE task's updates, as a flat buffer.

        Only one downloaded update is in memory at a time. `on_unchanged` is called if the mean equals the previous
        version. Raises UpdateRefusedError and EncryptionError.
        """
        task_ids = {update.task_id for update in task.updates}
        if not task_ids or len(task_ids) < len(task.updates):
            raise EncryptionError("the task must name at least one update, and none twice")

        # Find the digest of the model that all updates must start from. This learner's own update saves a download.
        next_version = task.model_version + 1
        own_update = self._kept_update()
        if own_update is not None and own_update.label.task_id in task_ids and own_update.label.version == next_version:
            base = own_update.label.base
        else:
            (base,) = await self.describe_training(task, await download_base(), layout)

        mean = RunningMean(layout)

        def add(update: pb.StoredUpdate, label: Label, model: Buffer) -> None:
            expected = Label(self._terms.federation_uid, next_version, update.task_id, update.weight, base)
            if problem := _difference(label, expected) or _flaw(model, layout):
                raise EncryptionError(problem)
            # Any other weight would round the float64 values of an only update.
            mean.add(model, update.weight if len(task_ids) > 1 else 1.0)

        for update in task.updates:
            try:
                if own_update is not None and own_update.label.task_id == update.task_id:
                    await asyncio.to_thread(add, update, own_update.label, own_update.model)
                else:
                    content = await download_update(update.task_id)
                    label, model = await asyncio.to_thread(swarm.decrypt, self._key, content, layout)
                    await asyncio.to_thread(add, update, label, model)
                    del content, model  # so that the next download can use their memory
            except EncryptionError as error:
                raise UpdateRefusedError(update.task_id, str(error)) from error

        merged = await asyncio.to_thread(mean.result)
        if flaw := await asyncio.to_thread(_flaw, merged, layout):
            raise EncryptionError(f"in the mean, {flaw}: the learners' weights may have diverged")
        if (base,) == await self.describe_training(task, merged, layout):
            on_unchanged()
        return merged

    def _kept_update(self) -> _KeptUpdate | None:
        """Return this learner's latest update, or None if it has none in memory."""
        if self._own is None:
            return None
        label, content_reference = self._own
        content = content_reference()
        if content is None:
            return None
        return _KeptUpdate(label, content.buffers[0])


def _difference(found: Label, expected: Label) -> str | None:
    """Describe how an update differs from what the task says about it; None if it does not."""
    if not found.is_update:
        return "it is a version, and not an update"
    if found.federation_uid != expected.federation_uid:
        return "it belongs to another federation"
    if found.version != expected.version:
        return f"it is a replay from round {found.version}"
    if found.task_id != expected.task_id:
        return "it is the result of another task"
    if found.base != expected.base:
        return f"it was trained from another model than version {expected.version - 1}"
    if found.weight != expected.weight or not found.weight > 0:
        return f"the controller gives it weight {expected.weight:g}, and its learner another one"
    return None


def _flaw(model: Buffer, layout: Layout) -> str | None:
    """Describe why the values of a model cannot be used, or return None if they can."""
    return Encoding(layout, Codec.FLOAT32).flaw(model)
