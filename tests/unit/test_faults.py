"""A fault on its way from a check to the commands that use a run's result."""

import sqlite3
from contextlib import closing

import pytest

from metisfl.api import FederationDocument
from metisfl.faults import Fault, RunFaults, check, fault_in
from metisfl.sites.comparison import Comparison
from metisfl.sites.outcome import COMPARISON_FILE
from metisfl_controller.state.records import Outcome
from metisfl_controller.state.store import Store
from metisfl_driver.cluster import formatting
from metisfl_driver.runs.folder import FolderRun

CAVEAT = "the result may be wrong, because the run went on despite LossIsSum, RowsLost"
ACCEPTED = frozenset([Fault.LOSS_IS_SUM, Fault.ROWS_LOST])


@pytest.mark.parametrize("fault", Fault)
def test_a_problem_stops_unless_its_own_fault_is_accepted(fault):
    assert check(fault, "", None) is None
    assert check(fault, "it is wrong", [fault.value]) is None
    stop = check(fault, "it is wrong", set(Fault) - {fault})
    assert stop.fault is fault
    assert fault_in(f"too few learners; a-0: {stop.message} (task of round 2)") is fault


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ("a-0: RowsLost: some; b-0: UnitsDiffer: one", Fault.UNITS_DIFFER),
        ("a-0: MyRowsLost: some", None),
        ("ValueError: A repair needs a new run, as for ModelDiverged", None),
    ],
)
def test_only_the_message_of_a_stop_names_a_fault(text, fault):
    assert fault_in(text) is fault


def test_an_accepted_fault_is_named_if_it_has_occurred_or_the_run_cannot_tell():
    faults = RunFaults.of(
        None, ["RowsLost", "ModelDiverged", "TargetRepeated"], ["RowsLost", "LossIsSum", "TaskFailed"]
    )
    assert faults.caveat.endswith("despite LossIsSum, RowsLost, TargetRepeated")


def stored_fault(folder):
    with closing(Store(folder, "u", "study")) as store:
        return store.snapshot().outcome.fault


@pytest.mark.parametrize(("message", "fault"), [("", Fault.MODEL_DIVERGED), ("RowsLost: some", None)])
def test_a_stored_fault_does_not_depend_on_the_message(tmp_path, message, fault):
    with closing(Store(tmp_path, "u", "study")) as store:
        store.record_outcome(Outcome("Failed", "", message, 1.0, None, fault))
    assert stored_fault(tmp_path) is fault


@pytest.mark.parametrize(("state", "fault"), [("Complete", None), ("Failed", Fault.ROWS_LOST)])
def test_a_fault_is_outdated_once_an_older_release_has_ended_the_run_again(tmp_path, state, fault):
    with closing(Store(tmp_path, "u", "study")) as store:
        store.record_outcome(Outcome("Failed", "", "", 1.0, None, Fault.MODEL_DIVERGED))
    with closing(sqlite3.connect(tmp_path / "history.sqlite", autocommit=True)) as database:
        database.execute("UPDATE federation SET state = ?, message = 'RowsLost: some', completed_at = 2", (state,))
    assert stored_fault(tmp_path) is fault


@pytest.mark.parametrize(("name", "fault"), [("RowsLost", Fault.ROWS_LOST), ("OfALaterRelease", None), (None, None)])
def test_a_document_with_any_fault_can_be_read(name, fault):
    fields = {"name": "a", "uid": "u", "incarnation": 1, "state": "Failed", "maxRounds": 1, "fault": name}
    assert FederationDocument.model_validate(fields).fault is fault


def test_the_status_of_a_federation_has_its_faults():
    failed = {"type": "Failed", "status": "True", "message": "ModelDiverged: loss has risen"}
    status = {"conditions": [failed], "result": {"caveats": [{"kind": "AcceptedFaults", "text": CAVEAT}]}}
    assert formatting.faults({"status": status}) == RunFaults(Fault.MODEL_DIVERGED, ACCEPTED)
    assert formatting.faults({}) == RunFaults()


def test_the_folder_of_a_site_has_the_accepted_faults(tmp_path):
    comparison = Comparison(version=3).with_remark(f"the result is the initial model; {CAVEAT}")
    (tmp_path / COMPARISON_FILE).write_text(comparison.model_dump_json(by_alias=True))
    assert FolderRun(tmp_path).faults().warnings == [f"warning: {CAVEAT}"]
