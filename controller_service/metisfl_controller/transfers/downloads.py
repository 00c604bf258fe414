"""Downloads, encoded once for all learners: versions of the global model, its frozen tensors, and a swarm's updates."""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.wire import frames
from metisfl.wire.compression import Zstd
from metisfl.wire.layout import Buffer
from metisfl.wire.sections import Sections
from metisfl.wire.unsent import FrozenSection
from metisfl_controller.aggregation.mapped import mapped_file
from metisfl_controller.transfers.chunks import Chunk, Chunks, Join, MappedChunks, RetiredError, bytes_of, chunks_of


@dataclass(frozen=True)
class Attachment:
    """A download that is sent with a task. `pieces` are appended to the serialised task, and `payload` is the size of
    the chunks' payloads on the wire."""

    pieces: list[bytes]
    payload: int


class Download:
    """Encoded sections that learners can download as a stream of messages.

    The messages are normally created once, immediately, and kept in memory. If `contents` are large or mapped files,
    or with `on_demand`, the contents are kept instead, and the messages are created while they are sent. `join` puts
    together the messages that are kept.
    """

    def __init__(
        self,
        what: str,
        header: pb.DownloadHeader,
        contents: Sequence[Buffer],
        packer: Zstd | None = None,
        *,
        on_demand: bool = False,
        join: Join = bytes_of,
    ) -> None:
        self._what = what
        self._sizes = [section.encoded_bytes for section in header.sections]
        self._header = frames.encode(pb.DownloadResponse(header=header))
        make: Callable[..., Chunks] = MappedChunks if on_demand else partial(chunks_of, join=join)
        self._chunks = [make(number, content, packer) for number, content in enumerate(contents)]
        self.contents = contents if on_demand else ()
        """The encoded sections, with `on_demand`. They must not be changed."""
        self._retired = False
        self._attachment: Attachment | None = None

    @property
    def nbytes(self) -> int:
        """Size of the header and the sections, before compression."""
        return len(self._header) + self.payload_bytes

    @property
    def payload_bytes(self) -> int:
        """Size of the sections, before compression."""
        return sum(self._sizes)

    def problem(self, offsets: Sequence[int]) -> str | None:
        """Return why a download cannot be resumed at these offsets, or None if it can.

        There is one offset for each section, and missing ones mean 0.
        """
        sizes = self._sizes
        if len(offsets) <= len(sizes) and all(map(frames.is_border, offsets, sizes, strict=False)):
            return None
        count = f"{len(sizes)} sections" if len(sizes) > 1 else "one section"
        nbytes = " and ".join(map(str, sizes))
        return f"offsets {list(offsets)[:5]} are not a border between chunks of {count} of {nbytes} bytes"

    async def attachment(self) -> Attachment:
        """Return the whole download in the form that is attached to a task. It is created once. Raises RetiredError."""
        if self._attachment is None:
            chunks = [chunk async for chunk in self.chunks(())]
            pieces = frames.attachment(pb.Task.DOWNLOAD_FIELD_NUMBER, [bytes(chunk.message) for chunk in chunks])
            # Callers that have waited for the chunks together get the same pieces, which transfer processes recognise.
            self._attachment = self._attachment or Attachment(pieces, sum(chunk.payload for chunk in chunks))
        return self._attachment

    def retire(self) -> None:
        """Interrupt the current downloads, because the memory is needed. They can be resumed."""
        self._retired = True
        for chunks in self._chunks:
            chunks.retire()

    async def chunks(self, offsets: Sequence[int], names: Mapping[str, str] | None = None) -> AsyncIterator[Chunk]:
        """Yield the messages of the download, from these offsets on. The first and the last have no payload.

        `names` has the receiver's names for tensors, where they differ. Raises RetiredError if the download is
        interrupted.
        """
        yield Chunk(frames.encode(self._header_with(names)) if names else self._header)

        # Sections without an offset are sent from their beginning.
        starts = [*offsets, *[0] * (len(self._chunks) - len(offsets))]
        for chunks, start in zip(self._chunks, starts, strict=True):
            async for chunk in chunks.stream(start):
                if self._retired:
                    raise RetiredError(f"{self._what} is not kept in memory any more; go on")
                yield chunk

        checksums = [await chunks.checksum() for chunks in self._chunks]
        yield Chunk(frames.encode(pb.DownloadResponse(finish=model_pb2.Finish(section_checksums=checksums))))

    def _header_with(self, names: Mapping[str, str]) -> pb.DownloadResponse:
        response = pb.DownloadResponse.FromString(self._header)
        for section in response.header.sections:
            for tensor in section.layout.tensors:
                tensor.name = names.get(tensor.name, tensor.name)
        return response


class GlobalModel(Download):
    """One version in encoded form."""

    def __init__(
        self,
        version: int,
        sections: Sections,
        contents: Sequence[Buffer],
        packer: Zstd | None = None,
        *,
        on_demand: bool = False,
        join: Join = bytes_of,
    ) -> None:
        self.version = version
        self.sections = sections
        header = pb.DownloadHeader(model_version=version, sections=sections.announce())
        super().__init__(f"model version {version}", header, contents, packer, on_demand=on_demand, join=join)

    async def has_weights_of(self, other: GlobalModel) -> bool:
        """Whether learners receive the same weights from both versions. It compares the checksums of chunks up to the
        first difference, which is usually in the first chunk."""
        others = other._chunks[0].checksums()
        async for checksum in self._chunks[0].checksums():
            if checksum != await anext(others):
                return False
        return True

    async def keep_checksums(self) -> None:
        """Let `has_weights_of` work even after `retire`."""
        await self._chunks[0].checksum()


class HeldDownload(Download):
    """A step towards the held model of a version: see `HeldStep` in controller.proto."""

    def __init__(
        self,
        version: int,
        step: pb.HeldStep,
        sections: Sections | None,
        contents: Sequence[Buffer],
        packer: Zstd | None,
        join: Join = bytes_of,
    ) -> None:
        self.version = version
        self.step = step
        self.has_control = len(contents) > 1
        announced = None if sections is None else sections.announce()
        header = pb.DownloadHeader(model_version=version, sections=announced, held=step)
        # Few learners need the whole model, and the controller keeps it anyway.
        super().__init__(f"model version {version}", header, contents, packer, on_demand=not step.before, join=join)


def update_download(base_version: int, sections: Sections, content: Buffer) -> Download:
    """Return the download of a swarm's encrypted update, for the learner that merges."""
    header = pb.DownloadHeader(model_version=base_version, sections=sections.announce())
    return Download("the update", header, [content[: sections.nbytes]], on_demand=True)


def frozen_download(path: Path, nbytes: int) -> Download:
    """The file with the frozen tensors. It is read from disk for each learner. Raises OSError or ValueError."""
    header = pb.DownloadHeader(sections=FrozenSection(nbytes).announce())
    return Download("the file with the frozen tensors", header, [mapped_file(path, nbytes)])
