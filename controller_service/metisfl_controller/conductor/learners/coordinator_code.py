"""Reads the coordinator's own copy of the learners' code, without importing it."""

from __future__ import annotations

import re
import zipfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from metisfl.user_code.kept_code import code_in


@dataclass(frozen=True)
class CoordinatorCode:
    """What the controller knows about one revision of the code. `sha256` is empty if the code cannot be read."""

    sha256: str = ""
    divides_tables: bool = False
    """The code passes `divide` to `context.table`."""

    reads_partition: bool = False
    """The code uses `context.partition` itself."""

    @property
    def only_divides_tables(self) -> bool:
        return self.divides_tables and not self.reads_partition

    @classmethod
    def read(cls, entrypoint: str, folders: Sequence[Path]) -> CoordinatorCode:
        """Read the code from the first folder that has it. A folder can also hold the archive of `metisfl submit`."""
        try:
            with code_in(entrypoint, folders) as code:
                text = b"\n".join(file.read_bytes() for file in code.files.values())
        except (OSError, zipfile.BadZipFile):
            return cls()

        # The first pattern matches an argument `divide=` with any value but False.
        divides = re.search(rb"\bdivide\s*=(?!\s*False\b)", text) is not None
        reads_partition = re.search(rb"\.partition\b", text) is not None
        return cls(code.sha256, divides_tables=divides, reads_partition=reads_partition)
