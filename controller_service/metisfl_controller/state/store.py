"""The state directory: `history.sqlite`, `models/`, and a lock against a second controller.

A version is committed when its row is committed. Its model file was synced under its final name before, so the newest
row always refers to a complete file, whenever the controller stops. All methods block. Call them from one thread at a
time.

SHA-256 can take several times as long as the disk, so a large version may be committed before its checksums are known.
`record_checksums` must then be the next call. After a crash in between, the next start computes them from the file.
"""

import hashlib
import os
import sqlite3
import time
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType
from typing import BinaryIO

from metisfl.api import BestVersion, WarningDocument
from metisfl.api.documents import ValidationDocument
from metisfl.archive.manifest import FROZEN_FILE, model_file
from metisfl.formats import INSTRUCTED_VERSIONS, migrate_state, state_format
from metisfl.host.disks import disk_errors
from metisfl.proto.v1 import model_pb2
from metisfl.spec import Federation
from metisfl.spec.termination import MetricSource
from metisfl.user_code.kept_code import CodeFiles
from metisfl.wire.input_names import NO_NAMES, InputNames
from metisfl.wire.layout import Buffer, Layout, aligned_zeros
from metisfl.wire.limits import GLOBAL_MODEL
from metisfl.wire.model_files import ModelOrigin, version_metadata
from metisfl.wire.unsent import ALL_SENT, UnsentTensors
from metisfl_controller.rounds.training.masked.messages import MaskedSum
from metisfl_controller.rounds.values.evaluation import EvaluationReport, Mean, totals
from metisfl_controller.rounds.values.panels import Panel
from metisfl_controller.rounds.values.stage import Stage
from metisfl_controller.rounds.values.votes import Vote
from metisfl_controller.state.analyses import AnalysisTables
from metisfl_controller.state.code_copies import CodeCopies
from metisfl_controller.state.data_sizes import ReportedSize, write_data_sizes
from metisfl_controller.state.database import transaction
from metisfl_controller.state.encryption import StoredEncryption
from metisfl_controller.state.faults import FaultTables
from metisfl_controller.state.history import HistoryReader
from metisfl_controller.state.history_writing import delete_metrics, insert_metrics, insert_reports, insert_round
from metisfl_controller.state.inspection import RESTORE
from metisfl_controller.state.learner_code import LearnerCode, write_learner_code
from metisfl_controller.state.members import Member, keep_first_groups, write_members
from metisfl_controller.state.metric_details import MetricDetails, write_details
from metisfl_controller.state.models import Allocate, read_model, write_tensors, write_while_hashing
from metisfl_controller.state.opening import Start, open_state
from metisfl_controller.state.panels import read_panels, write_panel
from metisfl_controller.state.partitions import PartitionTables
from metisfl_controller.state.privacy import SpenderTable
from metisfl_controller.state.records import (
    DiskFailedError,
    Outcome,
    RoundRecord,
    Snapshot,
    StateError,
    StoredVersion,
)
from metisfl_controller.state.rule_states import StoredState
from metisfl_controller.state.splits import SplitTable
from metisfl_controller.state.stage import write_stage
from metisfl_controller.state.statistics import StatisticsTables
from metisfl_controller.state.validations import ValidationParts, write_parts, write_validation
from metisfl_controller.state.version_table import VersionTable
from metisfl_controller.state.votes import write_vote
from metisfl_controller.state.warnings import write_warnings


class Store:
    """Commits versions and rounds to one federation's directory, and reads their files. `history` reads the records.

    Creating it opens the directory (`opening.py`). That raises StateError if the directory is in use, belongs to
    another federation, or cannot be written.

    Without `checkpoints`, versions after the initial one have no file, and nothing is synced. A restarted controller
    then begins at version 0. Benchmarks use this to measure the rest of a round.

    With `adopt`, the state of another federation is taken over: this one continues from its models and history, even if
    it had ended. The state of its aggregation rule is deleted, unless it was created with the same settings, `maker`.
    Its arrays in `learner_state` are never taken over (see `RuleStates`).

    With `federation`, its fixed fields are checked against those of the state, and recorded.

    The files of the newest `keep_versions` versions are kept, and that of the best one according to `best_by`. Changes
    take effect with the next commit. With `keep_initial`, version 0 is kept too: it is the only model of a group that
    may be sent without masks.

    A run that has ended before the time `continue_before` continues, with a new initial model if it has finished no
    round. `source_sha256`: the learners' code, if known. `code`: its files, which `code_copies` keeps.
    """

    def __init__(
        self,
        directory: Path,
        uid: str,
        name: str,
        checkpoints: bool = True,
        adopt: bool = False,
        keep_versions: int = 3,
        maker: str = "",
        learner_state: Set[str] = frozenset(),
        federation: Federation | None = None,
        keep_initial: bool = False,
        continue_before: float | None = None,
        source_sha256: str = "",
        code: CodeFiles | None = None,
    ) -> None:
        start = Start(
            uid=uid,
            name=name,
            federation=federation,
            adopt=adopt,
            maker=maker,
            learner_state=learner_state,
            continue_before=continue_before,
            source_sha256=source_sha256,
        )
        opened = open_state(directory, start, durable=checkpoints)
        self.directory = directory
        self._lock = opened.lock
        self._database = opened.database

        # What was found at the start.
        self.lost = opened.lost
        """Versions whose files are missing, although this controller did not remove them. Nothing depends on them."""
        self.changed_fields = list(opened.changed_fields)
        """Permitted changes of fixed fields since the last start."""
        self.fixed_values = opened.fixed_values
        """The run's fixed fields, as they are stored."""
        self.has_earlier_defaults = opened.has_earlier_defaults
        """Whether the run keeps the defaults of an earlier release: see `metisfl.federation.earlier_defaults`."""
        self.stage = opened.stage
        """Whether the run takes the gradient steps of its spec."""
        self.earlier_uids = list(opened.earlier_uids)
        """The federations whose state this one has adopted, newest first."""
        self.spent_before = opened.spent_before
        """The privacy that had been spent when this controller started."""
        self.shared_cost = opened.shared_cost

        # How versions are written, and which are kept.
        self.keep_versions = keep_versions
        self.best_by = federation.spec.best if federation else None
        self.preparation = ""
        """How a table becomes the model's inputs, as JSON. Each new version's file stores it."""
        self.encryption: StoredEncryption | None = None
        """The encryption of the versions after the initial one; None if they are not encrypted."""
        self._checkpoints = checkpoints
        self._is_mock = federation is not None and federation.is_mock
        self._always_kept = {0} if keep_initial else set()

        # The tables.
        self.history = HistoryReader(self._database)
        self.privacy = opened.privacy
        self.spenders = SpenderTable(self._database, uid)
        self.partitions = PartitionTables(self._database, directory)
        self.code_copies = CodeCopies(self._database, code or CodeFiles())
        self.faults = FaultTables(self._database)
        self.splits = SplitTable(self._database)
        self.statistics = StatisticsTables(self._database, uid)
        self.analyses = AnalysisTables(self._database)
        self._versions = VersionTable(self._database, directory / "models")
        self.named_models = opened.named_models
        self._rule_states = opened.rule_states
        self._masked_sums = opened.masked_sums

        self._with_checksums: Callable[[StoredVersion], StoredVersion] = self._hash_file
        """Adds the checksums to the newest version if it lacks them."""
        try:
            self.record_checksums()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self._database.close()
        os.close(self._lock)

    # ---- reading

    @property
    def format(self) -> int:
        """The number of the state's format: see `metisfl.formats`."""
        return state_format(self._database)

    def snapshot(self) -> Snapshot:
        """Read the model's layout, the newest version, and the outcome if the run has ended."""
        row = self._database.execute(
            "SELECT incarnation, layout, started_at, state, reason, message, completed_at, published_version "
            "FROM federation"
        ).fetchone()
        incarnation, stored_layout, started_at, state, reason, message, completed_at, published = row
        newest = self.history.newest_number()
        layout = Layout.from_proto(model_pb2.Layout.FromString(stored_layout)) if stored_layout else None
        return Snapshot(
            incarnation=incarnation,
            layout=layout,
            unsent=self._versions.unsent(layout) if layout else ALL_SENT,
            latest=None if newest is None else self.history.version(newest),
            started_at=started_at,
            outcome=Outcome(state, reason, message, completed_at, published, self.faults.stopped_by())
            if state
            else None,
        )

    def best(self, *, stored: bool = True, last: int | None = None) -> BestVersion | None:
        """Return the best version according to `best_by`. See `HistoryReader.best` for the arguments."""
        return self.history.best(self.best_by, stored=stored, last=last) if self.best_by else None

    def read(self, version: StoredVersion, layout: Layout, allocate: Allocate = aligned_zeros) -> Buffer:
        """Read a stored version into a flat buffer. Raises StateError."""
        name = "" if version.name == GLOBAL_MODEL else f", '{version.name}',"
        with self._reading(f"model version {version.version}{name}"):
            return read_model(self.path(version), layout, version.sha256, allocate)

    def check_published(self, version: StoredVersion) -> None:
        """Check that the frozen tensors, if there are any, are those that were committed. Raises StateError."""
        with self._reading("the frozen tensors"):
            actual_file = self._versions.describe(self.path(version))
        if actual_file != version.whole:
            raise StateError(f"{version.file} and {FROZEN_FILE} do not belong together: {RESTORE}")

    def read_rule_state(self, version: StoredVersion, allocate: Allocate = aligned_zeros) -> dict[str, Buffer]:
        """Read the state of the aggregation rule for a version; it is empty if there is none. Raises StateError."""
        with self._reading(f"what the aggregation rule kept with model version {version.version}"):
            return self._rule_states.read(version.version, allocate)

    def mapped_rule_state(self, version: int) -> Mapping[str, Buffer]:
        """Return the rule's state for a stored version as views of its file, in any thread. Raises StateError."""
        with self._reading(f"what the aggregation rule kept with model version {version}"):
            return self._rule_states.mapped(version)

    def masked_sum(self) -> MaskedSum | None:
        """Return the sum that was being opened, if its round comes next. Its content may have been discarded."""
        masked = self._masked_sums.read()
        if masked and self.history.newest_number() == masked.commit.number - 1:
            return masked
        return None

    def can_read_masked_sum(self) -> bool:
        return self._masked_sums.has_content()

    def read_masked_sum(self, allocate: Allocate = aligned_zeros) -> Buffer:
        """Read the content of the masked sum. Raises StateError."""
        with self._reading("the masked sum of the newest round"):
            return self._masked_sums.read_content(allocate)

    @contextmanager
    def _reading(self, what: str) -> Iterator[None]:
        """Turn the errors of reading a file into a StateError that says `what` cannot be read."""
        try:
            with disk_errors(self.directory, DiskFailedError):
                yield
        except (OSError, ValueError) as error:
            raise StateError(f"{what} cannot be read: {error}; {RESTORE}") from error

    def copy_history(self, target: Path) -> None:
        """Copy the database in its current state. Raises StateError."""
        try:
            self._database.execute("VACUUM INTO ?", (str(target),))
        except sqlite3.Error as error:
            raise StateError(f"cannot copy {self.directory / 'history.sqlite'}: {error}") from error

    @property
    def frozen_sha256(self) -> str | None:
        """SHA-256 of the file with the frozen tensors; None if there is none."""
        return self._versions.frozen_sha256

    def path(self, version: StoredVersion) -> Path:
        """The stored file, which contains the tensors that are sent in every round."""
        return self.directory / "models" / version.file

    @property
    def frozen(self) -> Path:
        """The file with the frozen tensors, if there are any."""
        return self.directory / "models" / FROZEN_FILE

    def models_of(self, version: StoredVersion) -> dict[str, StoredVersion]:
        """Return all models of a version by name. Any thread can call this.

        The global model comes last, so that a copy of the files never has it without the named ones.
        """
        return {**self.named_models.of(version.version), GLOBAL_MODEL: version}

    def published(self, version: StoredVersion) -> Path | BinaryIO:
        """Return a version with all of its tensors: the path of its file, or an open file that the caller has to close.

        It is an open file if frozen or tied tensors have to be added. Any thread can call this. Raises OSError or
        ValueError.
        """
        return self.path(version) if version.whole is None else self._versions.open(self.path(version))

    # ---- writing

    def commit_initial(
        self,
        layout: Layout,
        model: Buffer,
        unsent: UnsentTensors = ALL_SENT,
        names: InputNames = NO_NAMES,
        origin: str = "",
    ) -> StoredVersion:
        """Commit version 0, the layout of all versions, and the unsent tensors. The file with the frozen tensors must
        already exist. `origin` is a `ModelOrigin`."""
        self._versions.use(layout, unsent)
        stored = self._write_version_file(0, layout, model, names, origin)
        with transaction(self._database):
            self._database.execute("UPDATE federation SET layout = ?", (layout.to_proto().SerializeToString(),))
            self._versions.insert_unsent(unsent)
            self._versions.insert(stored)
            self._database.execute("DELETE FROM untrained")
            if origin == ModelOrigin.UNTRAINED:
                self._database.execute("INSERT INTO untrained (version) VALUES (0)")
        return stored

    def record_unsent(self, layout: Layout, unsent: UnsentTensors) -> None:
        """Record that the file with the frozen tensors was replaced, which changes the published file of every stored
        version."""
        self._versions.use(layout, unsent)
        published = {stored.version: self._versions.describe(self.path(stored)) for stored in self.history.stored()}
        with transaction(self._database):
            self._versions.insert_unsent(unsent)
            self._database.executemany(
                "UPDATE published SET sha256 = ? WHERE version = ?",
                [(file.sha256, version) for version, file in published.items() if file is not None],
            )

    def write_model(
        self,
        version: int,
        layout: Layout,
        model: Buffer,
        names: InputNames = NO_NAMES,
        *,
        beside_named_models: bool = False,
        hashes_later: bool = False,
    ) -> StoredVersion:
        """Write the file of the global model of a version that will be committed.

        With `hashes_later`, the result lacks its checksums, and `model` must not change until `record_checksums`.
        """
        if not self._checkpoints:
            return StoredVersion(version, sha256="", bytes=0, created_at=time.time(), stored=False)
        return self._write_version_file(
            version, layout, model, names, beside_named_models=beside_named_models, hashes_later=hashes_later
        )

    def write_named_models(
        self, version: int, layout: Layout, models: Mapping[str, Buffer], names: InputNames = NO_NAMES
    ) -> list[StoredVersion]:
        """Write the files of the named models of a version that will be committed."""
        return [self._write_version_file(version, layout, model, names, name=name) for name, model in models.items()]

    def write_rule_state(self, version: int, state: Mapping[str, Buffer]) -> StoredState | None:
        """Write the state of the aggregation rule for a version that will be committed, if it has any."""
        return self._rule_states.write(version, state) if state and self._checkpoints else None

    def commit_round(
        self,
        stored: StoredVersion,
        record: RoundRecord,
        state: StoredState | None = None,
        keep: Set[int] = frozenset(),
        warnings: Sequence[WarningDocument] | None = None,
        named_models: Sequence[StoredVersion] | None = None,
    ) -> None:
        """Commit the round, its version, the rule's state and changed warnings in one transaction. Then remove old
        files, except those of the last versions, the possibly best ones, and versions in `keep`.

        `named_models` is None unless the rule instructs learners.
        """
        with transaction(self._database):
            self._versions.insert(stored, encrypted=self.encryption is not None)
            if state is not None:
                self._rule_states.insert(state)
            if named_models is not None:
                migrate_state(self._database, INSTRUCTED_VERSIONS)
                self.named_models.insert(named_models)
            insert_round(self._database, record)
            if warnings is not None:
                write_warnings(self._database, warnings)
            self._masked_sums.forget()

        self._masked_sums.clean()
        self._prune(keep, self.keep_versions)

    def record_checksums(self) -> None:
        """Wait for the checksums of the newest version and record them, if it lacks them. Raises StateError."""
        with_checksums, self._with_checksums = self._with_checksums, self._hash_file
        number = self.history.newest_number()
        newest = None if number is None else self.history.version(number)
        if newest is not None and newest.lacks_checksums:
            with self._reading(f"model version {number}"):
                complete = with_checksums(newest)
            with transaction(self._database):
                self._versions.add_checksums(complete)

    def _hash_file(self, version: StoredVersion) -> StoredVersion:
        """Return a version with the checksums of its file. Raises OSError or ValueError."""
        self.snapshot()  # This finds the unsent tensors.
        with self.path(version).open("rb") as file:
            sha256 = hashlib.file_digest(file, "sha256").hexdigest()
        return replace(version, sha256=sha256, whole=self._versions.describe(self.path(version)))

    def make_room(self, keep: Set[int]) -> None:
        """Remove the files that the next commit would remove, so that they and the new version never take space
        together. The newest version always stays."""
        self._prune(keep, max(1, self.keep_versions - 1))

    def write_masked_sum(self, masked: MaskedSum, content: Buffer) -> None:
        """Store a masked sum. Call this before learners are asked to open it."""
        if self._checkpoints:
            self._masked_sums.write(masked, content)

    def discard_masked_sum(self) -> None:
        """Discard the masked sum, whose round begins again. Its contributors stay known until the round is
        committed."""
        self._masked_sums.discard_content()
        self._masked_sums.clean()

    def record_start(self, started_at: float) -> None:
        """Record when the first round began. Later calls have no effect."""
        self._database.execute("UPDATE federation SET started_at = coalesce(started_at, ?)", (started_at,))

    def record_active_seconds(self, seconds: float) -> None:
        self._database.execute("INSERT OR REPLACE INTO active_time (id, seconds) VALUES (1, ?)", (seconds,))

    def record_metrics(
        self,
        version: int,
        means: Mapping[str, Mean],
        source: MetricSource = MetricSource.LEARNERS,
        conclusive: bool = True,
        reports: Mapping[str, EvaluationReport] = MappingProxyType({}),
        panel: Panel | None = None,
    ) -> None:
        """Record a version's metrics and totals, and the learners' own metrics if they allow it."""
        best = self.best() if self.best_by and self.best_by.source is source else None
        earlier_results = self.history.earlier_results[source]
        with transaction(self._database):
            if panel is not None and earlier_results.evaluated(version, panel):
                sites = {site for each in read_panels(self._database, source, version).values() for site in each.sizes}
                delete_metrics(self._database, version, source, sites)
            elif panel is not None:
                write_panel(self._database, version, source, panel)
            insert_metrics(self._database, version, means, totals(reports.values()), source, conclusive)
            insert_reports(self._database, version, reports)
            write_details(self._database, version, source, MetricDetails.of(reports))
            write_parts(self._database, version, source, ValidationParts.of(reports))
            self.history.comparisons[source].forget_from(version)
            has_earlier_metrics = best is not None and best.voters is None and best.version < version
            if best and has_earlier_metrics and not self.history.is_comparable(best.version, source):
                earlier_results.add(best.version)

    def record_details(self, version: int, details: MetricDetails) -> None:
        write_details(self._database, version, MetricSource.LEARNERS, details)

    def record_validation(self, version: int, document: ValidationDocument) -> None:
        write_validation(self._database, version, document)

    def record_vote(self, vote: Vote) -> None:
        write_vote(self._database, vote)

    def record_learner_code(self, entries: Sequence[LearnerCode]) -> None:
        with transaction(self._database):
            write_learner_code(self._database, entries)

    def record_members(self, changed: Mapping[str, Member]) -> None:
        with transaction(self._database):
            write_members(self._database, changed)

    def record_first_groups(self, names: Sequence[str]) -> frozenset[str]:
        with transaction(self._database):
            return keep_first_groups(self._database, names)

    def record_stage(self, stage: Stage) -> None:
        with transaction(self._database):
            write_stage(self._database, stage)

    def record_data_sizes(self, sizes: Mapping[str, ReportedSize]) -> None:
        with transaction(self._database):
            write_data_sizes(self._database, sizes)

    def record_personal_tensors(self) -> None:
        self._database.execute("INSERT OR IGNORE INTO personal_tensors (id) VALUES (1)")

    def record_warnings(self, warnings: Sequence[WarningDocument]) -> None:
        with transaction(self._database):
            write_warnings(self._database, warnings)

    def record_outcome(self, outcome: Outcome) -> None:
        with transaction(self._database):
            self._database.execute(
                "UPDATE federation SET state = ?, reason = ?, message = ?, completed_at = ?, published_version = ?",
                (outcome.state, outcome.reason, outcome.message, outcome.completed_at, outcome.published_version),
            )
            self.faults.record_stop(outcome.fault)

    def _write_version_file(
        self,
        version: int,
        layout: Layout,
        model: Buffer,
        names: InputNames,
        origin: str = "",
        name: str = GLOBAL_MODEL,
        *,
        beside_named_models: bool = False,
        hashes_later: bool = False,
    ) -> StoredVersion:
        """Write the model file of a version, and return the record with which the version can be committed."""
        path = self.directory / "models" / model_file(version, name)
        metadata = version_metadata(
            version,
            layout,
            names,
            self.preparation,
            mock=self._is_mock,
            origin=origin,
            name=name,
            beside_named_models=beside_named_models,
        )
        if self.encryption is not None:
            layout, encryption_metadata = self.encryption.file_of(version, layout, self._versions.ties)
            metadata |= encryption_metadata
        tensors = layout.views(model)
        published = self._versions.describing(tensors, metadata)
        if hashes_later:
            hashing, size = write_while_hashing(path, tensors, metadata)
            self._with_checksums = lambda stored: replace(stored, sha256=hashing.result(), whole=published())
            return StoredVersion(version, "", size, time.time(), stored=True)
        sha256, size = write_tensors(path, tensors, metadata)
        return StoredVersion(version, sha256, size, time.time(), stored=True, whole=published(), name=name)

    def _prune(self, keep: Set[int], newest: int) -> None:
        """Delete outdated rule states, and all model files except the `newest`, the possibly best ones, and those in
        `keep`."""
        keep = {*keep, *self._always_kept}
        if self.best_by:
            keep |= self.history.possibly_best(self.best_by)
        stored_rows = self._database.execute("SELECT version FROM versions WHERE stored ORDER BY version").fetchall()
        for (version,) in stored_rows[:-newest]:
            if version not in keep:
                (self.directory / "models" / model_file(version)).unlink(missing_ok=True)
                self._database.execute("UPDATE versions SET stored = 0 WHERE version = ?", (version,))
        self._rule_states.prune()
        if self.format >= INSTRUCTED_VERSIONS:
            self.named_models.prune()
