"""Exports a federation's committed state as an archive, from which another controller can continue.

It contains the global models, the history with the results of analyses, and the state of a server optimiser. It does
not contain learners' updates, data that the aggregation rule keeps about single learners, keys, certificates or
tokens.
"""

import hashlib
import os
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import BinaryIO, NamedTuple

import metisfl
from metisfl.archive import Manifest, Member, archive_bytes, write
from metisfl.archive.manifest import FROZEN_FILE, HISTORY, MODELS
from metisfl.federation.partitions import PartitionPlan
from metisfl.spec import FederationSpec
from metisfl.wire.limits import GLOBAL_MODEL
from metisfl_controller.state.code_copies import reduce_for_export
from metisfl_controller.state.records import StateError
from metisfl_controller.state.rule_states import StoredState, outdated_states, transferable_file
from metisfl_controller.state.store import Store

_COPY = "export.sqlite"
_STATE_COPY = "export-rule.safetensors"


@dataclass(frozen=True)
class Export:
    """An archive that can be read once, and must otherwise be closed. It holds open files, so its content does not
    change if files are removed in the meantime."""

    manifest: Manifest
    files: Sequence[BinaryIO]

    @property
    def size(self) -> int:
        """Size of the archive in bytes."""
        return archive_bytes(self.manifest)

    def content(self) -> Iterator[bytes]:
        """The archive in pieces. Raises OSError or ArchiveError."""
        with closing(self):
            yield from write(self.manifest, self.files)

    def close(self) -> None:
        for file in self.files:
            file.close()


class _File(NamedTuple):
    """A file for the archive's folder of models."""

    name: str
    path: Path
    sha256: str


def export(store: Store, federation: str, uid: str, plan: PartitionPlan) -> Export:
    """Return an archive of all stored versions and the history.

    Raises StateError if there is neither a model nor a result, or if the files cannot be read.
    """
    stored_versions = store.history.stored()
    if not stored_versions and not store.analyses.results().root:
        raise StateError("no model version has been committed yet, so there is nothing to export")

    history_copy = store.directory / _COPY
    state_copy = store.directory / _STATE_COPY
    models = store.directory / MODELS

    # The files are opened now, so that they stay readable after they have been deleted.
    with ExitStack() as undo:
        try:
            history_copy.unlink(missing_ok=True)
            store.copy_history(history_copy)
            state_files = _remove_untransferable(history_copy, models, state_copy)
            history = undo.enter_context(history_copy.open("rb"))
            stored = [model for version in stored_versions for model in store.models_of(version).values()]
            stored.sort(key=lambda model: model.name != GLOBAL_MODEL)  # Archives list the global models first.
            model_files = [_File(model.file, models / model.file, model.sha256) for model in stored]
            model_files += state_files
            if frozen_sha256 := store.frozen_sha256:
                model_files.append(_File(FROZEN_FILE, models / FROZEN_FILE, frozen_sha256))
            open_files = [undo.enter_context(file.path.open("rb")) for file in model_files]
            members = [_member(HISTORY, history, hashlib.file_digest(history, "sha256").hexdigest())]
            history.seek(0)
        except (OSError, ValueError, sqlite3.Error) as error:
            raise StateError(f"the state cannot be exported: {error}") from error
        finally:
            for temporary in (history_copy, state_copy, state_copy.with_suffix(".tmp")):
                temporary.unlink(missing_ok=True)

        for entry, file in zip(model_files, open_files, strict=True):
            members.append(_member(f"{MODELS}/{entry.name}", file, entry.sha256))
        manifest = Manifest(
            format=store.format,
            release=metisfl.__version__,
            created=datetime.now(UTC),
            federation=federation,
            uid=uid,
            version=stored_versions[-1].version if stored_versions else None,
            plan=plan,
            members=members,
        )
        undo.pop_all()
    return Export(manifest, [history, *open_files])


def plan_of(plan: PartitionPlan, spec: FederationSpec, learners: Iterable[str]) -> PartitionPlan:
    """Return the plan with only the partitions that each group uses or has used.

    `learners` are the ids of all learners that have ever taken part.
    """
    used_by_group = {group.name: group.size for group in spec.training_groups}
    for learner in learners:
        group, _, ordinal = learner.rpartition("-")
        used_by_group[group] = max(used_by_group.get(group, 0), int(ordinal) + 1)
    return plan.used_by(used_by_group)


def _member(name: str, file: BinaryIO, sha256: str) -> Member:
    return Member(name=name, bytes=os.fstat(file.fileno()).st_size, sha256=sha256)


def _remove_untransferable(copy: Path, models: Path, state_copy: Path) -> list[_File]:
    """Remove from a copy of the history what another federation must not get.

    That is the entries of pods' certificates, what the rule keeps about single learners, and files that are not the
    study's own. The entries of sites stay, so that these keep their places if the same federation is restored. Deleted
    data are also removed from the free space of the file.

    Returns the files that hold the rest of the rule's states. A state that has to be rewritten goes to `state_copy`.
    Only built-in rules need that, and they keep one state.
    """
    with closing(sqlite3.connect(copy, isolation_level=None)) as database:
        if database.execute("SELECT 1 FROM sqlite_master WHERE name = 'certificates'").fetchone():
            database.execute("DELETE FROM certificates WHERE instance != ''")
        database.execute(f"DELETE FROM rule_states WHERE {outdated_states(database)}")
        database.execute("DELETE FROM named_models WHERE version IN (SELECT version FROM versions WHERE NOT stored)")
        reduce_for_export(database)

        files = []
        for row in database.execute("SELECT version, sha256 FROM rule_states").fetchall():
            state = StoredState(*row)
            if transferable := transferable_file(state, models, state_copy):
                path, sha256 = transferable
                database.execute("UPDATE rule_states SET sha256 = ? WHERE version = ?", (sha256, state.version))
                files.append(_File(state.file, path, sha256))
            else:
                database.execute("DELETE FROM rule_states WHERE version = ?", (state.version,))
        database.execute("VACUUM")
    return files
