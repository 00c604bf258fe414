"""What the service does when the data, the records, the inbox or its settings change."""

import json
import shutil

import numpy as np
import pytest

from metisfl.differential_privacy.accountant import divergences
from metisfl.sites.budget_file import Account, total
from metisfl.sites.ledger import LedgerFile
from metisfl.sites.record import Record
from metisfl_site.offers import confining
from metisfl_site.offers.daemon import problems
from metisfl_site.offers.serving import data_watch, service
from tests.unit.offers.staged import SITE

pytestmark = pytest.mark.extended


@pytest.fixture
def stage(staged, monkeypatch):
    """The study `one` runs, and problems count as lasting at once."""
    monkeypatch.setattr(problems, "_LASTING_POLLS", 0)
    monkeypatch.setattr(data_watch, "_QUIET_SECONDS", 0)
    monkeypatch.setattr(data_watch, "_PAUSE_FACTOR", 0)
    monkeypatch.setattr(confining, "gaps", frozenset)
    stage = staged(approval="KnownCode", notify=["sh", "-c", "cat >> events"])
    stage.accept(stage.receive("one"))
    stage.settle()
    return stage


def told(stage, *kinds):
    stage.settle()
    stage.service.attend()
    (file := stage.folder.root / "events").touch()
    events = map(json.loads, file.read_text().splitlines())
    return [(each["event"], each.get("subject") or each["study"]) for each in events if each["event"] in kinds]


def train(stage, study="one", record=None):
    """Leave what a learner leaves after one round."""
    state = stage.place(SITE, study) / "state"
    for kind in ("training", "update"):
        LedgerFile(state / "ledger.jsonl").append(kind, {"taskId": study})
    (record or stage.record).attach(state, {})


@pytest.mark.parametrize("has_answered", [False, True])
@pytest.mark.parametrize("is_served", [False, True])
def test_a_new_export_is_read_and_the_steward_is_told_after_the_first_answer(stage, has_answered, is_served):
    (before,) = stage.learners
    if has_answered:
        train(stage)
    assert told(stage, "dataChanged") == []
    assert stage.learners == [before]
    (stage.root / f"{SITE}.txt").write_text("1\n")
    if not is_served:
        stage.restart()
    assert told(stage, "dataChanged") == [("dataChanged", "one")] * has_answered
    (after,) = stage.learners
    assert after is not before
    assert ("its data changed" in stage.command("report")) == has_answered


@pytest.mark.parametrize("is_folder", [False, True])
def test_an_identical_export_is_no_change(stage, is_folder):
    (file := stage.root / "export" / "rows.txt").parent.mkdir()
    file.write_text("1\n")
    datasets = {"values": {"parameters": {"data": str(file.parent if is_folder else file)}}}
    stage.edit(SITE, lambda spec: spec.update(confinement="Disabled", datasets=datasets))
    stage.settle()
    train(stage)
    for content, events in (("1\n", []), ("2\n", [("dataChanged", "one")])):
        (stage.root / "new").write_text(content)
        (stage.root / "new").replace(file)
        assert told(stage, "dataChanged") == events


def allow(stage, columns):
    stage.edit(SITE, lambda spec: spec["datasets"]["values"].update(policy={"table": {"columns": columns}}))


def train_on_table(stage, columns):
    (stage.root / f"{SITE}.txt").write_text("id,age,ill\n1,61,0\n")
    allow(stage, columns)
    stage.settle()
    train(stage)


@pytest.mark.parametrize("columns", [["age", "ill"], ["id", "age", "ill", "absent"]])
def test_an_upgrade_stops_a_study_only_if_its_copy_lacks_columns(stage, columns):
    train_on_table(stage, columns)
    for name in ("one.columns", "one.data", "one.content"):  # Release 0.4.0 wrote none of them.
        (stage.folder.root / "progress" / name).unlink()
    stage.restart()
    is_whole = "id" in columns
    assert told(stage, "failed", "dataChanged") == ([] if is_whole else [("failed", "one")])
    assert bool(stage.learners) == is_whole


@pytest.mark.parametrize("is_undone", [False, True])
def test_a_study_gets_other_columns_only_if_the_steward_resumes_it(stage, is_undone):
    train_on_table(stage, ["age", "ill"])
    allow(stage, ["id", "age", "ill"])
    assert told(stage, "failed", "dataChanged") == [("failed", "one")]
    stage.restart()
    stage.settle()
    assert not stage.learners
    assert "other columns than before" in stage.command("list")
    if is_undone:
        allow(stage, ["age", "ill"])
    stage.command("resume", "one")
    assert told(stage, "dataChanged") == ([] if is_undone else [("dataChanged", "one")])
    assert stage.learners


def test_no_learner_reads_an_export_that_is_being_written(stage, monkeypatch):
    (data := stage.root / f"{SITE}.txt").unlink()
    assert told(stage, "problem") == [("problem", "study one")]
    monkeypatch.setattr(data_watch, "_QUIET_SECONDS", 1000)
    data.write_text("1\n")
    stage.settle()
    assert not stage.learners
    monkeypatch.setattr(data_watch, "_QUIET_SECONDS", 0)
    stage.settle()
    assert stage.learners


@pytest.mark.parametrize("confinement", ["Required", "Disabled"])
def test_a_change_in_a_folder_restarts_only_a_study_that_cannot_have_made_it(stage, confinement):
    (scan := stage.root / "scans" / "ward" / "1.png").parent.mkdir(parents=True)
    scan.touch()
    datasets = {"values": {"parameters": {"data": str(stage.root / "scans")}}}
    stage.edit(SITE, lambda spec: spec.update(confinement=confinement, datasets=datasets))
    stage.settle()
    (before,) = stage.learners
    train(stage)
    scan.unlink()
    assert told(stage, "dataChanged") == [("dataChanged", "one")]
    assert before.is_stopping == (confinement == "Required")


def test_another_environment_does_not_move_the_record(stage, monkeypatch):
    train(stage)
    (before,) = stage.learners
    monkeypatch.setenv("METISFL_BUDGET_DIR", str(stage.root / "elsewhere"))
    stage.restart()
    stage.settle()
    assert stage.learners[0].plan == before.plan
    assert "maxTrainings: 1 used" in stage.command("report")


@pytest.mark.parametrize("is_upgraded", [False, True])
def test_a_missing_record_stops_its_studies_until_it_is_back(stage, is_upgraded):
    train(stage)
    stage.settle()
    records, two = stage.record.folder, stage.receive("two")
    moved = records.rename(stage.root / "moved")
    if is_upgraded:
        (stage.folder.root / "records.json").unlink()
        stage.restart()
    assert ("problem", "study one") in told(stage, "problem")
    assert "one    approved" in stage.command("list")
    assert not stage.learners
    assert "is missing" in stage.command("approve", "two", two.offer.short_digest, status=1)
    assert "the limits of values are not known" in stage.command("report")
    (stage.folder.root / "records.json").write_text(json.dumps({"folder": str(moved)}))
    stage.settle()
    assert stage.learners[0].plan.records == moved


def test_the_records_that_an_earlier_release_has_left_in_two_homes_are_added_up(stage):
    cost = divergences(0.1, 1.0, 10)
    for study in ("one", "two"):
        train(stage, study, record := Record(stage.root / f"home-{study}", "values"))
        record.budget.save(Account(study, "", 8.0, cost), Account("in both", "", 8.0, cost))
    for _ in range(2):
        (stage.folder.root / "records.json").unlink()
        assert stage.record.counts() == {"trainings": 2}
        np.testing.assert_allclose(total(stage.record.budget.read()), 3 * cost)


def test_nothing_is_approved_or_started_while_the_settings_are_invalid(stage):
    stage.accept(two := stage.receive("two"))
    three = stage.receive("three")
    stage.edit(SITE, lambda spec: spec.update(maxRuning=1))
    assert told(stage, "problem", "approved") == [("problem", "site.yaml")]
    assert (len(stage.learners), stage.state(two), stage.state(three)) == (1, "approved", "waiting")
    stage.edit(SITE, lambda spec: spec.pop("maxRuning"))
    assert told(stage, "resolved", "approved") == [("resolved", "site.yaml"), ("approved", "three")]
    assert stage.state(two) == "running"


def test_a_service_that_cannot_start_says_so_once(stage, monkeypatch):
    monkeypatch.setattr("signal.signal", lambda *_: None)
    monkeypatch.setattr("logging.basicConfig", lambda **_: None)
    stage.service.attend()
    stage.folder.settings_file.write_text("kind: [")
    for _ in range(2):
        stage.site(SITE, "serve", status=1)
    assert json.loads((stage.folder.root / "events").read_text())["subject"] == "the start of the service"


def test_a_dead_inbox_is_one_event_if_it_lasts_also_over_a_restart(stage, monkeypatch):
    shutil.rmtree(stage.root / "inbox")
    for polls, expected in ((1000, 0), (0, 1), (0, 1)):
        monkeypatch.setattr(problems, "_LASTING_POLLS", polls)
        stage.restart()
        stage.service.fetch(set())
        assert told(stage, "problem", "resolved") == [("problem", "the inbox")] * expected
    assert "the service has a problem with the inbox" in stage.command("list")


def test_a_silent_controller_and_a_damaged_journal_are_events(stage, monkeypatch):
    monkeypatch.setattr(service, "_SILENT_SECONDS", 0)
    stage.down.update(stage.learning())
    (stage.folder.root / "journal.jsonl").write_text("damaged\n")
    assert set(told(stage, "problem")) == {("problem", "the controller of one"), ("problem", "study one")}


def test_an_offer_that_is_refused_is_an_event(stage):
    stage.metisfl("offer", "--new-key", stage.root / "other")
    stage.prepare("two")
    stage.metisfl("offer", stage.root / "two", *stage.where(), "--sign", stage.root / "other")
    refused = set()
    for _ in range(2):
        stage.service.fetch(refused)
    ((_, subject),) = told(stage, "problem")
    assert subject.startswith("the offer of two")
