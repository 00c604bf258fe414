"""Remembers the hashes of image files, and which ones can be decoded, so that a restart need not read them again."""

import json
import zlib
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from xxhash import xxh3_64_intdigest

from metisfl_learner.image_sets.near_duplicates import perceptual_hash


class Entry(NamedTuple):
    """What is known about a file while its size and its modification time stay the same."""

    size: int
    modified_ns: int
    crc32: int
    content_hash: int
    was_decoded: bool = False
    perceptual_hash: str | None = None
    """None until it is needed."""


class ImageIndex:
    """The entries of files, stored in the folder `state_dir` if there is one.

    Each change is appended as a line of JSON, so that an interrupted check continues where it stopped. The index only
    saves time, so errors of its own file are ignored.
    """

    def __init__(self, state_dir: Path | None) -> None:
        self._file = state_dir and state_dir / "images.jsonl"
        self._entries: dict[str, Entry] = {}
        if self._file is None:
            return
        with suppress(OSError):
            self._file.parent.mkdir(parents=True, exist_ok=True)
            self._file.touch(0o600)
            for line in self._file.read_bytes().splitlines():
                with suppress(ValueError, TypeError):
                    path, *fields = json.loads(line)
                    self._entries[path] = Entry(*fields)

    def entry(self, file: Path) -> Entry:
        """Return a file's entry, and read the file if it is new or has changed. Raises OSError."""
        status = file.stat()
        entry = self._entries.get(str(file))
        if entry is None or (entry.size, entry.modified_ns) != (status.st_size, status.st_mtime_ns):
            content = file.read_bytes()
            entry = Entry(status.st_size, status.st_mtime_ns, zlib.crc32(content), xxh3_64_intdigest(content))
            self._store(file, entry)
        return entry

    def decoded(self, file: Path, load: Callable[[Path], Any]) -> Entry:
        """Return a file's entry once `load` has succeeded with it. Raises OSError, and whatever `load` raises."""
        entry = self.entry(file)
        if not entry.was_decoded:
            load(file)
            self._store(file, entry._replace(was_decoded=True))
        return entry

    def with_perceptual_hash(self, file: Path) -> Entry:
        """Return a file's entry, with its perceptual hash. Raises OSError."""
        entry = self.entry(file)
        if entry.perceptual_hash is None:
            entry = entry._replace(perceptual_hash=perceptual_hash(file))
            self._store(file, entry)
        return entry

    def _store(self, file: Path, entry: Entry) -> None:
        self._entries[str(file)] = entry
        if self._file is not None:
            with suppress(OSError), self._file.open("a") as lines:
                lines.write("\n" + json.dumps([str(file), *entry]))
