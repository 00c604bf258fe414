"""The named models that a user's rule keeps with each version. Their files have the form of the version's own."""

import re
import sqlite3
from collections.abc import Iterable, Mapping
from pathlib import Path

from metisfl.wire.limits import GLOBAL_MODEL, MODEL_NAME
from metisfl_controller.state.records import PublishedFile, StoredVersion


class NamedModels:
    """The rows of `named_models`, and their files in `directory`. Any thread may call `of`.

    The constructor raises ValueError if the history has a name that could lead out of the directory.
    """

    def __init__(self, database: sqlite3.Connection, directory: Path) -> None:
        self._database = database
        self._directory = directory
        self._by_version = self._read()

    def of(self, version: int) -> Mapping[str, StoredVersion]:
        """Return the named models of a stored version, in the order of their names."""
        return self._by_version.get(version, {})

    def insert(self, models: Iterable[StoredVersion]) -> None:
        """Insert the rows of a version's models, in the transaction that commits it. Call `prune` afterwards."""
        for model in models:
            published = (model.whole.sha256, model.whole.bytes) if model.whole else (None, None)
            row = (model.version, model.name, model.sha256, model.bytes, *published)
            self._database.execute("INSERT INTO named_models VALUES (?, ?, ?, ?, ?, ?)", row)

    def prune(self) -> None:
        """Remove the models of versions that are no longer stored, and the files that a killed controller has left."""
        self._database.execute(
            "DELETE FROM named_models WHERE version NOT IN (SELECT version FROM versions WHERE stored)"
        )
        self._by_version = self._read()
        needed = {model.file for models in self._by_version.values() for model in models.values()}
        for file in self._directory.glob("v*-model-*"):
            if file.name not in needed:
                file.unlink(missing_ok=True)

    def _read(self) -> dict[int, dict[str, StoredVersion]]:
        by_version: dict[int, dict[str, StoredVersion]] = {}
        for version, name, sha256, nbytes, published_sha256, published_bytes, created_at in self._database.execute(
            "SELECT named_models.*, created_at FROM named_models JOIN versions USING (version) "
            "WHERE stored ORDER BY name"
        ):
            if not re.fullmatch(MODEL_NAME, str(name)) or name == GLOBAL_MODEL:
                raise ValueError(f"version {version} has a model with the invalid name {name!r}")
            whole = None if published_sha256 is None else PublishedFile(published_sha256, published_bytes)
            model = StoredVersion(version, sha256, nbytes, created_at, stored=True, whole=whole, name=name)
            by_version.setdefault(version, {})[name] = model
        return by_version
