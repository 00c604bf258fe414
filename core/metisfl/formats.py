"""Formats of stored data, and how older formats are migrated.

Stored data of any earlier release can be read: older formats are migrated, and newer ones are refused with a message
that names the format. Format 1 is that of the first release. A newer format is only written if a federation uses the
feature that needs it, so that all others can go back to an older release.

To add a format of the state directory, add the function that migrates the previous format to `STATE`:

    def keep_masks(database: sqlite3.Connection) -> None:
        database.execute("CREATE TABLE masks (version INTEGER PRIMARY KEY, file TEXT NOT NULL, sha256 TEXT NOT NULL)")

    STATE = {2: keep_masks}

and call `migrate_state(database, 2)` in the transaction that first writes data which older releases would misread. A
new table that older releases can ignore needs no new format: add it to the controller's `state/schema.sql`.

An archive contains a state directory and has the same format. The controller that continues from it migrates it.
`metisfl.archive.manifest` and `metisfl.archive.history` define which files an archive may contain. Readers refuse
unknown fields in its manifest, so a new field needs a new format. Only fields that are None are left out of a manifest,
and any other default value is written. So make None the default of a new field, or older releases will also refuse the
archives that do not use it.

To add a format of bundles, do the same in `BUNDLE`, and let `make_bundle` use it where it is needed.

State directories and archives have format 2 if not all tensors are sent in each round, 3 if such a model has input
names, 4 if versions are encrypted, and 5 if the rule instructs learners.
"""

import re
import sqlite3
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

import metisfl

type Document = dict[str, Any]

UNSENT_TENSORS = 2
"""Format of a state directory whose model has tensors that are not sent in every round, so the files of versions do not
contain the whole model."""

PUBLISHED_INPUT_NAMES = 3
"""Format 2 with input names in the published files, for which older releases would compute other checksums. The tables
are the same."""

ENCRYPTED_VERSIONS = 4
"""Format of a state directory with encrypted versions, which older releases would hand out as weights. The tables are
the same."""


INSTRUCTED_VERSIONS = 5
"""Format of a state directory whose versions keep the rule's state and named models. Older releases would drop them,
and hand out the global model with the metrics of the named ones. The tables are the same."""


def _keep_unsent_tensors(database: sqlite3.Connection) -> None:
    """Add two tables. `unsent` has a message UnsentTensors and the file that belongs to it. `published` has the file of
    each version with all tensors."""
    database.execute(
        "CREATE TABLE unsent (id INTEGER PRIMARY KEY CHECK (id = 1), description BLOB NOT NULL, "
        "frozen_sha256 TEXT, frozen_bytes INTEGER)"
    )
    database.execute(
        "CREATE TABLE published (version INTEGER PRIMARY KEY, sha256 TEXT NOT NULL, bytes INTEGER NOT NULL)"
    )


STATE: Mapping[int, Callable[[sqlite3.Connection], None]] = {
    UNSENT_TENSORS: _keep_unsent_tensors,
    PUBLISHED_INPUT_NAMES: lambda _: None,
    ENCRYPTED_VERSIONS: lambda _: None,
    INSTRUCTED_VERSIONS: lambda _: None,
}
"""Migrations of `history.sqlite` by the format that each creates from the previous one, oldest first. Each runs in a
transaction."""

BUNDLE: Mapping[str, Callable[[Document], None]] = {}
"""Migrations of bundles by the apiVersion that each creates from the previous one, in place, oldest first."""

FIRST_STATE = 1
FIRST_BUNDLE = "metisfl.dev/v1alpha1"

_RELEASE = re.compile(r"[0-9A-Za-z.+-]{1,40}")


class NewerFormatError(Exception):
    """The data have a format of a newer release. The message says what to do."""

    def __init__(self, found: object, newest: object, release: str = "") -> None:
        """Build the message.

        `release` is the release that wrote the data, if known. It comes from the data and is not trusted, so it is only
        shown if it looks like a version.
        """
        writer = f"MetisFL {release}" if _RELEASE.fullmatch(release) else "a newer release of MetisFL"
        super().__init__(
            f"its format is {found}, and this release, {metisfl.__version__}, reads formats up to {newest}: "
            f"use {writer}, which wrote it"
        )


def newest_state() -> int:
    """Return the newest format of a state directory that this release can read."""
    return max(STATE, default=FIRST_STATE)


def check_state(database: sqlite3.Connection) -> None:
    """Raise NewerFormatError if this release cannot read the state's format."""
    stored_format = state_format(database)
    if stored_format > newest_state():
        raise NewerFormatError(stored_format, newest_state(), _stored_release(database))


def state_format(database: sqlite3.Connection) -> int:
    """The format of a state directory's database. The first release stored no number."""
    number: int = database.execute("PRAGMA user_version").fetchone()[0]
    return number or FIRST_STATE


def migrate_state(database: sqlite3.Connection, wanted: int) -> None:
    """Migrate to the given format, unless the format is already as new. Runs in the caller's transaction, so it takes
    effect completely or not at all."""
    stored_format = state_format(database)
    for number in range(stored_format + 1, wanted + 1):
        STATE[number](database)
    database.execute(f"PRAGMA user_version = {max(stored_format, wanted)}")


def _stored_release(database: sqlite3.Connection) -> str:
    """Return the release of MetisFL that wrote the database, or an empty string if that table cannot be read."""
    with suppress(sqlite3.Error):
        return str(database.execute("SELECT name FROM release").fetchone()[0])
    return ""


def migrate_bundle(document: Document) -> None:
    """Migrate a bundle to the newest format, in place. Other documents stay unchanged. Raises NewerFormatError."""
    known_versions = [FIRST_BUNDLE, *BUNDLE]
    stored_version = document.setdefault("apiVersion", FIRST_BUNDLE)
    if stored_version not in known_versions:
        if str(stored_version).startswith("metisfl.dev/"):
            raise NewerFormatError(stored_version, known_versions[-1])
        return

    later_versions = known_versions[known_versions.index(stored_version) + 1 :]
    for version in later_versions:
        BUNDLE[version](document)
        document["apiVersion"] = version
