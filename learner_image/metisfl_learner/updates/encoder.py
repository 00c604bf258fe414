"""Encodes trained models for uploads: the whole model, or the changes made by training, with the codec of the
federation."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import NamedTuple, Protocol

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.schemes import Scheme
from metisfl.wire import frames
from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Buffer, Layout
from metisfl.wire.reused_memory import ReusedMemory
from metisfl.wire.sections import Sections
from metisfl.wire.transport import Transport
from metisfl_learner.state.array_stores import ArrayStore, MemoryStore
from metisfl_learner.updates.control_variates import ControlVariate
from metisfl_learner.updates.error_feedback import ErrorFeedback
from metisfl_learner.updates.steps import ClipNorm, Encode, Subtract, Update, UpdateStep
from metisfl_learner.user_code.checks import DivergedError


class Announced(Protocol):
    """The description of sections in a header."""

    @property
    def sizes(self) -> Sequence[int]: ...

    def announce(self) -> Sequence[model_pb2.Section]: ...


@dataclass(frozen=True)
class Content:
    """Encoded sections with their checksums, which can be sent repeatedly."""

    kind: pb.UploadKind.ValueType
    sections: Announced
    buffers: tuple[Buffer, ...]
    checksums: tuple[int, ...]
    """The checksum of each section. It is empty for an update that has yet to be masked, or stays on this machine."""
    scale: float = 1.0
    """The `Update.scale` of an update that a protection has yet to convert."""

    @classmethod
    def of(cls, kind: pb.UploadKind.ValueType, sections: Announced, *buffers: Buffer) -> Content:
        return cls(kind, sections, buffers, tuple(frames.section_checksum(buffer.data) for buffer in buffers))


@dataclass(frozen=True)
class Stores:
    """Opens what a learner keeps between uploads: the residual of TopK, float32, and its control variate, as bytes.
    Only stores that are used are opened, because that reads the state directory for each task of a simulation."""

    residual: Callable[[], ArrayStore] = MemoryStore
    control: Callable[[], ArrayStore] = MemoryStore


class _ModelSections(NamedTuple):
    downloads: Sections
    uploads: Sections
    unprotected: Sections
    """The sections of an upload before the protection converts them."""
    whole: Sections


@lru_cache(maxsize=4)
def _sections_of(transport: Transport, layout: Layout) -> _ModelSections:
    """Return the sections of a model's transfers. They are cached, because each simulated task has a new encoder."""
    return _ModelSections(
        downloads=transport.download_sections(layout),
        uploads=transport.upload_sections(layout),
        unprotected=replace(transport, scheme=Scheme.CLEAR).upload_sections(layout),
        whole=Sections.of(Encoding(layout, Codec.FLOAT32)),
    )


class UpdateEncoder:
    """Encodes one learner's results."""

    def __init__(self, transport: Transport, layout: Layout, stores: Stores, *, checksums: bool = True) -> None:
        """Set up the encoding of a model with this layout. Results that cross no network need no `checksums`.

        Raises CodecError if the codec does not support the model, and LayoutError if the model cannot have control
        variates.
        """
        self.transport = transport
        self._has_checksums = checksums
        sections = _sections_of(transport, layout)
        self.downloads = sections.downloads
        """The sections of every version but the first: see `download_of`."""
        self.layout = layout
        self.uploads = sections.uploads
        """The sections of a training result when it is sent."""
        self._uploads = sections.unprotected
        self._whole = sections.whole
        feedback = ErrorFeedback(stores.residual()) if self._uploads.model.codec is Codec.TOPK else None
        control = self._uploads.control
        self.control = None if control is None else ControlVariate(control, layout, stores.control())
        self._upload_states = [state for state in (feedback, self.control) if state is not None]
        self.transfer_memory = ReusedMemory()
        """The memory of a download, which the encoded or masked result takes once the download is no longer used."""
        self._steps = _steps(transport, layout, feedback, self.transfer_memory)

    def download_of(self, version: int) -> Sections:
        return self.downloads if version else self.transport.of_version(0).download_sections(self.layout)

    def whole(self, model: Buffer) -> Content:
        """Encode a whole model without loss."""
        return Content.of(pb.UPLOAD_KIND_MODEL, self._whole, model)

    def trained(self, task_id: str, model: Buffer, base: Buffer, change: Buffer | None = None) -> Content:
        """Return the result of training from `base` to `model`, with the `change` of the control variate if there is
        one. Raises DivergedError if the codec cannot represent the changes.

        With secure aggregation, the update overwrites `model`, and is only for the protection to read.
        """
        update = Update(task_id, model, base)
        try:
            for step in self._steps:
                update = step.apply(update)
        except DivergedError:
            self.forget(task_id)
            raise
        kind = pb.UPLOAD_KIND_UPDATE if self.transport.updates else pb.UPLOAD_KIND_MODEL
        buffers = (update.values,) if change is None else (update.values, change)
        if self.transport.scheme.facts.masked or not self._has_checksums:
            return Content(kind, self._uploads, buffers, checksums=(), scale=update.scale)
        return Content.of(kind, self._uploads, *buffers)

    @property
    def stateful(self) -> bool:
        """Whether `accepted` has an effect."""
        return bool(self._upload_states)

    def accepted(self, task_id: str) -> None:
        """Apply the state of an upload that the controller has accepted. This may block while writing to disk."""
        for state in self._upload_states:
            state.accepted(task_id)

    def forget(self, task_id: str) -> None:
        """Discard the state of an upload that will not count."""
        for state in self._upload_states:
            state.forget(task_id)


def _steps(
    transport: Transport, layout: Layout, feedback: ErrorFeedback | None, memory: ReusedMemory
) -> list[UpdateStep]:
    """Return the steps for a transport, in order. Whole models need none."""
    if transport.scheme.facts.masked:
        # The protection's quantisation replaces the codec, and finds values that are not finite.
        clip = [ClipNorm(layout, transport.clip_norm)] if transport.clip_norm else []
        return [Subtract(layout), *clip]
    return [Encode(transport.upload(layout), feedback, memory)] if transport.updates else []
