"""Sums up the notes on the tables of a new project. A wide table would otherwise get a note for each column."""

from collections.abc import Iterator, Sequence
from pathlib import Path

from metisfl.spec.table import comparable
from metisfl.text import listed
from metisfl_reader.draft import Note

_MOST_COLUMNS = 30


class Notes:
    """Collects the notes on these files."""

    def __init__(self, files: Sequence[Path]) -> None:
        self._files = files
        self._noted: list[tuple[Note, Path]] = []

    def add(self, note: Note, file: Path | None = None) -> None:
        """Add a note on one file, or by default on all."""
        self._noted += [(note, each) for each in ([file] if file else self._files)]

    def discard(self, columns: Sequence[str], text: str = "", files: Sequence[Path] | None = None) -> None:
        """Forget the notes on these columns that begin with `text`, in these files or by default in all."""
        names = set(map(comparable, columns))
        self._noted = [
            (note, file)
            for note, file in self._noted
            if not (
                comparable(note.column) in names and note.text.startswith(text) and (files is None or file in files)
            )
        ]

    def discard_unless_of_all_files(self, text: str) -> None:
        """Forget the notes that begin with `text`, except on the columns for which every file has one."""
        files_of: dict[str, set[Path]] = {}
        for note, file in self._noted:
            if note.text.startswith(text):
                files_of.setdefault(comparable(note.column), set()).add(file)
        self.discard([column for column, files in files_of.items() if len(files) < len(self._files)], text)

    def summary(self) -> Iterator[str]:
        """Yield one text for each kind of note. It names all columns, and has the details of the first."""
        files_of: dict[tuple[str, str], set[Path]] = {}
        for note, file in self._noted:
            files_of.setdefault((note.text, comparable(note.column)), set()).add(file)
        by_text: dict[tuple[str, frozenset[Path]], list[tuple[Note, Path]]] = {}
        for note, file in self._noted:
            own_files = files_of[note.text, comparable(note.column)] if note.names_files else ()
            by_text.setdefault((note.text, frozenset(own_files)), []).append((note, file))

        for noted in by_text.values():
            first, _ = noted[0]
            columns = {comparable(note.column): repr(note.column) for note, _ in noted}
            text = str(first)
            if len(columns) > 1:
                text = f"each of the columns {listed(columns.values(), _MOST_COLUMNS)} {first.text}"
                if first.detail:
                    text += f". For example, '{first.column}': {first.detail}"
            files = dict.fromkeys(str(file) for _, file in noted)
            yield text if len(files) == len(self._files) else f"{listed(files)}: {text}"
