"""A site's folder. It is the whole state: `serve` and the steward's commands share nothing else.

site.yaml, site.key, NAME.pub
offers/STUDY.json       the newest offer
decisions/STUDY.json    the steward's last command
progress/STUDY.json     what `serve` has done about it
approved/DIGEST.json    each offer that was approved
studies/STUDY/          the only folder that a study's learner needs
"""

from __future__ import annotations

import fcntl
import time
from collections.abc import Iterator, MutableSet
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import TypeVar

from pydantic import ValidationError

from metisfl.host.files import write_private, write_text
from metisfl.offers import OfferError, keys, settings
from metisfl.offers.inbox import Inbox, InboxError, checksum
from metisfl.offers.offer import SHORT_DIGEST, Offer, unseal
from metisfl.offers.settings import Dataset, Site
from metisfl.offers.studies import Decision, Progress, Received, State, Study
from metisfl.sites import SITE_KEY
from metisfl.spec.fields import SpecModel
from metisfl.spec.reading.documents import yaml_text

_Stored = TypeVar("_Stored", bound=SpecModel)

_UNDER_WAY = (State.APPROVED, State.RUNNING)
_STOPPED = (State.PAUSED, State.FAILED, State.REFUSED)
_COMMANDS = {
    # The state that a command asks for, and those in which it can be used.
    "approve": (State.APPROVED, (State.WAITING, State.DECLINED, State.LEFT, *_UNDER_WAY)),
    "decline": (State.DECLINED, (State.WAITING, State.EXPIRED, State.DECLINED)),
    "pause": (State.PAUSED, (*_UNDER_WAY, State.PAUSED)),
    "resume": (State.APPROVED, (*_STOPPED, *_UNDER_WAY)),
    "leave": (State.LEFT, (*_UNDER_WAY, *_STOPPED, State.LEFT)),
}


@dataclass(frozen=True)
class SiteFolder:
    """`root` is absolute. Methods raise OfferError and OSError."""

    root: Path

    @property
    def settings_file(self) -> Path:
        return self.root / "site.yaml"

    def settings(self) -> Site:
        if not self.settings_file.exists():
            raise OfferError(f"{self.root} has no site.yaml; name the site's folder with --dir, or run `site init`")
        return settings.read(self.settings_file, Site, "Site")

    def publish(self, site: Site) -> tuple[Path, str]:
        """Create the key if there is none, and write the public file. Returns it, and the key's fingerprint."""
        key = keys.site_key(self.root / SITE_KEY, create=True).public_key()
        spec = keys.CardSpec(key=key.public_bytes_raw().hex(), datasets=sorted(site.spec.datasets))
        card = keys.SiteCard(api_version=site.api_version, kind="SiteCard", metadata=site.metadata, spec=spec)
        file = self.root / f"{site.metadata.name}.pub"
        write_text(file, yaml_text(card.model_dump(by_alias=True)))
        return file, keys.fingerprint(key)

    def workplace(self, study: str) -> Path:
        return self.root / "studies" / study

    def parameters(self, dataset: Dataset) -> dict[str, str]:
        """A learner runs in the folder of its code, so a relative `data` becomes absolute."""
        data = dataset.parameters.get("data")
        found = {"data": str(self.root / data)} if data and (self.root / data).exists() else {}
        return {**dataset.parameters, **found}

    # ---- offers

    def fetch(self, site: Site, refused: MutableSet[tuple[str, str]]) -> Iterator[str]:
        """Store the new offers of the inbox. Yields a line for each problem. `refused`: the entries of the index that
        need not be read again; it is extended."""
        location = site.spec.inbox if "://" in site.spec.inbox else str(self.root / site.spec.inbox)
        inbox = Inbox(location, site.metadata.name)
        try:
            index = inbox.index()
        except OfferError as error:
            yield f"the inbox cannot be used: {error}"
            return
        for study, listed in index.items():
            if (study, listed) in refused:
                continue
            sealed = None
            try:
                if (known := self._read("offers", study, Received)) is None or known.checksum != listed:
                    sealed = inbox.get(study)
                    self.receive(site, study, sealed, datetime.now(UTC))
            except InboxError as error:
                yield f"the inbox cannot be used: {error}"
            except OfferError as error:
                # With another checksum, the file may still be on its way into the inbox.
                if sealed is None or checksum(sealed) == listed:
                    refused.add((study, listed))
                yield f"the offer of {study} is refused: {error}"

    def receive(self, site: Site, study: str, sealed: bytes, now: datetime) -> None:
        """An offer that is refused changes nothing."""
        offer = unseal(sealed, keys.coordinator_key(site.spec.coordinator), keys.site_key(self.root / SITE_KEY))
        offer.check(site.metadata.name, study, now)
        with self._locked():
            if (known := self._read("offers", study, Received)) is None:
                self._write("offers", study, Received(offer=offer, checksum=checksum(sealed), digests=[offer.digest]))
            elif known.checksum != checksum(sealed):
                self._write("offers", study, known.followed_by(offer, checksum(sealed)))

    def names(self) -> list[str]:
        return sorted(file.stem for file in self.root.glob("offers/*.json"))

    def study(self, name: str) -> Study:
        if name not in self.names() or (received := self._read("offers", name, Received)) is None:
            raise OfferError(f"this site has no offer of a study {name!r}; it has: {', '.join(self.names()) or 'none'}")
        return Study(received.offer, self._read("decisions", name, Decision), self._read("progress", name, Progress))

    def changed_at(self, name: str) -> tuple[int, ...]:
        """Differs whenever `study` would return something else."""
        files = (self.root / kind / f"{name}.json" for kind in ("offers", "decisions", "progress"))
        return tuple(part for file in files if file.exists() for part in (file.stat().st_ino, file.stat().st_mtime_ns))

    def approved(self) -> list[Offer]:
        """All offers that were ever approved, oldest first."""
        found = (self._read("approved", file.stem, Offer) for file in self.root.glob("approved/*.json"))
        return sorted(filter(None, found), key=lambda offer: offer.issued)

    # ---- decisions

    def decide(self, name: str, command: str, digest: str = "", *, unasked: bool = False) -> Study:
        """Record a steward's command. `digest`: for approve, at least the beginning of the offer's. `unasked`: nobody
        has typed the command, so it must not replace a decision about the same offer."""
        wanted, allowed = _COMMANDS[command]
        with self._locked():
            study, now = self.study(name), datetime.now(UTC)
            state, offer = study.state(now), study.offer
            if state not in ((State.WAITING,) if unasked else allowed):
                possible = ", ".join(each for each, (_, states) in _COMMANDS.items() if state in states) or "none"
                raise OfferError(f"cannot {command} {name}, whose state is {state}; possible commands: {possible}")
            if command == "approve":
                if len(digest) < SHORT_DIGEST or not offer.digest.startswith(digest.lower()):
                    raise OfferError(f"the offer of {name} has another digest; read it with `metisfl site show {name}`")
                self._write("approved", offer.digest, offer)
            if state is not wanted and (state, wanted) != (State.RUNNING, State.APPROVED):
                self._write("decisions", name, Decision(digest=offer.digest, state=wanted, at=now))
            return self.study(name)

    def report(self, name: str, progress: Progress) -> None:
        self._write("progress", name, progress)

    @contextmanager
    def serving(self, patience: float = 0) -> Iterator[bool]:
        """Whether no other process serves the folder. `patience`: seconds to wait for one that only asks, too."""
        deadline = time.monotonic() + patience
        with (self.root / ".serve.lock").open("a") as file:
            while not (alone := _try_to_lock(file.fileno())) and time.monotonic() < deadline:
                time.sleep(0.05)
            yield alone

    @contextmanager
    def _locked(self) -> Iterator[None]:
        with (self.root / ".lock").open("a") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            yield

    def _read(self, kind: str, name: str, model: type[_Stored]) -> _Stored | None:
        file = self.root / kind / f"{name}.json"
        try:
            return model.model_validate_json(file.read_bytes())
        except FileNotFoundError:
            return None
        except ValidationError as error:
            raise OfferError(f"{file} is damaged, or from a later release; restore or remove it") from error

    def _write(self, kind: str, name: str, content: SpecModel) -> None:
        (self.root / kind).mkdir(mode=0o700, exist_ok=True)
        text = content.model_dump_json(by_alias=True, exclude_none=True)
        write_private(self.root / kind / f"{name}.json", text.encode())


def _try_to_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
