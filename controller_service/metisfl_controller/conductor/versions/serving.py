"""Encodes new versions for learners, and keeps the base of their updates."""

import asyncio
from collections.abc import Callable, Mapping, Set
from dataclasses import dataclass, field
from functools import partial

import numpy as np

from metisfl.host.disks import disk_errors
from metisfl.wire.codecs import Codec, CodecError, Encoding
from metisfl.wire.layout import Buffer
from metisfl.wire.limits import GLOBAL_MODEL
from metisfl.wire.model_choice import ModelId
from metisfl_controller.aggregation.engine import Engine
from metisfl_controller.aggregation.kernels import conversions
from metisfl_controller.aggregation.mapped import tiles
from metisfl_controller.conductor.versions.held_models import Held, HeldModels
from metisfl_controller.conductor.versions.served_versions import ServedVersions
from metisfl_controller.state.parts.checkpoints import Checkpoints
from metisfl_controller.state.parts.model_format import ModelFormat
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.records import DiskFailedError
from metisfl_controller.transfers.chunks import Join, bytes_of
from metisfl_controller.transfers.downloads import GlobalModel

_COMPARED_BYTES = 1 << 20
"""Models are compared in pieces of this size. The first piece usually differs."""


@dataclass(frozen=True)
class Encoded:
    """A version that is not served yet: the model, and its encoded form."""

    model: Buffer
    travelling: GlobalModel
    held: Held | None = None


@dataclass(eq=False)
class Serving:
    """The newest version, in full precision and in encoded form.

    Learners upload differences to the model as they have received it, which the codec may have rounded. The controller
    adds them to the version itself. If it added them to the rounded model, the next download would round every change
    of less than half a step away again, and fine-tuning consists of such changes.

    `on_request`: learners only train on given models, and never on the versions that result from that.
    `in_process`: learners read the contents of downloads directly, as in a simulation, so no messages are prepared.
    """

    engine: Engine
    model_format: ModelFormat
    checkpoints: Checkpoints
    store_thread: StoreThread
    on_request: bool = False
    in_process: bool = False
    join: Join = bytes_of
    """Puts together the messages of the downloads that all learners get."""
    base: Buffer | None = field(default=None, init=False)
    """The version that updates are added to. None if learners upload whole models and the rule does not need it."""
    served: ServedVersions = field(init=False)
    _others: dict[tuple[str, bool], ServedVersions] = field(default_factory=dict, init=False)
    """Named and unrounded models, which are read on request, by their name and by whether they are unrounded."""

    def __post_init__(self) -> None:
        transport = self.model_format.transport
        held = HeldModels(self.model_format.allocate, transport.packer, self.join) if transport.holds else None
        self.served = ServedVersions(self._read_back, held)

    async def encode(
        self, version: int, model: Buffer, control: Buffer | None = None, *, given: bool = False
    ) -> Encoded:
        """Encode a version for learners to download, while it is being committed.

        `control` is the control variate to send with it. `given` says that an aggregator has supplied the model. Raises
        CodecError if the codec cannot represent the model.
        """
        sections = self.model_format.download_of(version)
        transport = self.model_format.transport
        encoding = sections.model

        # The previous base is no longer needed, because its round has closed.
        self.base = None
        content = await self._in_codec(encoding, model, self.model_format.allocate)
        # A mean of finite models is finite. A model plus a mean of updates may not be, and neither may its narrower
        # form.
        if transport.updates and (flaw := await self.engine.flaw(encoding, content)):
            raise CodecError(_encoding_error(encoding, flaw))

        contents = (content,) if control is None else (content, control)
        on_demand = transport.holds or self.in_process
        travelling = GlobalModel(version, sections, contents, transport.packer, on_demand=on_demand, join=self.join)
        if self.served.held is None or (self.on_request and not given):
            return Encoded(model, travelling)
        held = await self.served.held.following(version, sections, *contents)
        return Encoded(model, travelling, held)

    def begin(self, version: Encoded, *, keep_base: bool) -> None:
        """Serve a committed version as the newest one.

        Its model becomes the `base` if learners upload differences, or if `keep_base` is set.
        """
        if keep_base or self.model_format.transport.updates:
            self.base = version.model
        self.served.add(version.travelling)
        if self.served.held is not None and version.held is not None:
            self.served.held.add(version.held)

    async def make_room(self) -> None:
        """Free the newest version for the next one, if the memory holds only one. It is then served from its file."""
        layout, latest, newest = self.model_format.layout, self.checkpoints.latest, self.served.newest
        assert layout is not None
        assert latest is not None
        if newest is not None and latest.stored and self.model_format.memory.holds_one_model(layout):
            await newest.keep_checksums()
            self.served.free(newest.version)

    def keep(self, versions: Set[int]) -> None:
        """Stop serving all versions except `versions`, which are still in use."""
        for served in (self.served, *self._others.values()):
            served.keep(versions)

    async def model(self, model: ModelId, *, unrounded: bool) -> GlobalModel | None:
        """Return a model for download, or None if it is not served. Raises StateError and OSError.

        With `unrounded`, it is in full precision, for final metrics.
        """
        if model.is_global and not unrounded:
            return await self.served.of(model.version)
        read = partial(self._read_unrounded if unrounded else self._read_back, name=model.name)
        return await self._others.setdefault((model.name, unrounded), ServedVersions(read)).of(model.version)

    async def check_named(self, models: Mapping[str, Buffer]) -> None:
        """Raise CodecError if a named model is outside the range of Float16, the only codec with a narrow range."""
        if not models or (encoding := self.model_format.download_of(1).model).codec is not Codec.FLOAT16:
            return
        for name, model in models.items():
            content = await self._in_codec(encoding, model, self.model_format.allocate_mapped)
            if flaw := await self.engine.flaw(encoding, content):
                raise CodecError(f"'{name}': {_encoding_error(encoding, flaw)}")

    async def _in_codec(self, encoding: Encoding, model: Buffer, allocate: Callable[[int], Buffer]) -> Buffer:
        if encoding.codec.lossless:
            return model
        return await self.engine.run(lambda: conversions.encode(encoding, model, allocate(encoding.nbytes)))

    async def _read_back(self, version: int, name: str = GLOBAL_MODEL) -> GlobalModel | None:
        """Encode a version from its file, with the same result as before. Raises StateError."""
        with disk_errors(self.store_thread.directory, DiskFailedError):
            model = await self.checkpoints.read_mapped(ModelId(version, name))
            if model is None:
                return None

            sections = self.model_format.download_of(version)
            transport = self.model_format.transport
            contents = [await self._in_codec(sections.model, model, self.model_format.allocate_mapped)]
            if sections.control is not None:
                # Learners do not train from older versions, but only evaluate them, which needs no control variate.
                contents.append(await asyncio.to_thread(self.model_format.allocate_mapped, sections.control.nbytes))
            return GlobalModel(version, sections, contents, transport.packer, on_demand=self.in_process)

    async def _read_unrounded(self, version: int, name: str) -> GlobalModel | None:
        """Return a version in full precision. A mapped file is preferred to the base, which a slow download would keep
        in memory. Raises StateError."""
        latest = self.checkpoints.latest
        base = self.base if latest is not None and latest.version == version and name == GLOBAL_MODEL else None
        with disk_errors(self.store_thread.directory, DiskFailedError):
            mapped_model = await self.checkpoints.read_mapped(ModelId(version, name))
        model = base if mapped_model is None else mapped_model
        if model is None:
            return None
        sections = self.model_format.download_of(version).unrounded()
        return GlobalModel(version, sections, [model], self.model_format.transport.packer, on_demand=self.in_process)

    async def may_hide_change(self, model: Buffer) -> bool:
        """Return whether `model` differs from the newest version, but the codec may round both to the same download.

        Call this before `encode`, which frees the newest version.
        """
        base = self.base
        if base is None or self.model_format.transport.codec.for_downloads.lossless:
            return False
        return await self.engine.run(lambda: _differ(model, base))


def _differ(one: Buffer, other: Buffer) -> bool:
    """Return whether two buffers differ, comparing them piece by piece up to the first difference."""
    pieces = tiles(min(one.size, other.size), read=[one, other], tile=_COMPARED_BYTES)
    return any(not np.array_equal(one[start:stop], other[start:stop]) for start, stop in pieces)


def _encoding_error(encoding: Encoding, flaw: str) -> str:
    hint = "the learners' weights may have diverged"
    if encoding.codec is Codec.FLOAT16:
        hint = "its largest value is 65504, so set spec.transport.codec to BFloat16 or Float32"
    return f"the model cannot travel in {encoding.codec}: {flaw} there; {hint}"
