"""A study that is offered more than once: no decision is undone, and no event is lost."""

import threading
from datetime import UTC, datetime, timedelta

import pytest

from metisfl.sites.ledger import LedgerFile
from metisfl_site.offers import journal
from metisfl_site.offers.daemon import notifying
from metisfl_site.offers.format.inbox import Inbox
from metisfl_site.offers.studies import Decision, Progress, Received, State
from tests.support.consortium import LEARNER
from tests.unit.offers.staged import SITE

pytestmark = pytest.mark.extended


def with_other_code(stage, action):
    (stage.project / "learner.py").write_text(f"{LEARNER}#")
    result = action()
    (stage.project / "learner.py").write_text(LEARNER)
    return result


def expire(stage, study):
    received, past = stage.folder.study(study.key).received, datetime.now(UTC) - timedelta(microseconds=1)
    offer = received.offer.model_copy(update={"expires": past})
    stage.folder._write("offers", study.key, received.model_copy(update={"offer": offer}))


@pytest.fixture
def told(monkeypatch):
    events = []
    monkeypatch.setattr(notifying, "send", lambda _, event, __: events.append(event["event"]))
    return events


@pytest.mark.parametrize("meanwhile", ["changed", "expired", "paused"])
def test_revoking_reaches_each_automatic_approval_that_could_still_run(staged, meanwhile):
    stage = staged(approval="KnownCode")
    stage.accept(stage.receive("one"))
    automatic = stage.receive("two")
    stage.service.attend()
    if meanwhile == "changed":
        with_other_code(stage, lambda: stage.send("two"))
    elif meanwhile == "expired":
        expire(stage, automatic)
    else:
        stage.command("pause", "two")
        stage.command("resume", "two")
    # A change has already ended the approval.
    assert ("two: revoked" in stage.command("revoke", "one")) == (meanwhile != "changed")
    stage.send("two")
    stage.service.attend()
    stage.settle()
    assert stage.learning() == {}


def test_paused_code_stays_unknown_when_its_study_is_offered_with_other_code(staged):
    stage = staged(approval="KnownCode")
    stage.accept(stage.receive("one"))
    stage.command("pause", "one")
    with_other_code(stage, lambda: stage.send("one"))
    two = stage.receive("two")
    stage.service.attend()
    assert stage.state(two) is State.WAITING


@pytest.mark.parametrize(
    ("meanwhile", "expected"),
    [
        ("renewed", ["waiting"]),
        ("withdrawn", ["waiting", "withdrawn", "waiting"]),
        ("expired", ["waiting", "waiting"]),
        ("changed", ["waiting", "waiting", "waiting"]),
    ],
)
def test_the_steward_is_told_each_time_that_an_offer_begins_to_wait(staged, told, meanwhile, expected):
    stage = staged(notify=["true"])
    study = stage.receive("one")
    stage.service.attend()
    if meanwhile == "withdrawn":
        stage.send("one", "--withdraw")
    elif meanwhile == "expired":
        expire(stage, study)
    elif meanwhile == "changed":
        with_other_code(stage, lambda: stage.send("one"))
    for _ in range(2):
        stage.service.attend()
        stage.send("one")
    stage.service.attend()
    assert told == expected


def test_a_failed_study_that_is_offered_again_waits_for_the_steward(staged, told):
    stage = staged(notify=["true"])
    stage.accept(study := stage.receive("one"))
    stage.broken.add(study.id)
    stage.settle()
    stage.send("one")
    stage.service.attend()
    assert (stage.state(study), told) == (State.WAITING, ["failed", "waiting"])


def test_a_steward_reads_that_declining_a_cleaned_study_is_not_told(staged):
    stage = staged()
    stage.accept(study := stage.receive("one"))
    stage.complete.add(study.id)
    stage.settle()
    (stage.place(SITE, "one") / "learner.log").touch()
    stage.command("clean")
    stage.send("one")
    stage.command("decline", "one")
    stage.settle()
    assert "the coordinator has not been told" in stage.command("list")
    assert stage.heard == {study.id: State.ENDED}


def replaced_in_release_0_3_0(stage, decided, reached):
    """Returns two runs with one name and other code. The first was approved, and the second has taken its files."""
    first = stage.receive("run-1", "heart").offer
    second, folder, now = with_other_code(stage, lambda: stage.receive("run-2", "heart")), stage.folder, first.issued
    for file in (f"offers/{second.key}.json", journal.FILE):
        (folder.root / file).unlink()
    digests = [first.digest, second.offer.digest]
    folder._write("offers", "heart", Received(offer=second.offer, checksum=second.received.checksum, digests=digests))
    folder._write("approved", first.digest, first)
    folder._write("decisions", "heart", Decision(digest=first.digest, state=decided, at=now))
    folder.report("heart", Progress(decided=now, state=reached, started_uid=first.terms.federation_uid))
    for file in (stage.root / "inbox" / SITE).iterdir():
        file.write_text("")
    return first, folder.study("heart")


def test_code_that_was_left_before_the_upgrade_does_not_approve_itself(staged):
    stage = staged(approval="KnownCode")
    first, _ = replaced_in_release_0_3_0(stage, State.LEFT, State.LEFT)
    other = stage.receive("lung")
    stage.service.attend()
    assert stage.state(other) is State.WAITING
    assert [entry.study for entry in stage.folder.entries() if entry.kind == "left"] == [first.study_id]


def test_the_end_of_a_replaced_run_is_not_the_end_of_its_successor(staged):
    stage = staged()
    first, second = replaced_in_release_0_3_0(stage, State.APPROVED, State.ENDED)
    stage.command("decline", "heart")
    stage.settle()
    assert stage.heard == {second.id: "Declined"}
    expected = {
        (first.study_id, "approved"),
        (first.study_id, "ended"),
        (second.id, "waiting"),
        (second.id, "declined"),
    }
    assert sorted((entry.study, entry.kind) for entry in stage.folder.entries()) == sorted(expected)


def test_a_full_disk_does_not_keep_a_steward_from_listing_the_studies(staged):
    stage = staged()
    study = stage.receive("one")
    stage.is_full = True
    stage.metisfl("offer", stage.root / "one", *stage.where())
    printed = stage.command("list")
    assert "No space left" in printed
    assert f"{study.name}    waiting" in printed


def test_an_unexpected_error_does_not_end_the_polling(staged, monkeypatch, caplog):
    stage, stop, calls = staged(), threading.Event(), []
    monkeypatch.setattr(stage.service, "attend", lambda: calls.append(1) or int("no number"))
    monkeypatch.setattr(stop, "wait", lambda _: len(calls) == 2)
    stage.service._poll(stop)
    assert "no number" in caplog.text


def test_the_report_does_not_say_that_nothing_was_sent_if_an_ended_study_has_lost_its_ledger(staged):
    stage = staged()
    stage.accept(study := stage.receive("one"))
    stage.complete.add(study.id)
    stage.settle()
    assert "sent: not known" in stage.command("report")


def test_the_ledger_of_a_replaced_run_is_not_that_of_its_successor(staged):
    stage = staged()
    replaced_in_release_0_3_0(stage, State.APPROVED, State.ENDED)
    (state := stage.place(SITE, "heart") / "state").mkdir(parents=True)
    LedgerFile(state / "ledger.jsonl").append("update", {"bytes": 250})
    printed = stage.command("report")
    assert "sent: nothing" in printed
    assert "ledger.jsonl belongs to none of these studies" in printed


def test_a_withdrawal_names_the_sites_that_it_has_not_reached(staged):
    stage = staged()
    stage.receive("one")
    cards = stage.root / "cards"
    (cards / "site-b.pub").write_text((cards / f"{SITE}.pub").read_text().replace(SITE, "site-b"))
    assert "site-b" not in stage.send("one", "--withdraw", "--dry-run"), "it is no site of this study"
    (stage.root / "one" / "bundles" / "site-b.yaml").touch()
    assert "it is not withdrawn from site-b" in stage.send("one", "--withdraw")


@pytest.mark.parametrize(("approval", "event"), [("EachStudy", "waiting"), ("KnownCode", "approved")])
def test_an_offer_that_changes_back_needs_a_new_approval(staged, told, approval, event):
    stage = staged(notify=["true"], approval=approval)
    stage.accept(study := stage.receive("one"))
    with_other_code(stage, lambda: stage.send("one"))
    stage.send("one")
    stage.settle()
    assert stage.learning() == {}
    assert "offered again after a withdrawal or a change" in stage.command("list")
    stage.service.attend()
    assert (told, stage.state(study)) == ([event], event)


def test_a_withdrawal_stops_its_study_on_a_full_disk_and_is_recorded_later(staged, told):
    stage = staged(notify=["true"])
    stage.accept(study := stage.receive("one"))
    stage.settle()
    stage.is_full = True
    stage.send("one", "--withdraw")
    stage.settle()
    assert stage.learning() == {}
    stage.restart()
    stage.settle()
    assert (stage.learning(), stage.state(study)) == ({}, State.WITHDRAWN)
    stage.is_full = False
    assert "refused" not in stage.command("list")
    assert [file.name for file in (stage.folder.root / "offers").iterdir()] == ["one.json"]
    stage.service.attend()
    stage.send("one")
    assert (told, stage.state(study)) == (["withdrawn"], State.WAITING)


def test_an_offer_that_was_withdrawn_before_the_site_saw_it_cannot_be_replayed(staged):
    stage = staged()
    stage.prepare("one")
    stage.metisfl("offer", stage.root / "one", *stage.where())
    inbox = Inbox(str(stage.root / "inbox"), SITE)
    (study,) = inbox.ids("one")
    offered = inbox.get(study)
    stage.send("one", "--withdraw")
    assert "refused" not in stage.command("list")
    inbox.put(study, offered)
    assert "it is a replay" in stage.command("list")
    assert stage.folder.names() == []
    stage.send("one")
    assert stage.state(stage.folder.study("one")) is State.WAITING


@pytest.mark.parametrize(
    ("damaged", "options", "expected"),
    [
        ("decisions/one.json", ["--withdraw"], State.WITHDRAWN),
        ("offers/one.json", ["--withdraw"], State.WITHDRAWN),
        (journal.FILE, [], State.WAITING),
    ],
)
def test_what_arrives_while_a_file_is_damaged_is_read_once_that_is_restored(staged, damaged, options, expected):
    stage, refused = staged(), set()
    stage.accept(study := stage.receive("one"))
    backup = (file := stage.folder.root / damaged).read_bytes()
    file.write_bytes(b"x" + backup)
    with_other_code(stage, lambda: stage.metisfl("offer", stage.root / "one", *stage.where(), *options))
    assert list(stage.folder.fetch(stage.folder.settings(), refused))
    file.write_bytes(backup)
    assert not list(stage.folder.fetch(stage.folder.settings(), refused))
    assert stage.state(study) is expected


@pytest.mark.parametrize("kept", [0, 1])
def test_a_restored_journal_neither_repeats_nor_loses_an_event(staged, told, kept):
    stage = staged(notify=["true"])
    for name in ("b", "c", "a"):
        stage.receive(name)
    stage.service.attend()
    stage.receive("new")
    file = stage.folder.root / journal.FILE
    file.write_text("".join(file.read_text().splitlines(keepends=True)[:kept]))
    stage.service.attend()
    stage.folder.record(*stage.folder.names())
    stage.service.attend()
    assert told == ["waiting"] * 4
