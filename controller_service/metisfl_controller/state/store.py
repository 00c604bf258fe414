"""The state directory: `history.sqlite`, `models/`, and a lock against a second controller.

A version is committed when its row is committed. Its model file was synced under its final name before, so the newest
row always refers to a complete file, whenever the controller stops. All methods block. Call them from one thread at a
time.
"""

from __future__ import annotations

import os
import sqlite3
import time
from collections.abc import Iterator, Mapping, Sequence, Set
from contextlib import contextmanager, suppress
from pathlib import Path
from types import MappingProxyType
from typing import Any, BinaryIO

import metisfl
from metisfl.api import BestVersion, WarningDocument
from metisfl.archive.manifest import FROZEN_FILE, model_file
from metisfl.archive.reading import UNFINISHED
from metisfl.federation import earlier_defaults, fixed_fields
from metisfl.federation.partitions import EARLIER_PLAN, PartitionPlan
from metisfl.federation.sources import Division, division_text, parse_division
from metisfl.formats import FIRST_STATE, migrate_state, state_format
from metisfl.host import locks
from metisfl.host.disks import disk_errors
from metisfl.host.durability import make_directory
from metisfl.proto.v1 import model_pb2
from metisfl.spec import Federation
from metisfl.spec.protocol import ProtocolType
from metisfl.spec.termination import MetricSource
from metisfl.wire.input_names import NO_NAMES, InputNames
from metisfl.wire.layout import Buffer, Layout, aligned_zeros
from metisfl.wire.model_files import is_of_mock_run, version_metadata
from metisfl.wire.unsent import ALL_SENT, UnsentTensors
from metisfl_controller.rounds.bookkeeping.termination import Observed
from metisfl_controller.rounds.training.masked.messages import MaskedSum
from metisfl_controller.rounds.values.evaluation import EvaluationReport, Mean, Total, totals
from metisfl_controller.state.analyses import AnalysisTables
from metisfl_controller.state.database import connect, create_missing_tables
from metisfl_controller.state.encryption import StoredEncryption
from metisfl_controller.state.history import RoundHistory
from metisfl_controller.state.inspection import RESTORE, check_file, check_history, is_damage
from metisfl_controller.state.learner_code import LearnerCode, read_learner_code, write_learner_code
from metisfl_controller.state.masked_sums import MaskedSums
from metisfl_controller.state.members import Member, read_members, write_members
from metisfl_controller.state.models import Allocate, read_model, remove_unfinished, write_model
from metisfl_controller.state.privacy import PrivacyTable, SpenderTable
from metisfl_controller.state.records import (
    DiskFailedError,
    LearnerEvaluation,
    MetricRow,
    Outcome,
    RoundRecord,
    Snapshot,
    StateError,
    StoredVersion,
)
from metisfl_controller.state.requests import forget_request
from metisfl_controller.state.rule_states import RuleStates, StoredState
from metisfl_controller.state.sources import Source, read_sources, record_source
from metisfl_controller.state.splits import SplitTable
from metisfl_controller.state.statistics import StatisticsTables
from metisfl_controller.state.version_table import VersionTable
from metisfl_controller.state.warnings import read_warnings, write_warnings


class Store:
    """Opens the directory for one federation. Raises StateError if it is in use, belongs to another federation, or
    cannot be written.

    Without `checkpoints`, versions after the initial one have no file, and nothing is synced. A restarted controller
    then begins at version 0. Benchmarks use this to measure the rest of a round.

    With `adopt`, the state of another federation is taken over: this one continues from its models and history, even if
    it had ended. The state of its aggregation rule is deleted, unless it was created with the same settings, `maker`.
    Its arrays in `learner_state` are never taken over (see `RuleStates`).

    With `federation`, its fixed fields are checked against those of the state, and recorded.

    The files of the newest `keep_versions` versions are kept, and that of the best one according to `best_by`. Changes
    take effect with the next commit. With `keep_initial`, version 0 is kept too: it is the only model of a group that
    may be sent without masks.

    A run that has ended before the time `continue_before` continues. `source_sha256`: the learners' code, if known.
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
    ) -> None:
        self.directory = directory
        self.keep_versions = keep_versions
        self.best_by = federation.spec.best if federation else None
        self._checkpoints = checkpoints
        self._is_mock = federation is not None and federation.is_mock
        self._always_kept = {0} if keep_initial else set()
        if (directory / UNFINISHED).exists():
            raise StateError(
                f"an archive was not completely unpacked in {directory}: restore it again, into another directory"
            )
        self.lost: list[int] = []
        """Versions whose files are missing, although this controller did not remove them. Nothing depends on them."""
        self.preparation = ""
        """How a table becomes the model's inputs, as JSON. Each new version's file stores it."""
        self.encryption: StoredEncryption | None = None
        """Set if versions after the initial one are encrypted."""
        self.changed_fields: list[str] = []
        """Permitted changes of fixed fields since the last start."""
        self.has_earlier_defaults = False
        """Whether the run keeps the defaults of an earlier release: see `metisfl.federation.earlier_defaults`."""
        try:
            make_directory(directory / "models")
            check_file(directory)
            self._lock = _lock(directory / "lock")
        except OSError as error:
            raise StateError(f"cannot use the state directory {directory}: {error}") from error
        try:
            self._open(uid, maker, learner_state)
            self._start(uid, name, adopt, federation)
            self._continue(continue_before, source_sha256)
            rows = self._database.execute("SELECT uid FROM earlier_uids ORDER BY id DESC")
            self.earlier_uids: list[str] = [earlier for (earlier,) in rows]
            """The federations whose state this one has adopted, newest first."""
        except (sqlite3.Error, OSError, ValueError) as error:
            os.close(self._lock)
            hint = f"; {RESTORE}" if is_damage(error) else ""
            raise StateError(f"cannot use {directory / 'history.sqlite'}: {error}{hint}") from error
        except StateError:
            self.close()
            raise

    def _open(self, uid: str, maker: str, learner_state: Set[str]) -> None:
        remove_unfinished(self.directory / "models")
        self._database = connect(self.directory, isolation=None, timeout=10, durable=self._checkpoints)
        self.lost = check_history(self.directory, self._database)
        create_missing_tables(self._database)
        self._versions = VersionTable(self._database, self.directory / "models")
        self._rule_states = RuleStates(self._database, self.directory / "models", uid, maker, learner_state)
        self._history = RoundHistory(self._database)
        self.privacy = PrivacyTable(self._database)
        self.spent_before = self.privacy.newest()
        """The privacy that had been spent when this controller started."""
        self.shared_cost = self.privacy.shared_cost()
        self._masked_sums = MaskedSums(self._database, self.directory)
        self.spenders = SpenderTable(self._database, uid)
        self.splits = SplitTable(self._database)
        self.statistics = StatisticsTables(self._database, uid)
        self.analyses = AnalysisTables(self._database)

    def _start(self, uid: str, name: str, adopt: bool, federation: Federation | None) -> None:
        row = self._one("SELECT uid FROM federation")
        foreign = row is not None and row[0] != uid
        if row is not None and foreign and not adopt:
            raise StateError(
                f"{self.directory} contains the state of another federation (uid {row[0]}, this one is {uid}): "
                "use an empty directory"
            )
        if federation is not None and not federation.is_mock:
            self._refuse_mock_models()
        with self._transaction():
            if federation is not None:
                self._record_fixed_fields(federation, adopted=foreign)
            if foreign:
                self._database.execute("INSERT INTO earlier_uids (uid) SELECT uid FROM federation")
                self._database.execute(
                    "UPDATE federation SET uid = ?, name = ?, started_at = NULL, state = '', reason = '', "
                    "message = '', completed_at = NULL, published_version = NULL",
                    (uid, name),
                )
                self._database.execute("DELETE FROM active_time")
                self._database.execute("DELETE FROM members")
                self._rule_states.adopt()
                self._masked_sums.forget()
                # Certificates of the other federation would keep learners with the same names from enrolling.
                self._database.execute("DROP TABLE IF EXISTS certificates")
            self._database.execute(
                "INSERT INTO federation (id, uid, name, incarnation) VALUES (1, ?, ?, 1) "
                "ON CONFLICT (id) DO UPDATE SET incarnation = incarnation + 1",
                (uid, name),
            )
            migrate_state(self._database, FIRST_STATE)
            self._database.execute("INSERT OR REPLACE INTO release (id, name) VALUES (1, ?)", (metisfl.__version__,))
            self._database.executemany(
                "UPDATE versions SET stored = 0 WHERE version = ?", [(version,) for version in self.lost]
            )
            # Without checkpoints, there are recorded rounds whose version cannot be read any more.
            last = "(SELECT max(version) FROM versions WHERE stored)"
            for table in (
                "tasks WHERE version",
                "task_weights WHERE version",
                "participants WHERE round",
                "training_means WHERE round",
                "mergers WHERE round",
                "used_examples WHERE round",
                "rounds WHERE version",
                "evaluations WHERE version",
                "metric_totals WHERE version",
                "learner_evaluations WHERE version",
            ):
                self._database.execute(f"DELETE FROM {table} > {last}")
            self._database.execute(f"DELETE FROM rule_states WHERE version > {last}")
            self._database.execute(f"DELETE FROM versions WHERE version > {last}")
            self.privacy.rewind()
        self._masked_sums.clean()

    def _refuse_mock_models(self) -> None:
        if (newest := max(self.directory.glob("models/v*[0-9].safetensors"), default=None)) is None:
            return
        with suppress(OSError), newest.open("rb") as file:  # An error is reported when the model is needed.
            if is_of_mock_run(file):
                raise StateError(f"cannot continue from {self.directory}: its model is of a mock run on invented rows")

    def _continue(self, before: float | None, source_sha256: str) -> None:
        with self._transaction():
            reopened = self._database.execute(
                "UPDATE federation SET state = '', reason = '', message = '', completed_at = NULL, "
                "published_version = NULL WHERE completed_at < ?",
                (before,),
            ).rowcount
            running = self._one("SELECT 1 FROM federation WHERE state = ''") is not None
            if (running and record_source(self._database, source_sha256)) or reopened:
                # All learners are new, so the open round begins again.
                self._masked_sums.discard_content()
                forget_request(self.directory)
        self._masked_sums.clean()

    def _record_fixed_fields(self, federation: Federation, *, adopted: bool) -> None:
        stored = fixed_fields.read_fixed_values(self._database)
        has_model = self._one("SELECT 1 FROM versions") is not None
        try:
            if adopted:
                changes = fixed_fields.check_adopted(stored, federation)
            else:
                changes = fixed_fields.check_resumed(stored, federation, has_model=has_model)
        except fixed_fields.FixedFieldsError as error:
            advice = "" if adopted else "; set the earlier values, or use an empty directory"
            raise StateError(f"cannot continue from {self.directory}: {error}{advice}") from error
        # Before there is a model, no result rests on the earlier values. Analyses have results without a model.
        if has_model or federation.spec.analyses:
            self.changed_fields = changes
        values = fixed_fields.fixed_values(federation)
        self.has_earlier_defaults = earlier_defaults.has_earlier_defaults(self._database)
        if federation.spec.protocol.type is ProtocolType.ASYNCHRONOUS and not self.has_earlier_defaults:
            values = {**values, **earlier_defaults.CURRENT_DEFAULTS}
        fixed_fields.write_fixed_values(self._database, values)

    def close(self) -> None:
        self._database.close()
        os.close(self._lock)

    # ---- reading

    @property
    def format(self) -> int:
        """See `metisfl.formats`."""
        return state_format(self._database)

    def snapshot(self) -> Snapshot:
        row = self._one(
            "SELECT incarnation, layout, started_at, state, reason, message, completed_at, published_version "
            "FROM federation"
        )
        assert row is not None
        incarnation, layout, started_at, state, reason, message, completed_at, published = row
        latest = self._one("SELECT max(version) FROM versions")
        travelling = Layout.from_proto(model_pb2.Layout.FromString(layout)) if layout else None
        return Snapshot(
            incarnation=incarnation,
            layout=travelling,
            unsent=self._versions.unsent(travelling) if travelling else ALL_SENT,
            latest=self.version(latest[0]) if latest and latest[0] is not None else None,
            started_at=started_at,
            outcome=Outcome(state, reason, message, completed_at, published) if state else None,
        )

    def active_seconds(self) -> float:
        """How long the federation has been active. Without a record, the time until its last round ended."""
        row = self._one(
            "SELECT coalesce((SELECT seconds FROM active_time), (SELECT max(ended_at) FROM rounds) - started_at, 0) "
            "FROM federation"
        )
        return max(0.0, float(row[0])) if row else 0.0

    def sources(self) -> list[Source]:
        return read_sources(self._database)

    def learner_code(self) -> list[LearnerCode]:
        return read_learner_code(self._database)

    def members(self) -> dict[str, Member]:
        return read_members(self._database)

    def versions(self) -> list[StoredVersion]:
        """All committed versions, oldest first. `stored`: whether the file is still kept."""
        return self._versions.rows("ORDER BY version")

    def stored(self) -> list[StoredVersion]:
        """Versions whose file is kept, oldest first."""
        return self._versions.rows("WHERE stored ORDER BY version")

    def version(self, number: int) -> StoredVersion | None:
        return next(iter(self._versions.rows("WHERE version = ?", number)), None)

    def metrics(self, source: MetricSource = MetricSource.LEARNERS) -> dict[int, dict[str, Mean]]:
        """Metrics of every evaluated version, of learners or of evaluators."""
        return self._history.metrics(source)

    def totals(self, version: int, source: MetricSource) -> dict[str, Total]:
        """The totals of a version's pooled metrics."""
        return self._history.totals(version, source)

    def best(self, *, stored: bool = True) -> BestVersion | None:
        """The best version of those whose file is kept, or of all."""
        return self._history.best(self.best_by, stored=stored) if self.best_by else None

    def metric_rows(self, source: MetricSource, versions: range) -> list[MetricRow]:
        return self._history.metric_rows(source, versions)

    def learner_evaluations(self, since: int, limit: int) -> list[LearnerEvaluation]:
        """Metrics of each learner, of at most `limit` evaluated versions from `since` on; oldest first."""
        return self._history.learner_evaluations(since, limit)

    def observed(self, before: int) -> list[Observed]:
        """Conclusive metrics of the versions before this one, oldest first."""
        return self._history.observed(before)

    def rounds(self, after: int = 0, limit: int | None = None) -> list[RoundRecord]:
        """Committed rounds with higher numbers than `after`, oldest first; all of them, or at most `limit`."""
        return self._history.rounds(after, limit)

    def warnings(self) -> list[WarningDocument]:
        return read_warnings(self._database)

    def tasks_after(self, version: int) -> list[str]:
        """Ids of the tasks whose results are in later versions than this."""
        return self._history.tasks_after(version)

    def read(self, version: StoredVersion, layout: Layout, allocate: Allocate = aligned_zeros) -> Buffer:
        """A stored version as a flat buffer. Raises StateError."""
        try:
            with disk_errors(self.directory, DiskFailedError):
                return read_model(self.path(version), layout, version.sha256, allocate)
        except (OSError, ValueError) as error:
            raise StateError(f"model version {version.version} cannot be read: {error}; {RESTORE}") from error

    def check_published(self, version: StoredVersion) -> None:
        """Check that the frozen tensors are those that were committed; does nothing if there are none. Raises
        StateError."""
        try:
            with disk_errors(self.directory, DiskFailedError):
                found = self._versions.describe(self.path(version))
        except (OSError, ValueError) as error:
            raise StateError(f"the frozen tensors cannot be read: {error}; {RESTORE}") from error
        if found != version.whole:
            raise StateError(f"{version.file} and {FROZEN_FILE} do not belong together: {RESTORE}")

    def read_rule_state(self, version: StoredVersion, allocate: Allocate = aligned_zeros) -> dict[str, Buffer]:
        """The state of the aggregation rule for a version; empty if it has none. Raises StateError."""
        try:
            with disk_errors(self.directory, DiskFailedError):
                return self._rule_states.read(version.version, allocate)
        except (OSError, ValueError) as error:
            what = f"what the aggregation rule kept with model version {version.version}"
            raise StateError(f"{what} cannot be read: {error}; {RESTORE}") from error

    def masked_sum(self) -> MaskedSum | None:
        """The sum that was being opened, if its round comes next. Its content may have been discarded."""
        masked, latest = self._masked_sums.read(), self._one("SELECT max(version) FROM versions")
        return masked if masked and latest and latest[0] == masked.commit.number - 1 else None

    def can_read_masked_sum(self) -> bool:
        return self._masked_sums.has_content()

    def read_masked_sum(self, allocate: Allocate = aligned_zeros) -> Buffer:
        """Its content. Raises StateError."""
        try:
            with disk_errors(self.directory, DiskFailedError):
                return self._masked_sums.read_content(allocate)
        except (OSError, ValueError) as error:
            raise StateError(f"the masked sum of the newest round cannot be read: {error}; {RESTORE}") from error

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

    def published(self, version: StoredVersion) -> Path | BinaryIO:
        """A version with all tensors: its file or, if that only contains a part of them, a file object, which the
        caller has to close. Can be called from any thread. Raises OSError or ValueError."""
        return self.path(version) if version.whole is None else self._versions.open(self.path(version))

    # ---- writing

    def commit_initial(
        self, layout: Layout, model: Buffer, unsent: UnsentTensors = ALL_SENT, names: InputNames = NO_NAMES
    ) -> StoredVersion:
        """Commit version 0, the layout of all versions, and the unsent tensors. The file with the frozen tensors must
        already exist."""
        self._versions.use(layout, unsent)
        stored = self._write(0, layout, model, names)
        with self._transaction():
            self._database.execute("UPDATE federation SET layout = ?", (layout.to_proto().SerializeToString(),))
            self._versions.insert_unsent(unsent)
            self._versions.insert(stored)
        return stored

    def record_unsent(self, layout: Layout, unsent: UnsentTensors) -> None:
        """The file with the frozen tensors was replaced, which changes the published file of every stored version."""
        self._versions.use(layout, unsent)
        published = {stored.version: self._versions.describe(self.path(stored)) for stored in self.stored()}
        with self._transaction():
            self._versions.insert_unsent(unsent)
            self._database.executemany(
                "UPDATE published SET sha256 = ? WHERE version = ?",
                [(file.sha256, version) for version, file in published.items() if file is not None],
            )

    def write_model(self, version: int, layout: Layout, model: Buffer, names: InputNames = NO_NAMES) -> StoredVersion:
        """Write the file of a version that will be committed."""
        if not self._checkpoints:
            return StoredVersion(version, "", 0, time.time(), False)
        return self._write(version, layout, model, names)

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
    ) -> None:
        """Commit the round, its version, the rule's state and changed warnings in one transaction. Then remove old
        files, except those of the last versions, the best one, and versions in `keep`."""
        with self._transaction():
            self._versions.insert(stored, encrypted=self.encryption is not None)
            if state is not None:
                self._rule_states.insert(state)
            self._history.insert(record)
            if warnings is not None:
                write_warnings(self._database, warnings)
            self._masked_sums.forget()
        self._masked_sums.clean()
        best = self.best()
        self._prune(keep | self._always_kept | ({best.version} if best else set()))

    def write_masked_sum(self, masked: MaskedSum, content: Buffer) -> None:
        """Before learners are asked to open it."""
        if self._checkpoints:
            self._masked_sums.write(masked, content)

    def discard_masked_sum(self) -> None:
        """Its round begins again. Who contributed to it stays known until the round is committed."""
        self._masked_sums.discard_content()
        self._masked_sums.clean()

    def record_start(self, started_at: float) -> None:
        """Record when the first round began. Later calls have no effect."""
        self._database.execute("UPDATE federation SET started_at = coalesce(started_at, ?)", (started_at,))

    def partition_plan(self) -> PartitionPlan | None:
        """The last one that was recorded. Raises StateError."""
        row = self._one("SELECT plan FROM partition_plan")
        file = self.directory / (EARLIER_PLAN if row is None else "history.sqlite")
        try:
            return PartitionPlan.parse(file.read_text(encoding="utf-8") if row is None else str(row[0]))
        except FileNotFoundError:
            return None
        except (OSError, ValueError) as error:
            raise StateError(f"cannot use {file}: {error}; {RESTORE}") from error

    def division(self) -> Division | None:
        """The last one that was recorded, or None for the history of an earlier release. Raises StateError."""
        row = self._one("SELECT division FROM source_division")
        try:
            return None if row is None else parse_division(str(row[0]))
        except (TypeError, ValueError) as error:
            raise StateError(f"cannot use {self.directory / 'history.sqlite'}: {error}; {RESTORE}") from error

    def record_partitions(self, plan: PartitionPlan, division: Division) -> None:
        self._database.execute("INSERT OR REPLACE INTO source_division VALUES (1, ?)", (division_text(division),))
        self._database.execute("INSERT OR REPLACE INTO partition_plan (id, plan) VALUES (1, ?)", (plan.text(),))

    def record_active_seconds(self, seconds: float) -> None:
        self._database.execute("INSERT OR REPLACE INTO active_time (id, seconds) VALUES (1, ?)", (seconds,))

    def record_metrics(
        self,
        version: int,
        means: Mapping[str, Mean],
        source: MetricSource = MetricSource.LEARNERS,
        conclusive: bool = True,
        reports: Mapping[str, EvaluationReport] = MappingProxyType({}),
    ) -> None:
        """Record a version's metrics and totals, and the learners' own metrics if they allow it."""
        with self._transaction():
            self._history.insert_metrics(version, means, totals(reports.values()), source, conclusive)
            self._history.insert_reports(version, reports)

    def record_learner_code(self, entries: Sequence[LearnerCode]) -> None:
        with self._transaction():
            write_learner_code(self._database, entries)

    def record_members(self, changed: Mapping[str, Member]) -> None:
        with self._transaction():
            write_members(self._database, changed)

    def record_warnings(self, warnings: Sequence[WarningDocument]) -> None:
        with self._transaction():
            write_warnings(self._database, warnings)

    def record_outcome(self, outcome: Outcome) -> None:
        self._database.execute(
            "UPDATE federation SET state = ?, reason = ?, message = ?, completed_at = ?, published_version = ?",
            (outcome.state, outcome.reason, outcome.message, outcome.completed_at, outcome.published_version),
        )

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        """Executes all statements of the block, or none of them."""
        self._database.execute("BEGIN IMMEDIATE")
        with self._database:
            yield

    def _write(self, version: int, layout: Layout, model: Buffer, names: InputNames) -> StoredVersion:
        path = self.directory / "models" / model_file(version)
        metadata = version_metadata(version, layout, names, self.preparation, mock=self._is_mock)
        if self.encryption is not None:
            layout, added = self.encryption.file_of(version, layout, self._versions.ties)
            metadata |= added
        sha256, size = write_model(path, layout, model, metadata)
        return StoredVersion(version, sha256, size, time.time(), True, self._versions.describe(path))

    def _prune(self, keep: Set[int]) -> None:
        self._rule_states.prune()
        stored = self._database.execute("SELECT version FROM versions WHERE stored ORDER BY version").fetchall()
        for (version,) in stored[: -self.keep_versions]:
            if version not in keep:
                with suppress(FileNotFoundError):
                    (self.directory / "models" / model_file(version)).unlink()
                self._database.execute("UPDATE versions SET stored = 0 WHERE version = ?", (version,))

    def _one(self, query: str) -> tuple[Any, ...] | None:
        row: tuple[Any, ...] | None = self._database.execute(query).fetchone()
        return row


def is_in_use(directory: Path) -> bool:
    """Whether a controller is running on this state directory."""
    try:
        with (directory / "lock").open("rb") as file:
            return not locks.try_lock(file.fileno(), shared=True)
    except OSError:
        return False


def _lock(path: Path) -> int:
    """Lock the file until this process ends. Raises StateError if another controller has the lock."""
    descriptor = locks.open_locked(path)
    if descriptor is None:
        raise StateError(f"another controller is running on {path.parent}: stop it first")
    return descriptor
