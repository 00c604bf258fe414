"""A study's life at a site: its identity, its states, and approvals that are taken back."""

import random
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from metisfl_site.offers import OfferError
from metisfl_site.offers.format import keys
from metisfl_site.offers.format.inbox import Inbox
from metisfl_site.offers.format.offer import Offer, Withdrawal, seal
from metisfl_site.offers.journal import DECISIONS
from metisfl_site.offers.settings import read_cards
from metisfl_site.offers.studies import COMMANDS, FINAL, REJECTED, Decider, State
from tests.support.consortium import LEARNER
from tests.unit.offers.staged import SITE

pytestmark = pytest.mark.extended


def deliver(stage, message):
    sealed = seal(message, keys.read_signing_key(stage.root / "signing"), read_cards(stage.root / "cards")[SITE].key)
    stage.folder.receive(stage.folder.settings(), message.study_id, sealed, datetime.now(UTC))


def renewed(offer, **terms):
    changes = {"issued": datetime.now(UTC), "terms": offer.terms.model_copy(update=terms)}
    return Offer(**{name: getattr(offer, name) for name in Offer.model_fields} | changes)


@pytest.mark.parametrize("seed", [*range(4), *(pytest.param(each, marks=pytest.mark.slow) for each in range(4, 60))])
def test_every_state_is_true_after_any_commands_and_faults(staged, seed):
    """The expectations only follow from which commands have succeeded, and from what the stand-ins do."""
    stage, chance = staged(maxRunning=1), random.Random(seed)
    studies = [stage.receive(f"run-{number}", name) for number, name in enumerate(["heart", "heart", "lung"])]
    facts = {each.id: SimpleNamespace(last=None, withdrawn=False, decisions=[]) for each in studies}
    for _ in range(120):
        study = stage.folder.study(chance.choice(studies).key)
        fact, before = facts[study.id], stage.state(study)
        faults = ["renew", "change", "change back", "withdraw", "network", "complete", "break", "disk", "kill"]
        action = chance.choice([*COMMANDS, "approve", "approve", "resume", "renew", *faults])
        if action in COMMANDS:
            try:
                decided = stage.folder.decide(study.key, action, study.offer.digest, Decider(account="ada")).decision
            except OfferError:
                assert action not in study.commands(datetime.now(UTC))
            except OSError:
                assert stage.is_full
                assert action in ("approve", "resume") or study.decision is None
            else:
                if decided != study.decision:
                    fact.last = action
                    fact.decisions += [] if stage.is_full else [decided.at]
                    if action in ("approve", "resume"):
                        stage.heard.pop(study.id, None)
        elif action == "network":
            stage.down ^= {study.id}
        elif action in ("complete", "break") and study.id in stage.learning():
            (stage.complete if action == "complete" else stage.broken).add(study.id)
        elif action == "withdraw":
            deliver(stage, Withdrawal(withdrawn=study.id, site=SITE, issued=datetime.now(UTC)))
            fact.withdrawn = True
        elif stage.is_full:
            stage.is_full = False
        elif action == "disk":
            stage.is_full = True
        elif action == "kill":
            stage.restart()
        elif action in ("renew", "change", "change back"):
            if action == "change back":
                deliver(stage, renewed(study.offer, rounds=study.offer.terms.rounds + 1))
            deliver(stage, renewed(study.offer, rounds=study.offer.terms.rounds + (action == "change")))
            if action == "change" or (
                before not in REJECTED and (fact.withdrawn or before in FINAL or action != "renew")
            ):
                fact.last = None
            fact.withdrawn = False
        stage.settle(7)
        check(stage, studies, facts)
    stage.is_full = False
    stage.settle()
    for study in studies:
        recorded = [entry.at for entry in stage.folder.entries() if entry.study == study.id and entry.kind in DECISIONS]
        assert len(set(recorded)) == len(recorded)
        assert [at for at in recorded if at in facts[study.id].decisions] == facts[study.id].decisions
    assert "Lovelace" not in (stage.folder.root / "journal.jsonl").read_text()


def check(stage, studies, facts):
    learning = stage.learning()
    assert len(learning) <= 1
    for study in studies:
        fact, state, heard = facts[study.id], stage.state(study), stage.heard.get(study.id)
        is_down = study.id in stage.down
        may_run = fact.last in ("approve", "resume") and not fact.withdrawn and heard not in (State.ENDED, State.FAILED)
        assert may_run or study.id not in learning
        if fact.last in ("decline", "leave", "revoke"):
            assert state is COMMANDS[fact.last].decides
        elif fact.last is None and not fact.withdrawn:
            assert state is State.WAITING
        if stage.is_full:
            continue
        assert (state is State.RUNNING) == (study.id in learning and not is_down)
        if study.id in learning:
            assert learning[study.id].offer.digest == stage.folder.study(study.key).offer.digest
            assert not is_down or state is State.UNREACHABLE
        elif state is State.APPROVED:
            assert learning.keys() - stage.down, "a study waits although no other one works"
        if state in REJECTED and not (is_down or fact.withdrawn):
            assert heard in ("Declined" if state is State.DECLINED else "Left", State.ENDED)


def test_two_runs_with_one_name_are_two_studies(staged):
    stage = staged()
    first = stage.receive("run-1", "heart")
    stage.accept(first)
    stage.prepare("run-2", "heart")
    assert f"was offered another run with this name ({first.id})" in stage.send("run-2")
    second = stage.folder.study(stage.folder.names()[1])
    stage.settle()
    assert f"{first.id}  running" in stage.command("list")
    assert f"{second.id}  waiting" in stage.command("list")
    assert "several studies are named heart" in stage.command("leave", "heart", status=1)
    stage.accept(second)
    stage.settle()
    assert stage.learning().keys() == {first.id, second.id}
    assert {place.name for place in (stage.folder.root / "studies").iterdir()} == {"heart", second.id}
    stage.complete.add(first.id)
    stage.settle()
    assert stage.command("pause", "heart") == f"{second.id}: paused\n"


def test_an_ended_study_is_continued_with_a_new_approval(staged):
    stage = staged()
    stage.accept(study := stage.receive("one"))
    stage.complete.add(study.id)
    stage.settle()
    stage.send("one")
    assert "waiting  values    it was offered again after its end" in stage.command("list")
    stage.accept(study)
    stage.settle()
    assert stage.state(study) is State.RUNNING


def test_a_steward_reads_who_cannot_be_reached_or_was_not_told(staged):
    stage = staged()
    one, two = stage.receive("one"), stage.receive("two")
    stage.down |= {one.id, two.id}
    stage.accept(one)
    stage.command("decline", "two")
    stage.settle()
    assert "unreachable  values    the controller has not answered since 20" in stage.command("list")
    assert "the coordinator has not been told" in stage.command("list")
    assert stage.folder.study("two").work(datetime.now(UTC) + timedelta(days=31)) is None
    stage.down.clear()
    stage.settle()
    assert stage.heard == {two.id: "Declined"}
    table = stage.command("list").partition("warning: this site's studies are not confined")[0]
    assert table.split()[4:] == ["one", "running", "values", "two", "declined", "values"]


def test_leaving_works_on_a_full_disk_and_is_recorded_later(staged):
    stage = staged()
    stage.accept(study := stage.receive("one"))
    stage.settle()
    stage.is_full = True
    assert "one: left\nwarning: this holds" in stage.command("leave", "one")
    stage.settle()
    assert (stage.learning(), stage.heard) == ({}, {study.id: "Left"})
    stage.is_full = False
    stage.restart()
    stage.settle()
    assert [entry.kind for entry in stage.folder.entries()] == ["waiting", "approved", "left"]
    assert [file.name for file in (stage.folder.root / "decisions").iterdir()] == ["one.json"]


@pytest.mark.parametrize("command", ["leave", "revoke", "pause"])
def test_code_that_the_steward_has_stopped_does_not_approve_itself(staged, command):
    stage = staged(approval="KnownCode")
    stage.accept(stage.receive("one"))
    stage.command(command, "one")
    two = stage.receive("two")
    stage.service.attend()
    assert stage.state(two) is State.WAITING
    assert f") {stage.state(stage.folder.study('one'))}, who: account " in stage.command("show", "two")
    stage.command("resume", "one") if command == "pause" else stage.accept(two)
    three, stated = stage.receive("three"), stage.receive("four", stated={"purpose": "Another one"})
    stage.service.attend()
    assert (stage.state(three), stage.state(stated)) == (State.APPROVED, State.WAITING)


def test_approving_code_for_one_purpose_does_not_restore_it_for_one_that_was_left(staged):
    stage = staged(approval="KnownCode")
    stage.accept(stage.receive("one", stated={"purpose": "Marketing"}))
    stage.command("leave", "one")
    stage.accept(stage.receive("two", stated={"purpose": "Care"}))
    again = [stage.receive(purpose.lower(), stated={"purpose": purpose}) for purpose in ("Marketing", "Care")]
    stage.service.attend()
    assert [stage.state(each) for each in again] == [State.WAITING, State.APPROVED]


def test_revoking_an_ended_study_stops_what_was_approved_because_of_it(staged):
    stage = staged(approval="KnownCode")
    stage.accept(one := stage.receive("one"))
    stage.complete.add(one.id)
    stage.accept(by_hand := stage.receive("two"))
    automatic = stage.receive("three")
    stage.service.attend()
    stage.settle()
    (stage.project / "learner.py").write_text(f"{LEARNER}#")
    stage.send("one")  # Other code is offered meanwhile.
    printed = stage.command("revoke", "one")
    assert f"{by_hand.id} has the same code, and remains approved" in printed
    (stage.project / "learner.py").write_text(LEARNER)
    later = stage.receive("four")
    stage.service.attend()
    stage.settle()
    assert [stage.state(each) for each in (by_hand, automatic, later)] == ["running", "revoked", "waiting"]


def test_a_declined_name_stays_declined_and_is_not_approved_automatically(staged):
    stage = staged(approval="KnownCode")
    stage.accept(stage.receive("other"))
    (stage.project / "learner.py").write_text(f"{LEARNER}#")
    first = stage.receive("run-1", "heart")
    stage.command("decline", "heart")
    (stage.project / "learner.py").write_text(LEARNER)
    second = stage.receive("run-2", "heart")
    stage.service.attend()
    assert (stage.state(first), stage.state(second)) == (State.DECLINED, State.WAITING)


def test_a_withdrawn_offer_stops_its_study_and_cannot_be_replayed(staged):
    stage = staged()
    stage.accept(first := stage.receive("run-1", "heart"))
    inbox = Inbox(str(stage.root / "inbox"), SITE)
    offered, second = inbox.get(first.id), stage.receive("run-2", "heart")
    stage.settle()
    assert "several studies are named heart" in stage.send("heart", "--withdraw", status=1)
    assert "would withdraw" in stage.send("run-1", "--withdraw", "--dry-run")
    assert stage.state(first) is State.RUNNING
    stage.send("run-1", "--withdraw")
    inbox.put(first.id, offered)
    assert "withdrawn" in stage.command("list")
    stage.settle()
    assert (stage.learning(), stage.state(second)) == ({}, State.WAITING)
    assert "cannot approve" in stage.command("approve", first.id, first.offer.digest, status=1)
    stage.send("run-1")
    assert stage.state(first) is State.WAITING
