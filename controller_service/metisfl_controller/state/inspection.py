"""Checks a state directory before it is written to: whether it is complete, and whether this release supports its
format.

Missing data are reported, and not created again. Without its history, a controller would begin at version 0 and
overwrite the existing models.
"""

import re
import sqlite3
from contextlib import closing, suppress
from pathlib import Path

from metisfl.archive.manifest import FROZEN_FILE, HISTORY, MODELS, model_file
from metisfl.formats import UNSENT_TENSORS, NewerFormatError, check_state, state_format
from metisfl_controller.state.records import StateError

RESTORE = "restore the whole directory from a copy or an archive, or use an empty one to start again"

_TABLES = ("federation", "versions", "rule_states", "rounds", "participants", "tasks", "evaluations")
"""Tables that exist in every format."""

_MODEL = re.compile(r"v([0-9]{6,12})(-rule)?\.safetensors")


def check_file(directory: Path) -> None:
    """Raise StateError if the directory has models, but no history. Call this before opening the database, because
    SQLite would create a missing file."""
    history = directory / HISTORY
    if _newest_model(directory) is not None and (not history.exists() or history.stat().st_size == 0):
        raise _damaged_history_error(directory, "is missing or empty")


def check_history(directory: Path, database: sqlite3.Connection) -> list[int]:
    """Check the history, and return the versions whose files are missing but not required: neither the newest nor the
    published one. Raises StateError if the format is newer than this release, or if the history or a required model is
    missing."""
    try:
        check_state(database)
    except NewerFormatError as error:
        raise StateError(f"{directory / HISTORY} cannot be read: {error}") from error

    tables = {name for (name,) in database.execute("SELECT name FROM sqlite_master WHERE type = 'table'")}
    missing_tables = [name for name in _TABLES if name not in tables]
    has_federation = "federation" in tables and database.execute("SELECT count(*) FROM federation").fetchone()[0]
    newest_model = _newest_model(directory)

    # The history is empty if the directory is new, or if a controller was killed at its first start.
    is_empty_history = not has_federation and (not tables or "federation" in tables)
    if is_empty_history and newest_model is None:
        return []
    if missing_tables:
        raise _damaged_history_error(directory, f"lacks its tables {', '.join(missing_tables)}")
    if not has_federation:
        raise _damaged_history_error(directory, "belongs to no federation")
    return _check_versions(directory, database, newest_model)


def _check_versions(directory: Path, database: sqlite3.Connection, models: int | None) -> list[int]:
    """Check the versions in the history against the model files, and return those whose file is missing or has another
    size.

    `models` is the newest version that has a file. Raises StateError if the history is incomplete, or if the newest
    model, the published one or the frozen tensors are lost.
    """
    has_layout, published = database.execute("SELECT layout IS NOT NULL, published_version FROM federation").fetchone()
    version_count, newest, round_count = database.execute(
        "SELECT count(*), max(version), (SELECT count(*) FROM rounds) FROM versions"
    ).fetchone()

    # There may be a file of a version that was never committed, because the file is written first.
    next_version = 0 if newest is None else newest + 1
    has_unlisted_files = (models or 0) > next_version
    lacks_initial_version = has_layout and newest is None
    if has_unlisted_files or lacks_initial_version:
        raise _damaged_history_error(directory, "does not list all of them")

    # Each version except the initial one is the result of a round.
    if version_count and round_count != version_count - 1:
        raise _damaged_history_error(directory, f"has {round_count} rounds for them")

    sizes = dict(database.execute("SELECT version, bytes FROM versions WHERE stored ORDER BY version").fetchall())
    lost_versions = [
        version for version, size in sizes.items() if _file_size(directory / MODELS / model_file(version)) != size
    ]

    # The run cannot do without the published version, the newest stored one, and the frozen tensors.
    (newest_stored,) = database.execute("SELECT max(version) FROM versions WHERE stored").fetchone()
    required_versions = {published, newest_stored}
    for version in required_versions.intersection(lost_versions):
        _require_file_size(directory / MODELS / model_file(version), sizes[version])
    if state_format(database) >= UNSENT_TENSORS:
        for (nbytes,) in database.execute("SELECT frozen_bytes FROM unsent WHERE frozen_bytes IS NOT NULL"):
            _require_file_size(directory / MODELS / FROZEN_FILE, nbytes)
    return lost_versions


def _require_file_size(file: Path, nbytes: int) -> None:
    if _file_size(file) != nbytes:
        raise StateError(f"{file} is {'cut short' if file.exists() else 'missing'}, and needed to go on: {RESTORE}")


def federation_of(directory: Path) -> str | None:
    """The uid of the federation that the state belongs to, if it can be read."""
    history = directory / HISTORY
    with (
        suppress(sqlite3.Error),
        closing(sqlite3.connect(f"{history.absolute().as_uri()}?mode=ro", uri=True)) as database,
    ):
        row = database.execute("SELECT uid FROM federation").fetchone()
        return str(row[0]) if row else None
    return None


def is_damage(error: Exception) -> bool:
    """Whether SQLite reports that the file is not a database, or is damaged."""
    # The primary result code is in the lowest eight bits.
    primary_code = getattr(error, "sqlite_errorcode", 0) & 0xFF
    return primary_code in (sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_CORRUPT)


def _newest_model(directory: Path) -> int | None:
    """Return the newest version that has a file, as the names of the files tell."""
    folder = directory / MODELS
    if not folder.is_dir():
        return None
    matches = [_MODEL.fullmatch(path.name) for path in folder.iterdir()]
    return max((int(match[1]) for match in matches if match), default=None)


def _file_size(file: Path) -> int | None:
    return file.stat().st_size if file.exists() else None


def _damaged_history_error(directory: Path, what: str) -> StateError:
    newest = _newest_model(directory)
    models_text = "no models" if newest is None else f"models up to version {newest}"
    return StateError(f"{directory} contains {models_text}, but its {HISTORY} {what}: {RESTORE}")
