"""Checks the database in an archive. It may come from anywhere, so it is not trusted, and nothing in it is executed."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from metisfl.archive.manifest import (
    FROZEN_FILE,
    HISTORY,
    MODELS,
    ArchiveError,
    Manifest,
    model_file,
    rule_state_file,
)
from metisfl.federation.fixed_fields import FixedValues, read_fixed_values
from metisfl.formats import INSTRUCTED_VERSIONS, UNSENT_TENSORS, state_format
from metisfl.user_code.kept_code import CodeHistory
from metisfl.wire.limits import GLOBAL_MODEL


def check_history(path: Path, manifest: Manifest) -> None:
    """Check that the format and the file names in the history match the archive.

    Raises ArchiveError if they do not, if a file's name is not that of its version, or if the database contains
    anything but tables and their indexes.
    """
    with _open_untrusted(path) as database:
        if (history_format := state_format(database)) != manifest.format:
            raise ArchiveError(f"{HISTORY} has format {history_format}, but the manifest says {manifest.format}")
        in_history = dict(_referenced_files(database))

    if manifest.version is None and in_history:
        raise ArchiveError(f"{HISTORY} lists models, and the manifest names no version")
    if manifest.version is not None and f"{MODELS}/{model_file(manifest.version)}" not in in_history:
        raise ArchiveError(f"{HISTORY} does not list version {manifest.version}, the newest in the manifest")

    # The history and the manifest must list the same files, with the same digests.
    in_manifest = {member.name: member.sha256 for member in manifest.members if member.name != HISTORY}
    for name in sorted(in_history.keys() | in_manifest.keys()):
        if name not in in_manifest:
            raise ArchiveError(f"{HISTORY} lists {name}, which the archive does not contain")
        if name not in in_history:
            raise ArchiveError(f"it contains {name}, which {HISTORY} does not list")
        if in_history[name] != in_manifest[name]:
            raise ArchiveError(f"the SHA-256 of {name} in {HISTORY} differs from the manifest")


def stored_results(path: Path) -> dict[str, str | None]:
    """The result of each analysis as JSON, or None while it has none. Raises ArchiveError."""
    with _open_untrusted(path) as database:
        if not database.execute("SELECT 1 FROM sqlite_master WHERE name = 'analyses'").fetchone():
            return {}
        return dict(database.execute("SELECT CAST(name AS TEXT), CAST(result AS TEXT) FROM analyses ORDER BY position"))


def stored_statistics(path: Path) -> str | None:
    """The statistics of `spec.table` as JSON, if there are any. Raises ArchiveError."""
    with _open_untrusted(path) as database:
        if not database.execute("SELECT 1 FROM sqlite_master WHERE name = 'statistics'").fetchone():
            return None
        row = database.execute("SELECT CAST(document AS TEXT) FROM statistics").fetchone()
        return str(row[0]) if row else None


def stored_code(path: Path) -> CodeHistory:
    """What the history says about the learners' code. Raises ArchiveError."""
    with _open_untrusted(path) as database:
        try:
            return CodeHistory.read(database)
        except ValueError as error:
            raise ArchiveError(f"the copy of the learners' code in {HISTORY} is damaged") from error


def stored_fixed_fields(path: Path) -> FixedValues:
    """The fixed fields that the history has recorded. Raises ArchiveError."""
    with _open_untrusted(path) as database:
        try:
            return read_fixed_values(database)
        except ValueError as error:
            raise ArchiveError(f"the fixed fields in {HISTORY} are damaged") from error


@contextmanager
def _open_untrusted(path: Path) -> Iterator[sqlite3.Connection]:
    """Open an archive's database for reading. Raises ArchiveError if it is damaged or contains executable SQL."""
    # Opened as it is in the archive: without a journal, and read-only.
    uri = f"{path.resolve().as_uri()}?mode=ro&immutable=1"
    try:
        with closing(sqlite3.connect(uri, uri=True)) as database:
            database.execute("PRAGMA trusted_schema = OFF")
            _refuse_programs(database)
            yield database
    except (sqlite3.Error, UnicodeDecodeError) as error:
        raise ArchiveError(f"{HISTORY} cannot be read: {error}") from error


def _refuse_programs(database: sqlite3.Connection) -> None:
    """Refuse triggers, which would run on writes, and views and virtual tables, which would run on reads."""
    for kind, name, statement in database.execute("SELECT type, name, sql FROM sqlite_master"):
        is_virtual = str(statement or "").lstrip().upper().startswith("CREATE VIRTUAL")
        if kind not in ("table", "index") or is_virtual:
            what = f"virtual {kind}" if is_virtual else kind
            raise ArchiveError(f"{HISTORY} contains {what} {name!r}, which no export does")


def _referenced_files(database: sqlite3.Connection) -> Iterator[tuple[str, str]]:
    """Yield the name in the archive and the SHA-256 of each file that the history refers to."""
    for query, expected_file in (
        ("SELECT version, file, sha256 FROM versions WHERE stored", model_file),
        ("SELECT version, file, sha256 FROM rule_states", rule_state_file),
    ):
        for version, file, sha256 in database.execute(query):
            if not isinstance(version, int) or file != expected_file(version):
                raise ArchiveError(f"{HISTORY} lists file {file!r} for version {version!r}")
            yield f"{MODELS}/{file}", sha256
    if state_format(database) >= UNSENT_TENSORS:
        for (sha256,) in database.execute("SELECT frozen_sha256 FROM unsent WHERE frozen_sha256 IS NOT NULL"):
            yield f"{MODELS}/{FROZEN_FILE}", sha256

    if state_format(database) >= INSTRUCTED_VERSIONS:
        for version, name, sha256 in database.execute("SELECT version, name, sha256 FROM named_models"):
            if not isinstance(version, int) or not isinstance(name, str) or name in ("", GLOBAL_MODEL):
                raise ArchiveError(f"{HISTORY} lists the model {name!r} for version {version!r}")
            yield f"{MODELS}/{model_file(version, name)}", sha256
