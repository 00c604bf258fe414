"""The events for `spec.notify`. They follow from the stored state, so that none is lost when the service is killed."""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from metisfl.text import listed
from metisfl_coordinator.folder import Attendance, Progress, Request, State
from metisfl_coordinator.settings import CoordinatorSpec
from metisfl_site.offers.daemon import notifying

_OFFER_NOTICE = timedelta(days=7)
_CERTIFICATE_NOTICE = timedelta(days=14)


class Event(NamedTuple):
    """An event. Its text never quotes a study's errors, which may contain a site's data."""

    kind: str
    text: str
    occasion: object
    """What tells the event apart from others of the same kind, study and site."""

    study: str = ""
    site: str = ""

    @property
    def key(self) -> str:
        occasion = self.occasion.timestamp() if isinstance(self.occasion, datetime) else self.occasion
        return f"{self.kind} {self.study} {self.site} {occasion}"


def of_study(
    name: str, request: Request, progress: Progress, attendance: Attendance, patience: timedelta, now: datetime
) -> Iterator[Event]:
    """Yield the events that a study's state implies. `patience` is how long it may wait for a site. Pure."""
    for site, since in attendance.declined.items():
        yield Event("declined", f"{site} has declined the study {name}", since, name, site)
    for site, since in attendance.left.items():
        yield Event("left", f"{site} has left the study {name}", since, name, site)
    if progress.state is State.COMPLETE:
        yield Event("ended", f"the study {name} is complete", progress.began, name)
    if progress.state is State.FAILED:
        yield Event("failed", f"the study {name} has failed; see: metisfl coordinator list", progress.began, name)
    if not progress.state.is_active:
        return

    for site, since in attendance.awaited.items():
        if now - since >= patience:
            text = f"the study {name} has waited for {site} since {since:%Y-%m-%d %H:%M} UTC"
            yield Event("waiting", text, since, name, site)
    if progress.offered is not None and attendance.not_joined:
        expires = progress.offered.expires
        if expires - now <= min(_OFFER_NOTICE, timedelta(request.days) / 4):
            text = (
                f"the offer of {name} expires on {expires:%Y-%m-%d}, and {listed(attendance.not_joined)} cannot join "
                "after that; to renew it, repeat: metisfl coordinator start"
            )
            yield Event("offerExpiring", text, expires, name)


def of_certificate(expires: datetime | None, now: datetime) -> Iterator[Event]:
    """Yield an event if the administrator's certificate for the inbox expires soon. Pure."""
    if expires is not None and expires - now <= _CERTIFICATE_NOTICE:
        text = f"the certificate in spec.certificate expires on {expires:%Y-%m-%d}; replace its files"
        yield Event("certificateExpiring", text, expires)


def deliver(events: Iterable[Event], spec: CoordinatorSpec, root: Path) -> None:
    """Give the command each event that it has not had yet.

    Raises OfferError if the command fails, and OSError. The next call then begins with the same event.
    """
    for event in notifying.undelivered(((event.key, event) for event in events), root):
        if spec.notify:
            notifying.send(spec.notify, _document(event, spec.host), root)


def _document(event: Event, host: str) -> dict[str, str]:
    fields = {
        "event": event.kind,
        "coordinator": host,
        "study": event.study,
        "site": event.site,
        "time": datetime.now(UTC).isoformat(timespec="seconds"),
        "text": f"{host}: {event.text}",
    }
    return {name: value for name, value in fields.items() if value}
