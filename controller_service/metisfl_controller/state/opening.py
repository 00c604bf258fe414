"""Opens the state directory for one federation: locks it, checks it, and records that a controller starts."""

import os
import sqlite3
from collections.abc import Sequence, Set
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path

import metisfl
from metisfl.archive.manifest import FROZEN_FILE, MODELS, model_file
from metisfl.archive.reading import UNFINISHED
from metisfl.federation import earlier_defaults, fixed_fields
from metisfl.formats import FIRST_STATE, UNSENT_TENSORS, migrate_state, state_format
from metisfl.host import locks
from metisfl.host.durability import make_directory
from metisfl.spec import Federation
from metisfl.spec.initial_model import InitialModelSource
from metisfl.spec.protocol import ProtocolType
from metisfl.wire.model_files import is_of_mock_run
from metisfl_controller.rounds.values.stage import Stage
from metisfl_controller.state.database import connect, create_missing_tables, transaction
from metisfl_controller.state.faults import FaultTables
from metisfl_controller.state.inspection import RESTORE, check_file, check_history, is_damage
from metisfl_controller.state.masked_sums import MaskedSums
from metisfl_controller.state.models import remove_unfinished
from metisfl_controller.state.named_models import NamedModels
from metisfl_controller.state.privacy import PrivacyTable, SharedCost, Spent
from metisfl_controller.state.records import StateError
from metisfl_controller.state.requests import forget_request
from metisfl_controller.state.rule_states import RuleStates
from metisfl_controller.state.sources import record_source
from metisfl_controller.state.stage import read_stage, write_stage

_VERSION_COLUMNS = {
    "tasks": "version",
    "task_weights": "version",
    "participants": "round",
    "training_means": "round",
    "mergers": "round",
    "used_examples": "round",
    "rounds": "version",
    "evaluations": "version",
    "panels": "version",
    "votes": "version",
    "earlier_results": "version",
    "metric_totals": "version",
    "metric_tokens": "version",
    "metric_details": "version",
    "validations": "version",
    "learner_evaluations": "version",
    "evaluated_models": "version",
    "named_models": "version",
    "rule_states": "version",
    "versions": "version",
}
"""The tables whose rows belong to a version, in the order of deletion, each with the column that has its number."""


@dataclass(frozen=True, kw_only=True)
class Start:
    """The federation for which a controller starts, and how it treats the state that it finds. See `Store`."""

    uid: str
    name: str
    federation: Federation | None
    adopt: bool
    maker: str
    learner_state: Set[str]
    continue_before: float | None
    source_sha256: str


@dataclass(kw_only=True)
class OpenedState:
    """A locked state directory with its open database, and what was found in it. `Store` describes the findings."""

    directory: Path
    lock: int
    database: sqlite3.Connection
    rule_states: RuleStates
    named_models: NamedModels
    masked_sums: MaskedSums
    privacy: PrivacyTable
    lost: list[int]
    spent_before: Spent
    shared_cost: SharedCost
    changed_fields: Sequence[str] = ()
    has_earlier_defaults: bool = False
    stage: Stage = Stage.LOCAL_TRAINING
    fixed_values: fixed_fields.FixedValues = field(default_factory=dict)
    earlier_uids: Sequence[str] = ()


def open_state(directory: Path, start: Start, *, durable: bool) -> OpenedState:
    """Lock and check the directory, and record the start. With `durable`, commits survive a power failure.

    Raises StateError if the directory is in use, is damaged, belongs to another federation, or cannot be written.
    """
    lock = _prepare_and_lock(directory)
    with ExitStack() as undo:
        undo.callback(os.close, lock)
        try:
            remove_unfinished(directory / "models")
            database = connect(directory, isolation=None, timeout=10, durable=durable)
            undo.callback(database.close)
            state = _check_and_read(directory, lock, database, start)
            _record_start(state, start)
            _continue_run(state, start)
            state.earlier_uids = [uid for (uid,) in database.execute("SELECT uid FROM earlier_uids ORDER BY id DESC")]
        except (sqlite3.Error, OSError, ValueError) as error:
            hint = f"; {RESTORE}" if is_damage(error) else ""
            raise StateError(f"cannot use {directory / 'history.sqlite'}: {error}{hint}") from error
        undo.pop_all()
    return state


def _prepare_and_lock(directory: Path) -> int:
    """Create the state directory if necessary, check that it is complete, and lock it.

    Returns the file descriptor that holds the lock. Raises StateError.
    """
    if (directory / UNFINISHED).exists():
        raise StateError(
            f"an archive was not completely unpacked in {directory}: restore it again, into another directory"
        )
    try:
        make_directory(directory / "models")
        check_file(directory)
        return _lock(directory / "lock")
    except OSError as error:
        raise StateError(f"cannot use the state directory {directory}: {error}") from error


def _check_and_read(directory: Path, lock: int, database: sqlite3.Connection, start: Start) -> OpenedState:
    """Check the history, add the tables that it lacks, and read how much privacy has been spent."""
    lost = check_history(directory, database)
    create_missing_tables(database)
    privacy = PrivacyTable(database)
    return OpenedState(
        directory=directory,
        lock=lock,
        database=database,
        rule_states=RuleStates(database, directory / "models", start.uid, start.maker, start.learner_state),
        named_models=NamedModels(database, directory / "models"),
        masked_sums=MaskedSums(database, directory),
        privacy=privacy,
        lost=lost,
        spent_before=privacy.newest(),
        shared_cost=privacy.shared_cost(),
    )


def _record_start(state: OpenedState, start: Start) -> None:
    """Check that this federation may use the state, and count the controller's start, in one transaction."""
    database = state.database
    owner = database.execute("SELECT uid FROM federation").fetchone()
    is_foreign = owner is not None and owner["uid"] != start.uid
    if is_foreign and not start.adopt:
        raise StateError(
            f"{state.directory} contains the state of another federation (uid {owner['uid']}, this one is "
            f"{start.uid}): use an empty directory"
        )
    if start.federation is not None and not start.federation.is_mock:
        _refuse_mock_models(state.directory)

    with transaction(database):
        if start.federation is not None:
            _record_fixed_fields(state, start.federation, adopted=is_foreign)
        if is_foreign:
            _adopt(state, start)
        database.execute(
            "INSERT INTO federation (id, uid, name, incarnation) VALUES (1, ?, ?, 1) "
            "ON CONFLICT (id) DO UPDATE SET incarnation = incarnation + 1",
            (start.uid, start.name),
        )
        migrate_state(database, FIRST_STATE)
        database.execute("INSERT OR REPLACE INTO release (id, name) VALUES (1, ?)", (metisfl.__version__,))
        _rewind_to_newest_file(state)
    state.masked_sums.clean()


def _refuse_mock_models(directory: Path) -> None:
    """Raise StateError if the newest model in the directory comes from a mock run."""
    newest = max(directory.glob("models/v*[0-9].safetensors"), default=None)
    if newest is None:
        return
    with suppress(OSError), newest.open("rb") as file:  # An error is reported when the model is needed.
        if is_of_mock_run(file):
            raise StateError(f"cannot continue from {directory}: its model is of a mock run on invented rows")


def _record_fixed_fields(state: OpenedState, federation: Federation, *, adopted: bool) -> None:
    """Compare the federation's fixed fields with the stored ones, note the permitted changes, and store the fields."""
    database = state.database
    stored = fixed_fields.read_fixed_values(database)
    has_model = database.execute("SELECT 1 FROM versions").fetchone() is not None
    try:
        if adopted:
            changes = fixed_fields.check_adopted(stored, federation)
        else:
            changes = fixed_fields.check_resumed(stored, federation, has_model=has_model)
    except fixed_fields.FixedFieldsError as error:
        advice = "" if adopted else "; set the earlier values, or use an empty directory"
        raise StateError(f"cannot continue from {state.directory}: {error}{advice}") from error

    # Before there is a model, no result rests on the earlier values. Analyses have results without a model.
    if has_model or federation.spec.analyses:
        state.changed_fields = changes

    values = state.fixed_values = fixed_fields.fixed_values(fixed_fields.with_stored_defaults(federation, stored))
    state.has_earlier_defaults = earlier_defaults.has_earlier_defaults(database)
    if federation.spec.protocol.type is ProtocolType.ASYNCHRONOUS and not state.has_earlier_defaults:
        values = {**values, **earlier_defaults.CURRENT_DEFAULTS}
    fixed_fields.write_fixed_values(database, values)
    if federation.spec.training.gradient_steps:
        state.stage = read_stage(database, stored)
        write_stage(database, state.stage)


def _adopt(state: OpenedState, start: Start) -> None:
    """Take over another federation's models and history, without its outcome, its members and its certificates."""
    database = state.database
    database.execute("INSERT INTO earlier_uids (uid) SELECT uid FROM federation")
    database.execute(
        "UPDATE federation SET uid = ?, name = ?, started_at = NULL, state = '', reason = '', "
        "message = '', completed_at = NULL, published_version = NULL",
        (start.uid, start.name),
    )
    database.execute("DELETE FROM active_time")
    database.execute("DELETE FROM members")
    database.execute("DELETE FROM data_sizes")
    state.rule_states.adopt()
    state.masked_sums.forget()
    # Certificates of the other federation would keep learners with the same names from enrolling.
    database.execute("DROP TABLE IF EXISTS certificates")


def _rewind_to_newest_file(state: OpenedState) -> None:
    """Delete the rounds after the newest version that has a file. A run without checkpoints leaves such rounds."""
    database = state.database
    database.executemany("UPDATE versions SET stored = 0 WHERE version = ?", [(version,) for version in state.lost])
    for table, column in _VERSION_COLUMNS.items():
        database.execute(f"DELETE FROM {table} WHERE {column} > (SELECT max(version) FROM versions WHERE stored)")
    state.privacy.rewind()


def _continue_run(state: OpenedState, start: Start) -> None:
    """Reopen a run that has ended before `start.continue_before`, and record the learners' code if the run goes on."""
    database = state.database
    with transaction(database):
        reopened = database.execute(
            "UPDATE federation SET state = '', reason = '', message = '', completed_at = NULL, "
            "published_version = NULL WHERE completed_at < ?",
            (start.continue_before,),
        ).rowcount
        is_running = database.execute("SELECT 1 FROM federation WHERE state = ''").fetchone() is not None
        if is_running and start.federation is not None:  # A command that only reads the state names none.
            FaultTables(database).forget_stop()
        has_new_code = is_running and record_source(database, start.source_sha256)
        # If a learner's process has ended the run, the controller was stopped, and has recorded no end.
        has_earlier_model = database.execute(
            "SELECT 1 FROM versions WHERE created_at < ?", (start.continue_before,)
        ).fetchone()
        is_continued = reopened or (is_running and has_earlier_model)
        starts_anew = is_continued and _may_replace_initial_model(state, start.federation)
        if has_new_code or reopened or starts_anew:
            # All learners are new, so the open round begins again.
            state.masked_sums.discard_content()
            forget_request(state.directory)
        if starts_anew:
            _forget_initial_model(database)
    state.masked_sums.clean()
    if starts_anew:
        for name in (model_file(0), FROZEN_FILE):
            (state.directory / MODELS / name).unlink(missing_ok=True)


def _may_replace_initial_model(state: OpenedState, federation: Federation | None) -> bool:
    """Return whether nothing has been trained, so that a fix of the learners' code may change their model."""
    if federation is None or not federation.spec.kind.facts.has_rounds:
        return False
    # The earlier federation may no longer run, or exist.
    if federation.spec.initial_model.from_ is InitialModelSource.FEDERATION:
        return False
    # Once learners were asked to open a masked sum, its round must be repeated with the same contributors.
    if state.masked_sums.read() is not None:
        return False
    (newest,) = state.database.execute("SELECT max(version) FROM versions").fetchone()
    return bool(newest == 0)


def _forget_initial_model(database: sqlite3.Connection) -> None:
    """Delete version 0 with its metrics and its layout, in the caller's transaction. Spent privacy stays recorded."""
    tables = [*_VERSION_COLUMNS, "personal_tensors"]
    if state_format(database) >= UNSENT_TENSORS:
        tables += ["published", "unsent"]
    for table in tables:
        database.execute(f"DELETE FROM {table}")
    database.execute("UPDATE federation SET layout = NULL")


def is_in_use(directory: Path, wait_seconds: float = 0) -> bool:
    """Whether a controller is running on this state directory, and does not end within `wait_seconds`."""
    try:
        with (directory / "lock").open("rb") as file:
            return not locks.try_lock(file.fileno(), wait_seconds=wait_seconds, shared=True)
    except OSError:
        return False


def _lock(path: Path) -> int:
    """Lock the file until this process ends. Raises StateError if another controller has the lock."""
    descriptor = locks.open_locked(path)
    if descriptor is None:
        raise StateError(f"another controller is running on {path.parent}: stop it first")
    return descriptor
