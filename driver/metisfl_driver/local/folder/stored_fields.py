"""The fixed fields of the run in a folder.

The controller checks them, too. Reading them first lets a command refuse before it has changed the folder.
"""

import sqlite3
from contextlib import closing, suppress
from pathlib import Path

from metisfl.federation.fixed_fields import FixedValues, fixed_values, read_fixed_values
from metisfl.spec import Federation, SpecError, load_federation


def in_history(history: Path, uid: str) -> FixedValues:
    """Return the fixed fields that this federation's controller has recorded.

    The result is empty if there are none, or if the history is damaged, which the controller reports.
    """
    uri = f"{history.absolute().as_uri()}?mode=ro"
    with suppress(sqlite3.Error, ValueError), closing(sqlite3.connect(uri, uri=True)) as database:
        if database.execute("SELECT 1 FROM federation WHERE uid = ?", (uid,)).fetchone():
            return read_fixed_values(database)
    return {}


def in_files(*files: Path) -> FixedValues:
    """Return the fixed fields of the first valid Federation file, for runs whose controller has recorded none."""
    federation = federation_in(*files)
    return fixed_values(federation) if federation else {}


def federation_in(*files: Path) -> Federation | None:
    """Return the Federation in the first of the files that is valid, if there is one."""
    for file in files:
        with suppress(OSError, SpecError):
            return load_federation(file)
    return None
