"""Stores the state of aggregation rules, such as an optimiser's moments, with each version."""

import sqlite3
from collections.abc import Mapping, Set
from dataclasses import dataclass
from pathlib import Path

from metisfl.archive.manifest import rule_state_file
from metisfl.formats import INSTRUCTED_VERSIONS, state_format
from metisfl.wire.layout import Buffer, aligned_zeros
from metisfl.wire.tensor_files import mapped
from metisfl_controller.state.models import Allocate, map_buffers, read_buffers, read_metadata, write_tensors


@dataclass(frozen=True)
class StoredState:
    """A file that was written and synced. It only counts after its version was committed."""

    version: int
    sha256: str

    @property
    def file(self) -> str:
        """Name of the file, which contains the number of the version."""
        return rule_state_file(self.version)


_MAKER = "metisfl.maker"
_PARTIAL_MAKER = "metisfl.partialMaker"
"""Replaces `_MAKER` in a file with arrays about single learners, which must not be exported whole."""

_LEARNER_STATE = "metisfl.learnerState"
_OWNER = "metisfl.owner"


@dataclass(frozen=True)
class Provenance:
    """The metadata of a state's file, which say who may use it."""

    maker: str
    """The settings that created the state, if another federation may continue from it; empty otherwise."""

    learner_state: Set[str] = frozenset()
    """Names of arrays about single learners. Only the federation with the UID `owner` uses them."""

    owner: str = ""

    @classmethod
    def of(cls, path: Path) -> Provenance:
        """Read the provenance from a state's file. Raises OSError or ValueError."""
        metadata = read_metadata(path)
        maker = metadata.get(_MAKER) or metadata.get(_PARTIAL_MAKER, "")
        learner_state = frozenset(metadata.get(_LEARNER_STATE, "").split())
        return cls(maker, learner_state, owner=metadata.get(_OWNER, ""))

    def metadata(self, version: int) -> dict[str, str]:
        """Return the metadata for the file of this version's state, from which `of` reads the provenance."""
        entries = {"metisfl.version": str(version)}
        if self.maker and self.learner_state:
            names = " ".join(sorted(self.learner_state))
            entries |= {_PARTIAL_MAKER: self.maker, _LEARNER_STATE: names, _OWNER: self.owner}
        elif self.maker:
            entries[_MAKER] = self.maker
        return entries

    def transferable(self, state: Mapping[str, Buffer]) -> dict[str, Buffer]:
        """Return the arrays of a rule's state that another federation may use: those not about single learners."""
        return {name: array for name, array in state.items() if name not in self.learner_state}


def transferable_file(state: StoredState, directory: Path, scratch: Path) -> tuple[Path, str] | None:
    """Path and SHA-256 of a file with the part of a state that another federation may use; None if there is none.

    If arrays have to be left out, the rest is written to `scratch`. Raises OSError or ValueError.
    """
    path = directory / state.file
    provenance = Provenance.of(path)
    if not provenance.maker:
        return None
    if not provenance.learner_state:
        return path, state.sha256
    arrays = provenance.transferable(map_buffers(path, state.sha256))
    sha256, _ = write_tensors(scratch, arrays, Provenance(provenance.maker).metadata(state.version))
    return scratch, sha256


class RuleStates:
    """The rows of `rule_states` in the store's database, and their files in the directory of models.

    The state of the newest version is kept, from which a restarted controller continues. A rule that instructs
    learners keeps that of each stored version, because learners may evaluate those again.

    `maker`: identifies the settings that created the state. Another federation can only use it with the same settings,
    and never if it is empty. It never uses the arrays that `learner_state` names.
    """

    def __init__(
        self, database: sqlite3.Connection, directory: Path, uid: str, maker: str, learner_state: Set[str]
    ) -> None:
        self._database = database
        self._directory = directory
        self._own = Provenance(maker, learner_state, uid)
        self._versions = self._read_versions()

    def write(self, version: int, state: Mapping[str, Buffer]) -> StoredState:
        """Write the file with the rule's state for a version. Raises OSError."""
        # A state that has nothing for another federation gets no maker, so that it is not exported.
        provenance = self._own if self._own.transferable(state) else Provenance(maker="")
        sha256, _ = write_tensors(self._directory / rule_state_file(version), state, provenance.metadata(version))
        return StoredState(version, sha256)

    def insert(self, stored: StoredState) -> None:
        """Insert the state's row, in the transaction that commits the version."""
        self._database.execute(
            "INSERT INTO rule_states (version, file, sha256) VALUES (?, ?, ?)",
            (stored.version, stored.file, stored.sha256),
        )

    def read(self, version: int, allocate: Allocate = aligned_zeros) -> dict[str, Buffer]:
        """The state for a version; empty if there is none. Raises OSError or ValueError."""
        row = self._database.execute("SELECT sha256 FROM rule_states WHERE version = ?", (version,)).fetchone()
        if row is None:
            return {}
        path = self._directory / rule_state_file(version)
        state = read_buffers(path, row[0], allocate)
        provenance = Provenance.of(path)
        return state if provenance.owner == self._own.owner else provenance.transferable(state)

    def mapped(self, version: int) -> Mapping[str, Buffer]:
        """Return a version's state as read-only views of its file. Any thread may call this. Raises OSError or
        ValueError."""
        if version not in self._versions:
            return {}
        with (self._directory / rule_state_file(version)).open("rb") as file:
            return mapped(file)

    def adopt(self) -> None:
        """Delete the stored states after taking over another federation's directory, unless the rule's settings are the
        same.

        Raises OSError or ValueError.
        """
        files = [rule_state_file(version) for (version,) in self._database.execute("SELECT version FROM rule_states")]
        maker = self._own.maker
        if not maker or any(Provenance.of(self._directory / file).maker != maker for file in files):
            if state_format(self._database) >= INSTRUCTED_VERSIONS:
                # The metrics of the stored versions depend on instructions, which another rule could not repeat.
                raise ValueError(
                    "its rule has instructed the learners, and this federation has another spec.aggregation: set the "
                    "earlier one, or start a new federation with one of the models as its initialModel"
                )
            self._database.execute("DELETE FROM rule_states")
            self._versions = frozenset()

    def prune(self) -> None:
        """Remove the states that are no longer needed, after a commit."""
        outdated = self._database.execute(f"SELECT version FROM rule_states WHERE {outdated_states(self._database)}")
        for (version,) in outdated.fetchall():
            (self._directory / rule_state_file(version)).unlink(missing_ok=True)
            self._database.execute("DELETE FROM rule_states WHERE version = ?", (version,))
        self._versions = self._read_versions()

    def _read_versions(self) -> frozenset[int]:
        return frozenset(version for (version,) in self._database.execute("SELECT version FROM rule_states"))


def outdated_states(database: sqlite3.Connection) -> str:
    """Return the SQL condition for the rows of `rule_states` that are no longer needed."""
    if state_format(database) >= INSTRUCTED_VERSIONS:
        return "version NOT IN (SELECT version FROM versions WHERE stored)"
    return "version < (SELECT max(version) FROM rule_states)"
