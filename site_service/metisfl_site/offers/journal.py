"""A site's journal: every offer, decision and end, in the format of a ledger, so that a changed line is noticed. Pure.

Entries follow from a study's files, and each has a key. Whatever a full disk or a crash has kept out of the journal is
therefore added later, once. No entry quotes a learner, whose errors can contain data.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime
from enum import StrEnum
from typing import Any

from pydantic import AwareDatetime, ConfigDict

from metisfl.spec.fields import SpecModel
from metisfl_site.offers.format.offer import Offer
from metisfl_site.offers.studies import FINAL, Decider, State, Study

FILE = "journal.jsonl"


class Event(StrEnum):
    WAITING = "waiting"
    APPROVED = "approved"
    DECLINED = "declined"
    PAUSED = "paused"
    RESUMED = "resumed"
    LEFT = "left"
    REVOKED = "revoked"
    WITHDRAWN = "withdrawn"
    ENDED = "ended"
    FAILED = "failed"
    REFUSED = "refused"
    CLEANED = "cleaned"
    LIMIT = "limit"
    SIMILAR_ROWS = "similarRows"
    WEAKENED = "weakened"
    DATA_CHANGED = "dataChanged"


OBJECTIONS = (Event.DECLINED, Event.LEFT, Event.REVOKED)
DECISIONS = (Event.APPROVED, Event.PAUSED, Event.RESUMED, *OBJECTIONS)


class Entry(SpecModel):
    model_config = ConfigDict(extra="ignore")

    kind: Event
    key: str
    dataset: str
    at: AwareDatetime | None = None
    """The time of the event. It is None, like `by`, if an earlier release has not kept it."""

    by: Decider | None = None
    study: str = ""
    """The id of the study."""

    offer: str = ""
    code: str = ""
    """The digests of the offer, and of its code alone."""

    text: str = ""

    @property
    def name(self) -> str:
        return self.study.partition(".")[0]


def entries_of(study: Study, decided: Offer | None, now: datetime) -> Iterator[Entry]:
    """Yield the entries that the journal must have for the study's present state.

    `decided` is the offer that the last decision is about, if the site still has it. In a folder of release 0.3.0, that
    can be the offer of another run.
    """
    offer = study.offer
    received = study.received
    decision = study.decision
    progress = study.progress

    # The last decision.
    if decision is not None:
        kind = Event.RESUMED if decision.command == "resume" else Event(decision.state.value)
        corrections = {} if decided else {"offer": decision.digest, "code": ""}
        yield _entry(decided or offer, kind, "decided", decision.at, by=decision.by).model_copy(update=corrections)

    # The end of the run.
    if progress is not None and progress.state in FINAL:
        offer_that_ran = decided if decided and decision and decision.at == progress.decided else offer
        # The key omits the study's ID, which can change when a new decision replaces one about another run.
        key = f"{study.key} {progress.state} {progress.decided.isoformat()}"
        yield _entry(offer_that_ran, Event(progress.state.value), "", progress.since).model_copy(update={"key": key})

    # The offer that waits for a decision. Its key changes each time the site is asked again.
    if study.state(now) is State.WAITING:
        times = (time.isoformat() for time in (decision and decision.at, received.asked_again) if time)
        key = f"{offer.study_id} offered {offer.digest} {' '.join(times)}"
        yield _entry(offer, Event.WAITING, "", offer.issued).model_copy(update={"key": key})

    # The withdrawal, and the removal of the study's files.
    for kind, at in ((Event.WITHDRAWN, received.withdrawn), (Event.CLEANED, received.cleaned)):
        if at is not None:
            yield _entry(offer, kind, kind, at)


def earlier_approval(offer: Offer) -> Entry:
    """Return the entry for an approval of release 0.3.0 that a later decision has replaced."""
    return _entry(offer, Event.APPROVED, offer.digest, None)


def data_change(offer: Offer, at: datetime) -> Entry:
    """Return the journal entry for a change of a study's data.

    All changes on one day share a key and are recorded once, because one export can change the files many times.
    """
    key = f"{offer.study_id} data changed {at:%Y-%m-%d}"
    return _entry(offer, Event.DATA_CHANGED, "", at).model_copy(update={"key": key})


def is_objected_to(offer: Offer, entries: Sequence[Entry]) -> bool:
    """Return whether the site has declined, left or revoked a study with this offer's code or name.

    An objection to the code or the name ends when a person later approves the same code or name.
    """
    code = offer.code_digest
    name = offer.terms.study
    objects_to_code = False
    objects_to_name = False
    studies_with_code = {entry.study for entry in entries if entry.kind is Event.APPROVED and entry.code == code}

    for entry in entries:
        if entry.kind in OBJECTIONS:
            if entry.code == code or entry.study in studies_with_code:
                objects_to_code = True
            if entry.name == name:
                objects_to_name = True
        elif entry.kind is Event.APPROVED and entry.by and not entry.by.automatic:
            if entry.code == code:
                objects_to_code = False
            if entry.name == name:
                objects_to_name = False
    return objects_to_code or objects_to_name


def was_automatic(study: Study, entries: Sequence[Entry]) -> bool:
    """Return whether the study's last approval was automatic. Resuming a study does not count as an approval."""
    deciders = [entry.by for entry in entries if entry.kind is Event.APPROVED and entry.study == study.id]
    if study.decision is not None and study.decision.command == "approve":
        deciders.append(study.decision.by)
    last = deciders[-1] if deciders else None
    return last is not None and last.automatic


def was_approved_in_person(offer: Offer, entries: Sequence[Entry]) -> bool:
    """Return whether a person has ever approved this very offer."""
    approvals = (entry for entry in entries if entry.kind is Event.APPROVED and entry.offer == offer.digest)
    return any(not (entry.by and entry.by.automatic) for entry in approvals)


def standing(approved: Sequence[Offer], entries: Sequence[Entry]) -> list[Offer]:
    """Return the approved offers whose approval came after the last decision against their code.

    Only these can lead to automatic approvals. Approving code again for one purpose or data set then does not restore
    its approval for another that the site has left.
    """
    approvals: dict[str, Entry] = {}
    for entry in entries:
        if entry.kind is Event.APPROVED:
            approvals[entry.offer] = entry
        elif entry.kind in OBJECTIONS:
            # An objection also applies to all code that was approved for the same study.
            rejected_codes = {approval.code for approval in approvals.values() if approval.study == entry.study}
            rejected_codes.add(entry.code)
            approvals = {
                digest: approval for digest, approval in approvals.items() if approval.code not in rejected_codes
            }
    return [offer for offer in approved if offer.digest in approvals]


def _entry(offer: Offer, kind: Event, what: str, at: datetime | None, **more: Any) -> Entry:
    """Return a journal entry about an offer. Its key consists of the study's ID, `what` and the time `at`."""
    key = f"{offer.study_id} {what} {at.isoformat() if at else ''}"
    about = {"study": offer.study_id, "offer": offer.digest, "code": offer.code_digest}
    return Entry(kind=kind, key=key, at=at, dataset=offer.terms.dataset, **about, **more)
