"""Gives the journal's events to the command in `spec.notify`: in order, and each at least once."""

from collections.abc import Iterator, Sequence
from datetime import datetime

from metisfl.sites.budget_file import RecordError
from metisfl.sites.row_history import RowHistory
from metisfl_site.offers import OfferError
from metisfl_site.offers.daemon import notifying
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.format.offer import SHORT_DIGEST
from metisfl_site.offers.journal import DECISIONS, Entry, Event
from metisfl_site.offers.records import record_of
from metisfl_site.offers.settings import Site

_ANSWERS = (*DECISIONS, Event.WAITING, Event.WITHDRAWN)
_TEXTS = {
    Event.WAITING: "the study {} waits for a decision; read it with: metisfl site show {}",
    Event.APPROVED: "the study {} was approved automatically; see: metisfl site show {}",
    Event.WITHDRAWN: "the coordinator has withdrawn the study {}",
    Event.DATA_CHANGED: "the data of the study {} has changed, and its results may rest on the earlier data",
    Event.ENDED: "the study {} has ended",
    Event.FAILED: "the study {} has failed; see: metisfl site show {}",
    Event.REFUSED: "the study {} was refused by the policy or the controller; see: metisfl site show {}",
}


def notice(site: str, entry: Entry, later: Sequence[Entry]) -> dict[str, str] | None:
    """Return the event that `spec.notify` gets for a journal entry, or None if it gets none.

    There is no event for a person's decision, or for an offer that the `later` entries have already settled. An event
    never contains text that a study has chosen freely.
    """
    if entry.kind is Event.APPROVED and not (entry.by and entry.by.automatic):
        return None
    if entry.kind is Event.WAITING and any(
        later_entry.study == entry.study and later_entry.kind in _ANSWERS for later_entry in later
    ):
        return None
    text = entry.text or _TEXTS.get(entry.kind, "").format(entry.name, entry.study)
    if not text:
        return None
    about = {"study": entry.name, "id": entry.study, "digest": entry.offer[:SHORT_DIGEST]} if entry.study else {}
    when = {"time": entry.at.isoformat(timespec="seconds")} if entry.at else {}
    return {"event": entry.kind, "site": site, "dataset": entry.dataset, **about, **when, "text": f"{site}: {text}"}


def similar_rows(folder: SiteFolder, site: Site, dataset: str) -> Iterator[Entry]:
    """Yield a journal entry for each time that a study has used, or asked for, nearly the rows of another analysis.

    The entries omit the names of analyses, which are free text and are only shown by `site show`. Raises OfferError.
    """
    try:
        history = RowHistory.read(record_of(folder, site, dataset)) or RowHistory()
    except RecordError as error:
        raise OfferError(str(error)) from error
    if not history.notices:
        return
    studies, _ = folder.studies()
    offered_names = {study.name for study in studies}

    for finding in history.notices:
        time = finding.time
        outcome = finding.outcome
        if finding.study in offered_names:
            study = f"the study {finding.study}"
            command = f"site show {finding.study}"
        else:  # `metisfl join` shares the record, and there the controller chooses any name.
            study = "a study"
            command = "ledger"
        text = (
            f"{study} has nearly the rows of another analysis of {dataset}, and was {outcome}; see: metisfl {command}"
        )
        key = f"{dataset} similar rows of {study} {outcome} {time}"
        yield Entry(kind=Event.SIMILAR_ROWS, key=key, at=datetime.fromisoformat(time), dataset=dataset, text=text)


def deliver(folder: SiteFolder, site: Site) -> None:
    """Give the command each event that it has not had yet.

    Raises OfferError if the command fails, and OSError. The next call then begins with the same event. All keys are
    kept, because a journal that was restored or begun anew gets its entries back in another order.
    """
    entries = folder.entries()
    for number in notifying.undelivered(((entry.key, number) for number, entry in enumerate(entries)), folder.root):
        if site.spec.notify and (event := notice(site.metadata.name, entries[number], entries[number + 1 :])):
            notifying.send(site.spec.notify, event, folder.root)
