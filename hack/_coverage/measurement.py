"""Starts the recorder in every Python of an environment, and reads its records."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from . import recorder


@dataclass(frozen=True)
class Measurement:
    """`packages` are paths below `root`. The records in `folder` add up over all runs, until their source changes."""

    root: Path
    packages: list[str]
    folder: Path

    @contextmanager
    def recording(self, site_packages: Path) -> Iterator[None]:
        """Measure the processes that start from this environment, whatever variables they get."""
        self.folder.mkdir(parents=True, exist_ok=True)
        for source, record in self._records():
            if not record.exists():
                # Lines count from 1, and an empty module has one too.
                record.write_bytes(bytes(source.read_bytes().count(b"\n") + 2))
        module = site_packages / "_line_recorder.py"
        hook = module.with_suffix(".pth")
        arguments = (str(self.root), self.packages, str(self.folder))
        shutil.copy(recorder.__file__, module)
        hook.write_text(f"import {module.stem}; {module.stem}.start{arguments!r}\n")
        try:
            yield
        finally:
            hook.unlink()
            module.unlink()

    def reached_lines(self) -> dict[str, list[int]]:
        """Return the numbers of the lines that have run, for the path of every source file."""
        reached = {}
        for source, record in self._records():
            marks = record.read_bytes() if record.exists() else b""
            reached[str(source)] = [line for line, mark in enumerate(marks) if mark]
        return reached

    def _records(self) -> Iterator[tuple[Path, Path]]:
        for package in self.packages:
            for source in (self.root / package).rglob("*.py"):
                name = recorder.record_name(str(source.relative_to(self.root)), source.read_bytes())
                yield source, self.folder / name
