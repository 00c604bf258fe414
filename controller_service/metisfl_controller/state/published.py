"""The published form of versions: one safetensors file with all tensors, including unsent ones.

The file of a version only contains tensors that are sent in every round, and frozen tensors have a separate file. The
published file is assembled from both while it is read, so it needs no disk space. Frozen tensors come first, so that
their part of the checksum is only computed once.

Its header differs from that of the version's file, so each has its own SHA-256, and archives contain both. A new
version is not read back for that: both are computed from memory, side by side, while its file is written.
"""

import hashlib
import io
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any, BinaryIO

from numpy.typing import NDArray

from metisfl.archive.manifest import FROZEN_FILE
from metisfl.wire.layout import Layout, TensorSpec
from metisfl.wire.model_files import published_metadata
from metisfl.wire.tensor_files import PIECE_BYTES, header, nbytes_of, pieces, read_header, widest_first
from metisfl.wire.unsent import UnsentTensors
from metisfl_controller.aggregation.mapped import release
from metisfl_controller.state.models import read_metadata
from metisfl_controller.state.records import PublishedFile

_BUFFER_BYTES = 1 << 20


@dataclass(frozen=True)
class _Span:
    """A range of bytes in a file."""

    file: BinaryIO
    start: int
    nbytes: int


class PublishedForm:
    """Assembles the published files of one model's versions, whose own files are in `directory`."""

    def __init__(self, layout: Layout, unsent: UnsentTensors, directory: Path) -> None:
        self._directory = directory
        self._frozen = unsent.frozen
        frozen = widest_first(unsent.frozen.layout.tensors) if unsent.frozen else []
        travelling = widest_first(layout.tensors)
        whole = unsent.whole(layout)
        self._frozen_ties = unsent.tied_to(tensor.name for tensor in frozen)
        self._travelling_ties = unsent.tied_to(tensor.name for tensor in travelling)

        # The order of the tensors in the published file.
        names = [
            *(tensor.name for tensor in frozen),
            *self._frozen_ties,
            *(tensor.name for tensor in travelling),
            *self._travelling_ties,
        ]
        self._tensors = [whole[name] for name in names]
        self._travelling = [*(tensor.name for tensor in travelling), *self._travelling_ties.values()]
        """The names of the version's tensors in the order in which they are published, with repeats for ties."""

        self._frozen_header = header(frozen, {})
        self._frozen_bytes = _total_bytes(frozen)
        self._tied_bytes = _total_bytes(whole[name] for name in self._frozen_ties)
        self._tensor_bytes = _total_bytes(whole.values())
        self._prefix_digests: dict[bytes, Any] = {}
        """For each header, the hash of everything before the first tensor that is sent in every round. Headers only
        differ in the input names, which rarely change."""

    def open(self, version: Path) -> BinaryIO:
        """The published file of a version, for reading. Raises OSError or ValueError."""
        file_header = self._header(read_metadata(version))
        with ExitStack() as undo:
            spans = [_Span(io.BytesIO(file_header), 0, len(file_header))]
            if self._frozen is not None:
                frozen_file = undo.enter_context((self._directory / FROZEN_FILE).open("rb"))
                spans += self._spans(frozen_file, self._frozen_ties)
            version_file = undo.enter_context(version.open("rb"))
            spans += self._spans(version_file, self._travelling_ties)
            undo.pop_all()
        return io.BufferedReader(_Joined(spans), _BUFFER_BYTES)

    def describe(self, version: Path) -> PublishedFile:
        """Return the checksum and the size of a version's published file.

        The first call also reads the frozen tensors, and checks them against their committed checksum. Raises OSError
        or ValueError.
        """
        with version.open("rb") as file:
            spans = list(self._spans(file, self._travelling_ties))
            content = _read_pieces(_Joined(spans), sum(span.nbytes for span in spans))
            return self._describe(read_metadata(version), content)

    def describe_tensors(self, tensors: Mapping[str, NDArray[Any]], metadata: Mapping[str, str]) -> PublishedFile:
        """Return what `describe` will return for the version whose file gets these contiguous tensors and metadata."""

        def content() -> Iterator[memoryview]:
            for name in self._travelling:
                for piece in pieces(tensors[name]):
                    yield piece.data
                    release(piece, written=False)

        return self._describe(metadata, content())

    def _describe(self, metadata: Mapping[str, str], travelling: Iterable[bytes | memoryview]) -> PublishedFile:
        file_header = self._header(metadata)
        # All versions begin with the same frozen tensors, so the hash of that part is computed once and copied.
        if file_header not in self._prefix_digests:
            self._prefix_digests[file_header] = self._hash_prefix(file_header)
        digest = self._prefix_digests[file_header].copy()
        for piece in travelling:
            digest.update(piece)
        return PublishedFile(digest.hexdigest(), len(file_header) + self._tensor_bytes)

    def _header(self, metadata: Mapping[str, str]) -> bytes:
        """Return the safetensors header of the published file for a version with this metadata."""
        return header(self._tensors, published_metadata(metadata))

    def _hash_prefix(self, head: bytes) -> Any:
        """Hash the published file up to the first tensor that is sent in every round, and check the frozen tensors."""
        digest = hashlib.sha256(head)
        if self._frozen is None:
            return digest

        frozen_digest = hashlib.sha256(self._frozen_header)
        with (self._directory / FROZEN_FILE).open("rb") as frozen_file:
            file = _Joined(self._spans(frozen_file, self._frozen_ties))
            for piece in _read_pieces(file, self._frozen_bytes):
                digest.update(piece)
                frozen_digest.update(piece)

            frozen_sha256 = frozen_digest.hexdigest()
            if frozen_sha256 != self._frozen.sha256:
                raise ValueError(
                    f"{FROZEN_FILE} is damaged: its SHA-256 is {frozen_sha256}, and {self._frozen.sha256} was committed"
                )

            for piece in _read_pieces(file, self._tied_bytes):
                digest.update(piece)
        return digest

    def _spans(self, file: BinaryIO, ties: dict[str, str]) -> Iterator[_Span]:
        """Yield the byte range of all tensors in a file, and then again the range of each tied tensor."""
        file_header = read_header(file)
        yield _Span(file, file_header.data, sum(location.nbytes for location in file_header.locations.values()))
        for same_as in ties.values():
            yield _Span(file, file_header.locations[same_as].start, file_header.locations[same_as].nbytes)


class _Joined(io.RawIOBase):
    """Presents ranges of several files as one readable file. Closing it closes those files."""

    def __init__(self, spans: Iterable[_Span]) -> None:
        self._spans = list(spans)
        self._position = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        origins = {io.SEEK_SET: 0, io.SEEK_CUR: self._position, io.SEEK_END: sum(span.nbytes for span in self._spans)}
        self._position = origins[whence] + offset
        return self._position

    def readinto(self, buffer: Any) -> int:
        """Read from the span that contains the current position. Returns the number of bytes, or 0 at the end."""
        view = memoryview(buffer).cast("B")
        span_position = 0
        for span in self._spans:
            offset_in_span = self._position - span_position
            if offset_in_span < span.nbytes:
                span.file.seek(span.start + offset_in_span)
                piece = span.file.read(min(len(view), span.nbytes - offset_in_span))
                if not piece and len(view):
                    raise ValueError("a file of the model is cut short")
                view[: len(piece)] = piece
                self._position += len(piece)
                return len(piece)
            span_position += span.nbytes
        return 0

    def close(self) -> None:
        for span in self._spans:
            span.file.close()
        super().close()


def _read_pieces(file: _Joined, nbytes: int) -> Iterator[bytes]:
    """Yield the next `nbytes` bytes of a file in pieces. Raises ValueError if the file ends earlier."""
    while nbytes:
        piece = file.read(min(PIECE_BYTES, nbytes))
        if not piece:
            raise ValueError("a file of the model is cut short")
        nbytes -= len(piece)
        yield piece


def _total_bytes(tensors: Iterable[TensorSpec]) -> int:
    return sum(map(nbytes_of, tensors))
