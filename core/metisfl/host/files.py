"""Writes files completely or not at all, and reads text in the encodings that editors use."""

import json
import os
import re
import secrets
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from metisfl.host.durability import sync

PRIVATE = 0o600
"""Permissions of files that only their owner may read."""
PRIVATE_FOLDER = 0o700


class TextError(ValueError):
    """The file is too large or not text. The message says which, and what to do."""


def read_text(path: Path, max_bytes: int = 1 << 20) -> str:
    """The text of a file, without byte-order mark and with line feeds only.

    Reads UTF-8, UTF-16 and UTF-32, which are recognised by the byte-order mark or, as in JSON and YAML, by the position
    of the first zeros. Raises TextError, and OSError if the file cannot be read.
    """
    with path.open("rb") as file:
        content = file.read(max_bytes + 1)
    if len(content) > max_bytes:
        raise TextError(f"the file is larger than {max_bytes >> 20} MiB")
    return decoded(content)


def regular_file(path: Path, folder: int | None = None) -> BinaryIO:
    """Open a regular file for reading, and refuse a link or a pipe that untrusted code may have put in its place.

    `folder`: a descriptor to which `path` is relative. Raises OSError.
    """
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=folder)
    if not stat.S_ISREG(os.fstat(descriptor).st_mode):
        os.close(descriptor)
        raise OSError(f"{path} is not a regular file")
    return os.fdopen(descriptor, "rb")


def decoded(content: bytes) -> str:
    """Like `read_text`, for content that has already been read. Raises TextError."""
    try:
        text = content.decode(json.detect_encoding(content))
    except UnicodeDecodeError as error:
        line = content.count(b"\n", 0, error.start) + 1
        raise TextError(
            f"line {line}: not UTF-8 text: {error.reason} at byte {error.start}; save the file as UTF-8"
        ) from error
    return text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")


@contextmanager
def renaming(unfinished: Path, path: Path) -> Iterator[None]:
    """Rename `unfinished`, which the block writes, to `path`, so that readers never see a part of the file.

    If the block raises, `path` is unchanged and `unfinished` is removed. Nothing is synced: use `replacing` for a file
    that must survive a power failure. Raises OSError.
    """
    try:
        yield
        unfinished.replace(path)
    except BaseException:
        with suppress(OSError):
            unfinished.unlink()
        raise


def unfinished_path(path: Path) -> Path:
    """Return a hidden, random name beside `path`, under which its new content can be written."""
    return path.with_name(f".{path.name}.{secrets.token_hex(4)}")


@contextmanager
def replacing(path: Path, mode: int = 0o666) -> Iterator[BinaryIO]:
    """Yield a new file that durably replaces `path` at the end of the block.

    If the block raises, `path` is unchanged and no other file is left. `mode` is restricted by the umask, whereas
    `tempfile` would make every file private. Raises OSError.
    """
    unfinished = unfinished_path(path)
    descriptor = os.open(unfinished, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    with renaming(unfinished, path), os.fdopen(descriptor, "wb") as file:
        yield file
        file.flush()
        os.fsync(descriptor)
    sync(path.parent)


def remove_left_overs(path: Path) -> None:
    """Remove unfinished files of `replacing` whose process was killed. No process may be writing `path` meanwhile.
    Raises OSError."""
    unfinished_name = re.compile(rf"\.{re.escape(path.name)}\.[0-9a-f]{{8}}")
    if path.parent.is_dir():
        for sibling in path.parent.iterdir():
            if unfinished_name.fullmatch(sibling.name):
                sibling.unlink(missing_ok=True)


def write_text(path: Path, text: str) -> None:
    """Create or replace a file. Raises OSError."""
    with replacing(path) as file:
        file.write(text.encode())


def append_line(path: Path, line: str) -> None:
    """Add a line to a file that only its owner can read. Readers must skip empty and broken lines. Raises OSError."""
    with open(path, "a", encoding="utf-8", opener=lambda name, flags: os.open(name, flags, PRIVATE)) as file:
        # The line break comes first, because a crash may have left half a line.
        file.write(f"\n{line}")


def write_private(path: Path, content: bytes) -> None:
    """Create or replace a file that only its owner can read. Raises OSError."""
    with replacing(path, PRIVATE) as file:
        file.write(content)


def make_private_folder(path: Path) -> None:
    """Create a folder that only its owner can enter, or restrict an empty one. Raises OSError.

    A folder that already has files keeps its permissions, because it may be the user's project or home.
    """
    path.mkdir(mode=PRIVATE_FOLDER, parents=True, exist_ok=True)
    if not any(path.iterdir()):
        with suppress(PermissionError):  # It belongs to another user, as a mounted volume often does.
            path.chmod(stat.S_IMODE(path.stat().st_mode) & ~(stat.S_IRWXG | stat.S_IRWXO))
