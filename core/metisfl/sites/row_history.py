"""The part of a data set's record that says which rows each analysis has used, and what the steward was told.

It is the folder `NAME.sets`. `index.json` lists the sets. Each other file is a snapshot or a bitmap of one, and is
named by its SHA-256, so equal ones are stored once and damage is noticed. No file has a value of a row.
"""

import hashlib
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Literal

import numpy as np

from metisfl.sites import record_files
from metisfl.sites.budget_file import RecordError, read_checked, write_checked
from metisfl.sites.record import Record
from metisfl.sites.row_sets import TABLE, RowSet, Snapshot

type Outcome = Literal["answered", "refused", "allowed"]

INDEX = "index.json"
KEY_BYTES = 32

FILE = "the file"
"""The name that is used instead of an analysis's name for all rows of a file that has given exact sums."""


@dataclass(frozen=True)
class RecordedSet:
    """One set of rows that an analysis has used, as the index lists it."""

    study: str
    """The name of the federation."""

    run: str
    """A digest of the federation's UID, its analyses and their rows."""

    analysis: str
    definition: str
    """A digest of the analysis's entry, without its name."""

    variant: int
    """The set's position among the sets of its analysis."""

    snapshot: str
    bitmap: str
    columns: tuple[str, ...] = ()
    """The columns that are summed over exactly these rows, followed by the columns from which those are derived."""

    is_part: bool = False
    """Whether these are the rows of one column, which are fewer than those of its analysis."""

    condition: str = ""
    """If these are the rows that a condition within an expression singles out: the text of that condition."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "columns", tuple(self.columns))  # JSON gives a list.

    @classmethod
    def of_file(cls, study: str, place: str, snapshot: str, bitmap: str) -> RecordedSet:
        """Return the entry for a whole file. `place` is a digest of its path, or empty if that is not known.

        The entry is a part without columns, so that no analysis is compared with it.
        """
        return cls(study, "", FILE, place, 0, snapshot, bitmap, is_part=True)

    def is_compared_with(self, other: RecordedSet) -> bool:
        """Return whether this set must be compared with `other`, because sums over them could be subtracted from each
        other.

        The rows of one column can only be subtracted from another sum of that column, and an analysis uses only one of
        its variants.
        """
        if self.condition or other.condition:
            return not (self.is_part or other.is_part)
        if self.is_part or other.is_part:
            return not set(self.columns).isdisjoint(other.columns)
        return self.definition != other.definition or self.variant == other.variant


@dataclass(frozen=True)
class Notice:
    """Tells the steward that an analysis has nearly the rows of another one."""

    time: str
    study: str
    outcome: Outcome
    message: str


@dataclass
class RowHistory:
    """The sets of rows that analyses have used, and the notices about them. Without a `folder`, the history is only in
    memory. Methods block, and raise RecordError."""

    folder: Path | None = None
    key: str = field(default_factory=lambda: secrets.token_hex(KEY_BYTES), repr=False)
    earlier_sums: int = 0
    """The number of sums that the record had counted before it kept a history of rows. Their rows are not known."""

    sets: list[RecordedSet] = field(default_factory=list)
    notices: list[Notice] = field(default_factory=list)
    _in_memory: dict[str, bytes] = field(default_factory=dict, repr=False)

    @classmethod
    def of(cls, folder: Path, stored: Any) -> RowHistory:
        """Build the history from `stored`, the content of its index. Raises TypeError and KeyError."""
        sets = [RecordedSet(**fields) for fields in stored["sets"]]
        notices = [Notice(**fields) for fields in stored["notices"]]
        return cls(folder, key=stored["key"], earlier_sums=stored["earlierSums"], sets=sets, notices=notices)

    @classmethod
    def read(cls, record: Record) -> RowHistory | None:
        """Read a record's history; None if it has none yet."""
        folder = record.budget.path.with_suffix(".sets")
        # The index is written first, and never removed. The other files are named by their SHA-256.
        has_sets = any(folder.glob("[0-9a-f]" * 64))
        history = read_checked(folder / INDEX, "rowSets", partial(cls.of, folder))
        if history is None and has_sets:
            raise RecordError(f"{folder / INDEX} lists the rows that analyses have used, and is missing; restore it")
        return history

    @classmethod
    @contextmanager
    def locked(cls, record: Record) -> Iterator[RowHistory]:
        """Lock the record, and yield its history, which is created if there is none.

        Call `save` before the block ends.
        """
        with record.budget.locked():
            history = cls.read(record)
            if history is None:
                folder = record.budget.path.with_suffix(".sets")
                record_files.make_folder(folder)
                history = cls(folder, earlier_sums=record.counts()["sums"])
                history.save()
            yield history

    def save(self) -> None:
        if self.folder is None:
            return
        index = {
            "key": self.key,
            "earlierSums": self.earlier_sums,
            "sets": [asdict(entry) for entry in self.sets],
            "notices": [asdict(entry) for entry in self.notices],
        }
        write_checked(self.folder / INDEX, "rowSets", index)

    def summed_files(self) -> dict[str, list[RecordedSet]]:
        """Return the entries of the files that have given exact sums, by the names of their snapshots.

        The sets of analyses count too, because releases up to 0.11.0 have recorded no files.
        """
        entries: dict[str, list[RecordedSet]] = {}
        for recorded in self.sets:
            if recorded.analysis != TABLE:
                entries.setdefault(recorded.snapshot, []).append(recorded)
        return entries

    def snapshot(self, name: str) -> Snapshot:
        """Load the snapshot that `store` has stored under this name."""
        return Snapshot.from_bytes(self._load(name))

    def rows(self, bitmap: str, snapshot: Snapshot) -> RowSet:
        """Load the set of the snapshot's rows that `store` has stored under the name `bitmap`."""
        packed = np.frombuffer(self._load(bitmap), np.uint8)
        return np.unpackbits(packed, count=len(snapshot.ids)).view(np.bool_)

    def store(self, snapshot: Snapshot, rows: RowSet) -> tuple[str, str]:
        """Store a snapshot and a set of its rows, and return their names for a `RecordedSet`. Also raises OSError."""
        return self._store(snapshot.to_bytes()), self._store(np.packbits(rows).tobytes())

    def _store(self, content: bytes) -> str:
        """Store the content under its SHA-256, unless it is already there, and return that name."""
        name = hashlib.sha256(content).hexdigest()
        if self.folder is None:
            self._in_memory[name] = content
        elif not (self.folder / name).exists():
            record_files.write(self.folder / name, content)
        return name

    def _load(self, name: str) -> bytes:
        if self.folder is None:
            return self._in_memory[name]
        try:
            content = record_files.read(self.folder / name)
            if hashlib.sha256(content).hexdigest() != name:
                raise ValueError("it does not match its checksum")
        except (OSError, ValueError) as error:
            problem = f"{self.folder / name} records the rows of an analysis, and cannot be read: {error}"
            raise RecordError(f"{problem}; restore it from a backup") from error
        return content


def notice_lines(record: Record, study: str | None = None) -> list[str]:
    """Return one line for each notice to the steward, oldest first. Raises RecordError.

    If `study` is given, only the notices about that study are included.
    """
    notices = (RowHistory.read(record) or RowHistory()).notices
    lines = []
    for notice in notices:
        if study is None or notice.study == study:
            date = notice.time[:10]
            # A controller chooses the name of its study, which must not control the terminal.
            lines.append(_printable(f"{date} {notice.outcome}: {notice.message}"))
    return lines


def _printable(line: str) -> str:
    return "".join(character if character.isprintable() else "?" for character in line)
