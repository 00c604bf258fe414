"""A study's life at a site, as one state machine. Pure.

Three parties write one fact each: the coordinator what is `Received`, the steward a `Decision`, and the service its
`Progress`. The state, the possible commands and the service's work all follow from these and the time.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import Enum, StrEnum, auto
from typing import NamedTuple

from pydantic import AwareDatetime

from metisfl.spec.fields import SpecModel
from metisfl_site.offers import OfferError
from metisfl_site.offers.format.offer import SHORT_DIGEST, Offer, Withdrawal

TELLING = timedelta(days=30)
"""How long the service tries to tell a controller that the site takes no part."""

_KEPT_CHECKSUMS = 100


class State(StrEnum):
    WAITING = "waiting"
    EXPIRED = "expired"
    WITHDRAWN = "withdrawn"
    APPROVED = "approved"
    """It may run, and has no learner at the moment."""
    RUNNING = "running"
    UNREACHABLE = "unreachable"
    """It may run, and its controller does not answer."""
    PAUSED = "paused"
    DECLINED = "declined"
    LEFT = "left"
    REVOKED = "revoked"
    ENDED = "ended"
    FAILED = "failed"
    REFUSED = "refused"


UNDER_WAY = (State.APPROVED, State.RUNNING, State.UNREACHABLE)
REJECTED = (State.DECLINED, State.LEFT, State.REVOKED)
FINAL = (State.ENDED, State.FAILED, State.REFUSED)
CLOSED = (*REJECTED, State.ENDED, State.EXPIRED, State.WITHDRAWN)
"""The states in which nothing is expected of the site any more."""

_STOPPED = (State.PAUSED, State.FAILED, State.REFUSED)


class Command(NamedTuple):
    decides: State
    possible_in: tuple[State, ...]


COMMANDS: Mapping[str, Command] = {
    "approve": Command(State.APPROVED, (State.WAITING, *REJECTED, *UNDER_WAY)),
    "decline": Command(State.DECLINED, (State.WAITING, State.EXPIRED, State.DECLINED)),
    "pause": Command(State.PAUSED, (*UNDER_WAY, State.PAUSED)),
    "resume": Command(State.APPROVED, (*_STOPPED, State.ENDED, *UNDER_WAY)),
    "leave": Command(State.LEFT, (*UNDER_WAY, *_STOPPED, State.LEFT)),
    "revoke": Command(State.REVOKED, tuple(State)),
}


class Work(Enum):
    """What the service has to run for a study."""

    LEARN = auto()
    TELL = auto()
    """Tell the controller that the site takes no part."""


def check_follows(message: Offer | Withdrawal, last: datetime) -> None:
    """Check that the message was issued after the `last` one about its study. Raises OfferError if it is a replay."""
    if message.issued <= last:
        raise OfferError(f"it is a replay: this site has a later offer or withdrawal, of {last:%Y-%m-%d %H:%M} UTC")


class Received(SpecModel):
    """The newest offer of a study."""

    offer: Offer
    checksum: str
    """The checksum of the newest file in the inbox."""

    digests: list[str]
    """The digests of all offers of the study so far."""

    earlier_checksums: list[str] | None = None
    withdrawn: AwareDatetime | None = None
    used_up: AwareDatetime | None = None
    """The time of a decision that no longer lets the study run: it has ended, changed or been withdrawn since."""

    asked_again: AwareDatetime | None = None
    """The time of the last offer that did not just renew a current one."""

    cleaned: AwareDatetime | None = None

    def knows(self, checksum: str) -> bool:
        return checksum == self.checksum or checksum in (self.earlier_checksums or ())

    def followed_by(self, message: Offer | Withdrawal, checksum: str) -> Received:
        """Return what has been received after this message. Raises OfferError if it must not replace the last one."""
        # On a full disk, only the time of a withdrawal is kept, and it is read again.
        if not (isinstance(message, Withdrawal) and message.issued == self.withdrawn):
            check_follows(message, self.withdrawn or self.offer.issued)

        earlier = [*(self.earlier_checksums or ()), self.checksum][-_KEPT_CHECKSUMS:]
        updated = self.model_copy(update={"checksum": checksum, "earlier_checksums": earlier})
        if isinstance(message, Withdrawal):
            return updated.model_copy(update={"withdrawn": message.issued})

        # Refuse another offer with the same short digest. Such an offer is easy to construct, and a steward who means
        # to approve the earlier one would approve it instead.
        if any(digest != message.digest and digest[:SHORT_DIGEST] == message.short_digest for digest in self.digests):
            raise OfferError("it differs from an earlier offer, and its digest begins alike")

        # The site is asked again, unless the same offer is only renewed while it is still valid.
        digests = sorted({*self.digests, message.digest})
        only_renews = message.digest == self.offer.digest and not self.withdrawn and message.issued < self.offer.expires
        asked_again = self.asked_again if only_renews else message.issued
        return updated.model_copy(
            update={"offer": message, "digests": digests, "withdrawn": None, "asked_again": asked_again}
        )


class Decider(SpecModel):
    """Who has made a decision: an `account` of the operating system, and the `name` that the person has given."""

    account: str = ""
    name: str = ""
    automatic: bool = False


class Decision(SpecModel):
    """The steward's last command. Those of release 0.3.0 have neither `command` nor `by`."""

    digest: str
    state: State
    at: AwareDatetime
    command: str | None = None
    by: Decider | None = None


class Progress(SpecModel):
    """What `serve` has done about the decision of that time. A state in REJECTED means that the controller knows."""

    decided: AwareDatetime
    state: State
    message: str = ""
    started_uid: str = ""
    """The federation whose learner has used the study's folder."""

    since: AwareDatetime | None = None
    issued: AwareDatetime | None = None
    """The date of the offer with which it was done."""

    confinements: list[str] | None = None
    """How its learners were confined, each way once. None if none was."""

    untold: bool | None = None
    """Whether the service has refused the study without starting a learner, and has yet to tell the controller."""


@dataclass(frozen=True)
class Study:
    """One run of a federation at this site.

    `key` is the name under which its files are stored: the study's name if it is the first with that name, and
    otherwise its ID.
    """

    key: str
    received: Received
    decision: Decision | None = None
    progress: Progress | None = None

    @property
    def offer(self) -> Offer:
        return self.received.offer

    @property
    def name(self) -> str:
        return self.offer.terms.study

    @property
    def id(self) -> str:
        return self.offer.study_id

    @property
    def has_started(self) -> bool:
        return self.progress is not None and self.progress.started_uid == self.offer.terms.federation_uid

    @property
    def in_force(self) -> Decision | None:
        """The decision, if it is about the current offer."""
        decision = self.decision
        if decision is None or decision.digest != self.offer.digest or decision.at == self.received.used_up:
            return None
        return decision

    @property
    def is_approved(self) -> bool:
        """Whether an offer of the study can run without another approval, now or when it is sent again."""
        decision = self.in_force
        received = self.received
        progress = self.progress
        if decision is None or decision.state in REJECTED:
            return False
        ended = progress is not None and (progress.decided, progress.state) == (decision.at, State.ENDED)
        return not (ended or received.withdrawn or received.cleaned)

    @property
    def result(self) -> Progress | None:
        """The progress, if it belongs to the decision in force."""
        decision = self.in_force
        progress = self.progress
        return progress if decision and progress and progress.decided == decision.at else None

    def state(self, now: datetime, *, served: bool = True) -> State:
        """Return the study's state.

        `served` says whether the service is running. If it is not, a stored state such as RUNNING is ignored, because a
        service that was killed could not record that its learners have ended.
        """
        decision = self.in_force
        is_expired = self.offer.expires <= now
        reported_state = self.result.state if self.result else State.APPROVED
        if decision is not None and decision.state in REJECTED:
            return decision.state
        if self.received.withdrawn and reported_state is not State.ENDED:
            return State.WITHDRAWN
        if decision is None:
            return State.EXPIRED if is_expired else State.WAITING
        if decision.state is State.PAUSED:
            return State.PAUSED
        if reported_state in FINAL or (served and reported_state is not State.APPROVED):
            return reported_state
        return State.EXPIRED if is_expired and not self.has_started else State.APPROVED

    def remark(self, now: datetime, *, served: bool = True) -> str:
        """Return what a steward should know besides the state, if anything. It can quote the learner's errors."""
        state = self.state(now, served=served)
        result = self.result
        if self._is_untold:
            return "the coordinator has not been told" + ("; its files were removed" if self.received.cleaned else "")
        if self.received.cleaned:
            return "its files were removed" + (", so only a new run can continue it" if state is State.WAITING else "")
        if state in REJECTED:
            return ""

        # Explain why a study waits although the site has decided on it before.
        if state is State.WAITING and self.decision and self.decision.digest == self.offer.digest:
            has_ended = self.progress is not None and self.progress.state in FINAL
            return f"it was offered again after {'its end' if has_ended else 'a withdrawal or a change'}"
        if state is State.WAITING and self.decision:
            return f"the offer has changed since it was {self.decision.state}"

        # The learner's last message applies only while the study is in the state that it reported.
        if result is None or state is not result.state:
            return ""
        if state is State.UNREACHABLE and result.since:
            silent = f"the controller has not answered since {result.since:%Y-%m-%d %H:%M} UTC"
            return "; ".join(filter(None, [silent, result.message]))
        return result.message

    def work(self, now: datetime) -> Work | None:
        """Return what the service has to run for this study now, or None if it has to run nothing."""
        # Cleaning removes the key by which the controller knows the site, so it cannot be told either.
        if self.received.cleaned or (decision := self.in_force) is None:
            return None
        if self.state(now) in UNDER_WAY:
            return Work.LEARN
        if (result := self.result) and result.untold and not self.received.withdrawn:
            return Work.TELL if now < (result.since or result.decided) + TELLING else None
        return Work.TELL if self._is_untold and now < max(decision.at, self.offer.issued) + TELLING else None

    @property
    def _is_untold(self) -> bool:
        """Whether the site has rejected the study, and its controller does not know that yet.

        A run that was offered again may have been restarted, and is told again.
        """
        decision = self.in_force
        progress = self.progress
        if decision is None or decision.state not in REJECTED or self.received.withdrawn:
            return False
        if progress is None or self.offer.issued > (progress.issued or progress.decided):
            return True
        was_told = progress is self.result and progress.state in REJECTED
        return not (progress.state is State.ENDED or was_told)

    def commands(self, now: datetime) -> list[str]:
        """Return the commands that the steward can use."""
        state = self.state(now)
        # Without its state directory, a learner would begin the study's privacy budget anew.
        can_run = not (self.received.withdrawn or self.received.cleaned)
        can_begin = self.has_started or now < self.offer.expires
        possible = []
        for name, command in COMMANDS.items():
            if state not in command.possible_in:
                continue
            if command.decides is State.APPROVED and not (can_run and can_begin):
                continue
            if name == "revoke" and self.decision is None:
                continue
            possible.append(name)
        return possible

    def decided(self, command: str, digest: str, by: Decider, now: datetime) -> Decision | None:
        """Return the decision that a steward's command makes, or None if the command changes nothing.

        For `approve`, `digest` must be the offer's digest or its beginning. Raises OfferError if the digest is wrong,
        or the command is not possible in this state.
        """
        state = self.state(now)
        possible = self.commands(now)
        new_state = COMMANDS[command].decides
        # An automatic approval must not replace a decision that the steward has just made.
        if command not in possible or (by.automatic and state is not State.WAITING):
            why = f"whose state is {state}"
            if self.received.cleaned:
                why += f"; {self.remark(now)}"
            raise OfferError(f"cannot {command} {self.key}, {why}; possible commands: {', '.join(possible) or 'none'}")
        if command == "approve" and not self.has_digest(digest):
            raise OfferError(f"the offer of {self.key} has another digest; read it with `metisfl site show {self.id}`")
        if state is new_state or (new_state is State.APPROVED and state in UNDER_WAY):
            return None
        return Decision(digest=self.offer.digest, state=new_state, at=now, command=command, by=by)

    def has_digest(self, beginning: str) -> bool:
        return len(beginning) >= SHORT_DIGEST and self.offer.digest.startswith(beginning.lower())

    def after(self, message: Offer | Withdrawal, checksum: str) -> Received:
        """Return what has been received after this message. Raises OfferError.

        A renewed offer keeps its approval, unless the study is in FINAL, or was withdrawn or changed meanwhile.
        """
        received = self.received.followed_by(message, checksum)
        decision = self.decision
        result = self.result
        ended_before_message = (
            result is not None and result.state in FINAL and message.issued > (result.since or result.decided)
        )
        is_over = ended_before_message or self.received.withdrawn is not None or self.in_force is None
        needs_new_decision = isinstance(message, Offer) and is_over
        if needs_new_decision and decision is not None and decision.state not in REJECTED:
            return received.model_copy(update={"used_up": decision.at})
        return received


def labels(studies: Sequence[Study]) -> dict[str, str]:
    """What a steward calls each study, by its key: the name, or the id if another study has the same name."""
    names = [study.name for study in studies]
    return {study.key: study.name if names.count(study.name) == 1 else study.id for study in studies}


def meant(text: str, studies: Sequence[Study], now: datetime, digest: str = "") -> Study:
    """Return the study that `text`, an ID or a name, refers to.

    If several have that name, it is the one with this digest, or else the only one that is not closed. Raises
    OfferError if there is no such study, or if several remain.
    """
    matching = [study for study in studies if text in (study.id, study.name)]
    if not matching:
        known = ", ".join(labels(studies).values()) or "none"
        raise OfferError(f"this site has no offer of a study {text!r}; it has: {known}")

    with_digest = [study for study in matching if study.has_digest(digest)]
    not_closed = [study for study in matching if study.state(now) not in CLOSED]
    for candidates in (matching, with_digest, not_closed):
        if len(candidates) == 1:
            return candidates[0]
    choices = (f"{study.id} ({study.state(now)}, offered on {study.offer.issued:%Y-%m-%d})" for study in matching)
    raise OfferError(f"several studies are named {text}; name one of them: {', '.join(choices)}")
