"""Reads archives in one pass, and checks everything before it is used."""

import hashlib
import shutil
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import BinaryIO, Protocol

from metisfl.archive.history import check_history, stored_code, stored_fixed_fields
from metisfl.archive.manifest import HISTORY, MANIFEST, MAX_MANIFEST_BYTES, MODELS, ArchiveError, Manifest, Member
from metisfl.archive.rule_state import FLOWER_CONFIG, FLOWER_STRATEGY, RULE_PREFIX
from metisfl.archive.writing import PIECE_BYTES, padded
from metisfl.federation.fixed_fields import FixedValues
from metisfl.host.durability import sync
from metisfl.host.progress import Progress, ReportingReader, unreported
from metisfl.user_code.kept_code import CodeHistory

UNFINISHED = "restoring"
"""Subfolder of the state directory in which an archive is unpacked. No controller starts while it exists."""


_EXTRA_CONTENT = "it contains more than its manifest lists"


class ArchiveStream(Protocol):
    """Where an archive is read from: a file or a response."""

    def read(self, size: int, /) -> bytes: ...


def verify(path: Path, progress: Progress = unreported) -> tuple[Manifest, str]:
    """Read and check a whole archive. Returns its manifest and its SHA-256. A temporary file holds the history
    meanwhile.

    Raises ArchiveError if the archive is invalid, and OSError if it cannot be read.
    """
    with path.open("rb") as file, tempfile.TemporaryDirectory() as folder:
        hashed = _HashingStream(ReportingReader(file, "checking the archive", progress))
        history = Path(folder) / HISTORY
        manifest = _read_archive(_Reader(hashed), lambda member: history.open("xb") if member.name == HISTORY else None)
        check_history(history, manifest)
        return manifest, hashed.digest.hexdigest()


def read_code(source: ArchiveStream) -> CodeHistory:
    """Return the learners' code in an archive. The models, which follow the history, are not read.

    Raises ArchiveError and OSError.
    """
    with _history_of(source) as history:
        return stored_code(history)


def read_fixed_fields(source: ArchiveStream) -> FixedValues:
    """Return the fixed fields of the federation in an archive. Raises ArchiveError and OSError."""
    with _history_of(source) as history:
        return stored_fixed_fields(history)


@contextmanager
def _history_of(source: ArchiveStream) -> Iterator[Path]:
    """Read an archive up to its history, and yield a temporary file with that."""
    reader = _Reader(source)
    with tempfile.TemporaryDirectory() as folder:
        history = Path(folder) / HISTORY
        for member in _read_manifest(reader).members:
            _read_member(reader, member, lambda member: history.open("xb") if member.name == HISTORY else None)
            if member.name == HISTORY:
                break
        yield history


def check_no_pickles(source: ArchiveStream) -> None:
    """Raise ArchiveError if continuing from an archive would unpickle a part of it, or if it is damaged.

    Raises OSError if it cannot be read.
    """
    from metisfl.wire.tensor_files import read_header  # It imports NumPy, which would delay the start of commands.

    reader = _Reader(source)
    members = _read_manifest(reader).members
    if not any(member.is_rule_state for member in members):
        return
    with tempfile.TemporaryDirectory() as folder:
        state = Path(folder) / "state"
        for member in members:
            _read_member(reader, member, lambda member: state.open("wb") if member.is_rule_state else None)
            if not member.is_rule_state:
                continue
            try:
                with state.open("rb") as file:
                    names = {name.removeprefix(RULE_PREFIX) for name in read_header(file).locations}
            except ValueError as error:
                raise ArchiveError(f"{member.name} is damaged: {error}") from error
            if names & {FLOWER_STRATEGY, FLOWER_CONFIG}:
                raise ArchiveError(
                    "it has the pickled state of a Flower strategy, which can execute any code when it is loaded; if "
                    "you trust the archive, add --trust, or trust=True in Python"
                )


def unpack(source: ArchiveStream, directory: Path, *, durable: bool = True) -> Manifest:
    """Create a state directory from an archive, or leave the directory unchanged.

    With `durable`, the unpacked files are synced when this returns. Raises ArchiveError, also if the directory already
    contains a state, and OSError if it cannot be written.
    """
    if (directory / HISTORY).exists() or (directory / MODELS).exists():
        raise ArchiveError(f"{directory} already contains the state of a federation")

    # Unpack into a folder of its own, and move the files into place once they have been checked.
    unfinished = directory / UNFINISHED
    reader = _Reader(source)
    shutil.rmtree(unfinished, ignore_errors=True)
    (unfinished / MODELS).mkdir(parents=True)
    try:
        manifest = _read_archive(reader, lambda member: (unfinished / member.name).open("xb"))
        check_history(unfinished / HISTORY, manifest)
        for member in manifest.members if durable else ():
            sync(unfinished / member.name)
        sync(unfinished / MODELS)
        for name in (MODELS, HISTORY):
            (unfinished / name).rename(directory / name)
        sync(directory)
    except BaseException:
        (directory / HISTORY).unlink(missing_ok=True)
        for folder in (directory / MODELS, unfinished):
            shutil.rmtree(folder, ignore_errors=True)
        raise
    unfinished.rmdir()
    sync(directory)
    return manifest


class _HashingStream:
    """A source that computes the SHA-256 of everything that is read from it."""

    def __init__(self, source: ArchiveStream) -> None:
        self._source = source
        self.digest = hashlib.sha256()

    def read(self, size: int, /) -> bytes:
        part = self._source.read(size)
        self.digest.update(part)
        return part


class _Reader:
    """Reads parts of known sizes from a source."""

    def __init__(self, source: ArchiveStream) -> None:
        self._source = source

    def exactly(self, size: int) -> bytes:
        """Read `size` bytes. Raises ArchiveError if there are fewer."""
        parts = []
        while size:
            part = self._source.read(size)
            if not part:
                raise ArchiveError("it is incomplete")
            parts.append(part)
            size -= len(part)
        return b"".join(parts)

    def skip_padding(self, size: int) -> None:
        """Read `size` bytes. Raises ArchiveError unless they are all zero."""
        if any(self.exactly(size)):
            raise ArchiveError(_EXTRA_CONTENT)

    def at_end(self) -> bool:
        return not self._source.read(1)


def _read_archive(source: _Reader, target: Callable[[Member], BinaryIO | None]) -> Manifest:
    """Read an archive to its end, check its members against the manifest, and return the manifest.

    `target` opens the file to which a member is written, or returns None if the member is only to be checked.
    """
    manifest = _read_manifest(source)
    for member in manifest.members:
        _read_member(source, member, target)

    # A tar file ends with two blocks of zeros.
    source.skip_padding(2 * tarfile.BLOCKSIZE)
    if not source.at_end():
        raise ArchiveError(_EXTRA_CONTENT)
    return manifest


def _read_manifest(source: _Reader) -> Manifest:
    size = _read_header(source, MANIFEST)
    if size > MAX_MANIFEST_BYTES:
        raise ArchiveError(f"its manifest has {size} bytes; at most {MAX_MANIFEST_BYTES} are allowed")
    manifest = Manifest.parse(source.exactly(size))
    source.skip_padding(padded(size) - size)
    return manifest


def _read_member(source: _Reader, member: Member, target: Callable[[Member], BinaryIO | None]) -> None:
    if _read_header(source, member.name) != member.bytes:
        raise ArchiveError(f"the size of {member.name} differs from the manifest")
    _copy_member(source, member, target(member))
    source.skip_padding(padded(member.bytes) - member.bytes)


def _read_header(source: _Reader, name: str) -> int:
    """Read the header of the next member, which must be a regular file with this name. Returns its size."""
    block = source.exactly(tarfile.BLOCKSIZE)
    try:
        info = tarfile.TarInfo.frombuf(block, "ascii", "strict")
    except (tarfile.HeaderError, UnicodeDecodeError) as error:
        raise ArchiveError(f"expected {name}, but found no tar header: it is damaged, or not an archive") from error
    if info.type != tarfile.REGTYPE or info.name != name or info.size < 0:
        raise ArchiveError(f"expected {name}, found {info.name!r}")
    return info.size


def _copy_member(source: _Reader, member: Member, file: BinaryIO | None) -> None:
    """Read a member's content and check its digest. If there is a `file`, write the content to it, and close it."""
    digest = hashlib.sha256()
    remaining_bytes = member.bytes
    with ExitStack() as closing:
        if file is not None:
            closing.enter_context(file)
        while remaining_bytes:
            piece = source.exactly(min(PIECE_BYTES, remaining_bytes))
            remaining_bytes -= len(piece)
            digest.update(piece)
            if file is not None:
                file.write(piece)
        if digest.hexdigest() != member.sha256:
            raise ArchiveError(f"{member.name} is damaged: its SHA-256 is {digest.hexdigest()}, not {member.sha256}")
