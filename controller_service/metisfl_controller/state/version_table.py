"""The table `versions`, and the model's unsent tensors."""

import sqlite3
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO

from numpy.typing import NDArray

from metisfl.formats import ENCRYPTED_VERSIONS, PUBLISHED_INPUT_NAMES, UNSENT_TENSORS, migrate_state, state_format
from metisfl.proto.v1 import model_pb2
from metisfl.wire.encrypted import METADATA_KEY, encrypted_layout, encryption_in
from metisfl.wire.layout import Layout
from metisfl.wire.model_files import input_names_in
from metisfl.wire.unsent import ALL_SENT, UnsentTensors
from metisfl_controller.state.models import in_hashing_thread, read_metadata
from metisfl_controller.state.published import PublishedForm
from metisfl_controller.state.records import PublishedFile, StoredVersion


class VersionTable:
    """The table `versions`, and the tables `unsent` and `published`, which are only used if there are unsent tensors.
    The file with the frozen tensors belongs to all versions, and is never removed."""

    def __init__(self, database: sqlite3.Connection, directory: Path) -> None:
        self._database = database
        self._directory = directory
        self._unsent = ALL_SENT
        self._form: PublishedForm | None = None
        self._encrypted_form: PublishedForm | None = None
        self.ties: Mapping[str, str] = {}
        """The map from additional names to the tensors that are sent."""

    @property
    def _supports_unsent(self) -> bool:
        """Whether the state's format has the tables for unsent tensors."""
        return state_format(self._database) >= UNSENT_TENSORS

    @property
    def frozen_sha256(self) -> str | None:
        """SHA-256 of the file with the frozen tensors; None if there is none."""
        row = self._database.execute("SELECT frozen_sha256 FROM unsent").fetchone() if self._supports_unsent else None
        return None if row is None else row[0]

    def unsent(self, layout: Layout) -> UnsentTensors:
        """Read which tensors of the model with this `layout` are not sent, and use that for all later versions."""
        row = self._database.execute("SELECT description FROM unsent").fetchone() if self._supports_unsent else None
        unsent = ALL_SENT if row is None else UnsentTensors.from_proto(model_pb2.UnsentTensors.FromString(row[0]))
        self.use(layout, unsent)
        return unsent

    def use(self, layout: Layout, unsent: UnsentTensors) -> None:
        """Set the tensors of all later versions."""
        self._form = PublishedForm(layout, unsent, self._directory) if unsent else None
        self._unsent = unsent
        self._encrypted_form = None
        self.ties = unsent.tied_to(tensor.name for tensor in layout.tensors)

    def _form_of(self, file: Path) -> PublishedForm | None:
        return self._form and self._form_with(read_metadata(file))

    def _form_with(self, metadata: Mapping[str, str]) -> PublishedForm | None:
        """Return the form in which a version with this metadata is published, or None if it is published as it is.

        An encrypted version is published with the frozen tensors. Its own ties are added when it is decrypted.
        """
        if self._form is None or METADATA_KEY not in metadata:
            return self._form

        if self._encrypted_form is None and (encryption := encryption_in(metadata)):
            frozen_ties = {name: same_as for name, same_as in self._unsent.ties.items() if name not in self.ties}
            layout = encrypted_layout(encryption.scheme, encryption.layout)
            unsent = replace(self._unsent, ties=frozen_ties)
            self._encrypted_form = PublishedForm(layout, unsent, self._directory)
        return self._encrypted_form

    def insert_unsent(self, unsent: UnsentTensors) -> None:
        """Record the unsent tensors, in the transaction that commits version 0. The file with the frozen tensors must
        already exist."""
        if unsent:
            migrate_state(self._database, UNSENT_TENSORS)
            frozen = unsent.frozen
            self._database.execute(
                "INSERT OR REPLACE INTO unsent (id, description, frozen_sha256, frozen_bytes) VALUES (1, ?, ?, ?)",
                (unsent.to_proto().SerializeToString(), frozen and frozen.sha256, frozen and frozen.nbytes),
            )

    def describe(self, file: Path) -> PublishedFile | None:
        """Return the checksum and size of a version's published file, or None if it is published as it is stored.

        Raises OSError or ValueError.
        """
        form = self._form_of(file)
        return None if form is None else form.describe(file)

    def describing(
        self, tensors: Mapping[str, NDArray[Any]], metadata: Mapping[str, str]
    ) -> Callable[[], PublishedFile | None]:
        """Describe a version in another thread while the caller writes its file. Returns a function that waits for
        the result of `describe`."""
        form = self._form_with(metadata)
        if form is None:
            return lambda: None
        return in_hashing_thread(partial(form.describe_tensors, tensors, metadata)).result

    def open(self, file: Path) -> BinaryIO:
        """The published file of a version, for reading. Raises OSError or ValueError."""
        form = self._form_of(file)
        return file.open("rb") if form is None else form.open(file)

    def insert(self, stored: StoredVersion, *, encrypted: bool = False) -> None:
        """Insert a version's row, in the transaction that commits it."""
        if encrypted:
            migrate_state(self._database, ENCRYPTED_VERSIONS)
        self._database.execute(
            "INSERT INTO versions (version, file, sha256, bytes, created_at, stored) VALUES (?, ?, ?, ?, ?, ?)",
            (stored.version, stored.file, stored.sha256, stored.bytes, stored.created_at, stored.stored),
        )
        self._insert_published(stored)

    def add_checksums(self, stored: StoredVersion) -> None:
        """Complete the rows of a version that was inserted without its checksums, in the caller's transaction."""
        self._database.execute("UPDATE versions SET sha256 = ? WHERE version = ?", (stored.sha256, stored.version))
        self._insert_published(stored)

    def _insert_published(self, stored: StoredVersion) -> None:
        if stored.whole is not None:
            if input_names_in(read_metadata(self._directory / stored.file)):
                migrate_state(self._database, PUBLISHED_INPUT_NAMES)
            self._database.execute(
                "INSERT INTO published (version, sha256, bytes) VALUES (?, ?, ?)",
                (stored.version, stored.whole.sha256, stored.whole.bytes),
            )


def read_versions(database: sqlite3.Connection, clauses: str, *values: object) -> list[StoredVersion]:
    """Read the versions that the SQL `clauses` select. `values` are the parameters of these clauses."""
    columns = "version, versions.sha256, versions.bytes, created_at, stored"
    tables = "versions"
    if state_format(database) >= UNSENT_TENSORS:
        columns += ", published.sha256, published.bytes"
        tables += " LEFT JOIN published USING (version)"
    return [_version_from_row(*row) for row in database.execute(f"SELECT {columns} FROM {tables} {clauses}", values)]


def _version_from_row(
    version: int,
    sha256: str,
    nbytes: int,
    created_at: float,
    stored: int,
    whole_sha256: str | None = None,
    whole_bytes: int = 0,
) -> StoredVersion:
    whole = None if whole_sha256 is None else PublishedFile(whole_sha256, whole_bytes)
    return StoredVersion(version, sha256, nbytes, created_at, bool(stored), whole)
