"""A site's report on all its studies: who decided what, what was sent, and what remains of each limit."""

import os
import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import chain
from pathlib import Path

from metisfl.display.formatting import size
from metisfl.host.files import regular_file
from metisfl.sites import ledger
from metisfl.sites.messages import NOT_SENT, Message
from metisfl.text import plural
from metisfl_site.offers import OfferError, limits
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.format.offer import SHORT_DIGEST, Offer
from metisfl_site.offers.journal import Entry, Event
from metisfl_site.offers.period import ALL_TIME, Period
from metisfl_site.offers.settings import Site
from metisfl_site.offers.studies import State, Study, labels

NOT_KEPT = "not recorded"
NOT_KNOWN = "not known, because the study's ledger is missing or damaged"

_INITIAL = "initial"
_MERGED = "merged"
_WITHHELD = "withheld"
_SENT: dict[str, str] = {
    Message.UPDATE: "model update",
    Message.MODEL: "trained model",
    _INITIAL: "initial model, not trained in this study",
    _MERGED: "encrypted mean of several sites' updates",
    Message.FROZEN: "fixed part of a model",
    Message.EVALUATION: "report on a model's quality",
    Message.MASKED_METRICS: "masked part of a total of several sites' measures of quality",
    Message.MASKED_VOTE: "masked vote on which of two models is better",
    _WITHHELD: "report on a test, without any measure of quality",
    Message.STATISTICS: "answer with statistics of columns",
    Message.SUMS: "answer to a query of an analysis",
    Message.READY: "report of the number of rows, and of the names of classes and columns",
}


@dataclass(frozen=True)
class StudyAccount:
    """One study in a site's report.

    `approved` has its approved offers, oldest first, and `sent` has phrases that describe what it has sent.
    """

    study: Study
    label: str
    state: State
    entries: list[Entry]
    approved: list[Offer]
    sent: list[str]

    @property
    def has_sent(self) -> str:
        if self.sent == [NOT_KNOWN]:
            return "not known"
        return "yes" if self.sent else "no"


@dataclass(frozen=True)
class SiteAccount:
    """A site's account of its studies and limits. `problems` says why it may be incomplete."""

    site: Site
    at: datetime
    studies: list[StudyAccount]
    limits: dict[str, list[limits.Limit]]
    problems: list[str]
    weakened: list[Entry]
    period: Period = ALL_TIME

    @classmethod
    def of(cls, folder: SiteFolder, site: Site, period: Period = ALL_TIME) -> SiteAccount:
        """Build the report on the studies that were active in the period.

        It has their decisions up to the end of the period, and what they sent during it. Raises OfferError if the
        journal is damaged, and OSError.
        """
        studies, problems = folder.studies()
        folder.record(*(study.key for study in studies))
        entries = [entry for entry in folder.entries() if not period.ends_before(entry.at)]
        approved = [offer for offer in folder.approved() if not period.ends_before(offer.issued)]
        now = datetime.now(UTC)
        served = folder.is_served()
        label_by_key = labels(studies)

        accounts = []
        for study in sorted(studies, key=lambda study: study.offer.issued):
            study_entries = [entry for entry in entries if entry.study == study.id]
            try:
                sent = sent_phrases(_during(period, _ledger(folder.workplace(study.key), study)))
            except (OSError, ledger.LedgerError) as error:
                sent = [NOT_KNOWN]
                problems.append(f"the ledger of {label_by_key[study.key]} cannot be read: {error}")
            if period.is_limited:
                was_active = sent or any(period.includes(entry.at) for entry in study_entries)
                if not was_active:
                    continue
            offers = [offer for offer in approved if offer.study_id == study.id]
            state = study.state(now, served=served)
            accounts.append(
                StudyAccount(
                    study=study,
                    label=label_by_key[study.key],
                    state=state,
                    entries=study_entries,
                    approved=offers,
                    sent=sent,
                )
            )

        entries = [entry for entry in entries if period.includes(entry.at)]
        problems.extend(_unknown_studies(folder, studies, entries))

        limits_left = {}
        for dataset in site.spec.datasets:
            try:
                limits_left[dataset] = limits.of_dataset(folder, site, dataset)
            except OfferError as error:
                problems.append(f"the limits of {dataset} are not known: {error}")

        weakened = [entry for entry in entries if entry.kind is Event.WEAKENED]
        return cls(
            site=site, at=now, studies=accounts, limits=limits_left, problems=problems, weakened=weakened, period=period
        )

    @property
    def coverage(self) -> str:
        """Says which parts of the account a limited period applies to."""
        return (
            f"This covers the studies that were active {self.period} (UTC), and what they sent in that time. Their "
            "earlier decisions are listed too. States and limits are those of today."
        )

    def lines(self) -> Iterator[str]:
        """Yield the account as lines for a terminal. Every line must pass through `summary.escaped`."""
        if self.period.is_limited:
            yield self.coverage
        for study_account in self.studies:
            offer = study_account.study.offer
            yield f"{study_account.label}: {study_account.state}, on data set {offer.terms.dataset}"
            if offer.statement:
                yield from (f"  {label}: {text}" for label, text in offer.statement.rows())
            yield from (f"  {decision_line(entry)}" for entry in study_account.entries)
            yield f"  sent: {', '.join(study_account.sent) or 'nothing'}"
        for dataset, dataset_limits in self.limits.items():
            yield f"data set {dataset}:"
            yield from (f"  {limit.name}: {limit.text}" for limit in dataset_limits)
        yield from (f"{when(entry)}: {entry.text}" for entry in self.weakened)
        yield from (f"warning: {problem}" for problem in self.problems)


def _unknown_studies(folder: SiteFolder, studies: list[Study], entries: Iterable[Entry]) -> Iterator[str]:
    """Yield a problem for each entry of the journal and each ledger that belongs to none of the studies."""
    ids = {study.id for study in studies}
    for entry in entries:
        if entry.study and entry.study not in ids:
            yield f"a study whose offer is no longer stored: {decision_line(entry)}"
    started_keys = {study.key for study in studies if study.has_started}
    for ledger_file in sorted(folder.root.glob(f"studies/*/state/{ledger.FILE}")):
        if ledger_file.parents[1].name not in started_keys and not _has_only_declined(ledger_file.parent):
            yield f"{ledger_file} belongs to none of these studies; read it with `metisfl ledger`"


def _has_only_declined(state_dir: Path) -> bool:
    """Return whether all that a learner has sent is that the site takes no part."""
    file = ledger.file_of(state_dir)
    try:
        regular_file(file).close()
        return all(entry.get("kind") in (Message.LEAVE, *NOT_SENT) for entry in ledger.read_ledger(file))
    except OSError, ledger.LedgerError:
        return False


def when(entry: Entry) -> str:
    """Return the time of a journal entry as text."""
    return f"{entry.at.astimezone(UTC):%Y-%m-%d %H:%M} UTC" if entry.at else f"time {NOT_KEPT}"


def who(entry: Entry) -> str:
    """Return who caused a journal entry, or an empty string for an event that no person caused."""
    if entry.kind in (Event.WAITING, Event.WITHDRAWN):
        return "the coordinator"
    if entry.kind in (Event.ENDED, Event.FAILED, Event.REFUSED, Event.CLEANED, Event.DATA_CHANGED):
        return ""
    by = entry.by
    if by is None or not (by.automatic or by.account):
        return NOT_KEPT
    if by.automatic:
        return "automatic: the code was approved before"
    return f"{by.name} (account {by.account})" if by.name else f"account {by.account}"


def what(entry: Entry) -> str:
    """Return the words that describe the event of a journal entry."""
    return {Event.WAITING: "offered", Event.DATA_CHANGED: "its data changed"}.get(entry.kind, entry.kind)


def decision_line(entry: Entry) -> str:
    by = f", who: {who(entry)}" if who(entry) else ""
    return f"{when(entry)}: {entry.name} ({entry.offer[:SHORT_DIGEST]}) {what(entry)}{by}"


def sent_phrases(entries: Iterable[ledger.Entry]) -> list[str]:
    """Count the messages in a ledger by their kind, and describe them. Raises LedgerError."""
    counts = Counter[str]()
    total_bytes = 0
    for entry in entries:
        byte_count = entry.get("bytes", 0)
        has_valid_size = isinstance(byte_count, int) and 0 <= byte_count <= sys.maxsize
        if not (isinstance(entry.get("kind"), str) and has_valid_size):
            raise ledger.LedgerError("an entry has no valid kind or size")
        # Any other kind counts as a message, so that a kind of a later release is not left out.
        if entry["kind"] not in NOT_SENT:
            counts[_kind_sent(entry)] += 1
            total_bytes += byte_count

    phrases = [f"{counts[kind]} × {text}" for kind, text in _SENT.items() if counts[kind]]
    if counts[""]:
        phrases.append(f"{plural(counts[''], 'other message')}, such as warnings and the code's checksum")
    if total_bytes:
        phrases.append(f"{size(total_bytes)} of data in all")
    return phrases


def _kind_sent(entry: ledger.Entry) -> str:
    """Return the key in `_SENT` that describes a ledger entry, or an empty string for any other message."""
    if entry["kind"] == Message.EVALUATION and not any(map(entry.get, ("metrics", "sums", "localBaseline"))):
        return _WITHHELD
    if entry["kind"] == Message.MODEL and entry.get("initial"):
        return _INITIAL
    if entry.get("merged"):
        return _MERGED
    return entry["kind"] if entry["kind"] in _SENT else ""


def _during(period: Period, entries: Iterable[ledger.Entry]) -> Iterator[ledger.Entry]:
    """Yield the entries of a ledger that are in the period. Raises LedgerError."""
    for entry in entries:
        try:
            is_included = not period.is_limited or period.includes(datetime.fromisoformat(entry["time"]))
        except KeyError, TypeError, ValueError, OverflowError:
            raise ledger.LedgerError("an entry has no valid time") from None
        if is_included:
            yield entry


def _ledger(place: Path, study: Study) -> Iterator[ledger.Entry]:
    """Yield the entries of a study's ledger. Raises OSError and LedgerError."""
    # Until the study starts, its folder can hold a run that it has replaced in release 0.3.0.
    if not study.has_started:
        return
    file = ledger.file_of(place / "state")
    if os.path.lexists(file):
        # Confined code can leave a pipe here, or a link to the ledger of another study.
        regular_file(file).close()
        entries = ledger.read_ledger(file)
        if (first := next(entries, None)) is not None:
            yield from chain([first], entries)
            return
    raise ledger.LedgerError(
        f"{file} is missing or empty. Either the learner has never reached its controller, or the ledger was removed"
    )
