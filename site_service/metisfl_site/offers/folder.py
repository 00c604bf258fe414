"""A site's folder. It is the whole state: `serve` and the steward's commands share nothing else.

site.yaml, site.key, NAME.pub
offers/KEY.json         a study's newest offer
offers/KEY@TIME.json    the same, if a withdrawal could not be written; TIME is in microseconds
withdrawals/ID.json     the withdrawal of an offer that the site has not seen
decisions/KEY.json      the steward's last command
progress/KEY.json       what `serve` has done about it
progress/KEY.data       identifies the data that its learner has last read
progress/KEY.content    a digest of the content of that data
exceptions/DIGEST.json  the exception to rowSets that the steward has granted to an offer
records.json            where the records of the data sets are
gaps                    the gaps of confinement that `serve` has found
problems.json           the lasting problems of `serve`
journal.jsonl           all offers, decisions and ends
notified                the keys of those that spec.notify has had
served.json             the settings that `serve` has last used
approved/DIGEST.json    each offer that was approved
studies/KEY/            the only folder that a study's learner needs
"""

from collections.abc import Iterable, Iterator, MutableSet
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from pydantic import ValidationError

from metisfl.host import locks
from metisfl.host.files import write_private, write_text
from metisfl.sites import SITE_KEY
from metisfl.sites.ledger import LedgerError, LedgerFile, read_ledger
from metisfl.spec.fields import SpecModel
from metisfl.spec.reading.documents import yaml_text
from metisfl_site.offers import OfferError, journal, settings
from metisfl_site.offers.daemon import service_lock
from metisfl_site.offers.format import keys
from metisfl_site.offers.format.inbox import Inbox, InboxError, checksum
from metisfl_site.offers.format.offer import Offer, Wait, Withdrawal, unseal, unseal_waits
from metisfl_site.offers.settings import Dataset, Site
from metisfl_site.offers.studies import (
    COMMANDS,
    Decider,
    Decision,
    Progress,
    Received,
    State,
    Study,
    check_follows,
    meant,
)

_STOPPING = [name for name, command in COMMANDS.items() if command.decides is not State.APPROVED]
_EPOCH = datetime.fromtimestamp(0, UTC)
_MICROSECOND = timedelta(microseconds=1)


class DamageError(OfferError):
    """One of the site's own files cannot be used. This is no reason to reject an offer that has just arrived."""


class _Exceptions(SpecModel):
    row_sets: list[str] = []


@dataclass(frozen=True)
class SiteFolder:
    """Reads and writes a site's folder, whose absolute path is `root`. Methods raise OfferError and OSError."""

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

    def workplace(self, key: str) -> Path:
        return self.root / "studies" / key

    def parameters(self, dataset: Dataset) -> dict[str, str]:
        """Return a data set's parameters. A relative `data` becomes absolute, as a learner runs in another folder."""
        data = dataset.parameters.get("data")
        absolute_data = {"data": str(self.root / data)} if data and (self.root / data).exists() else {}
        return {**dataset.parameters, **absolute_data}

    # ---- offers

    def _inbox(self, site: Site) -> Inbox:
        location = site.spec.inbox if "://" in site.spec.inbox else str(self.root / site.spec.inbox)
        return Inbox(location, site.metadata.name, keys.coordinator_key(site.spec.coordinator))

    def waits(self, site: Site) -> dict[str, Wait]:
        """Return the studies that wait for other sites, by their ids. Only a coordinator's service publishes them."""
        with suppress(OfferError, OSError):
            if sealed := self._inbox(site).waits():
                coordinator = keys.coordinator_key(site.spec.coordinator)
                return unseal_waits(sealed, coordinator, keys.site_key(self.root / SITE_KEY)).studies
        return {}

    def fetch(self, site: Site, refused: MutableSet[tuple[str, str]]) -> Iterator[str]:
        """Store the new offers of the inbox, and yield a line for each problem.

        `refused` holds the entries of the index, as pairs of study and checksum, that need not be read again. This
        method adds newly refused entries to it, and removes those that are no longer listed.
        """
        inbox = self._inbox(site)
        try:
            index = inbox.index(expected=bool(self.names()))
        except OfferError as error:
            yield f"the inbox cannot be used: {error}"
            return

        refused &= set(index.items())
        for study, listed_checksum in index.items():
            if (study, listed_checksum) in refused:
                continue
            sealed = None
            try:
                if not self._has_read(study, listed_checksum):
                    sealed = inbox.get(study)
                    self.receive(site, study, sealed, datetime.now(UTC))
            except InboxError as error:
                yield f"the inbox cannot be used: {error}"
            except (DamageError, OSError) as error:
                why = getattr(error, "strerror", None) or error
                yield f"the offer of {study}, or its withdrawal, cannot be stored: {why}"
            except OfferError as error:
                # With another checksum, the file may still be on its way into the inbox.
                if sealed is None or checksum(sealed) == listed_checksum:
                    refused.add((study, listed_checksum))
                yield f"the offer of {study} is refused: {error}"

    def _has_read(self, study: str, listed: str) -> bool:
        """Return whether a study with this name has already received the file with the checksum `listed`."""
        name = study.partition(".")[0]
        same_name = (self._received(key) for key in self.names() if key.partition(".")[0] == name)
        return any(received and received.knows(listed) for received in same_name)

    def receive(self, site: Site, study: str, sealed: bytes, now: datetime) -> None:
        """Store an offer or a withdrawal, which the inbox lists under the name or id `study`.

        An offer that is refused changes nothing. A withdrawal also stops its study on a full disk.
        """
        message = unseal(sealed, keys.coordinator_key(site.spec.coordinator), keys.site_key(self.root / SITE_KEY))
        message.check(site.metadata.name, study, now)
        with self._locked():
            key = self.key_for(message.study_id)
            if key in self.names():
                known_study = self.study(key)
                if known_study.received.knows(checksum(sealed)):
                    return
                received = known_study.after(message, checksum(sealed))
                self._record_before(key, stops=not isinstance(message, Offer))
            else:
                earlier_withdrawal = self._read("withdrawals", message.study_id, Withdrawal)
                if earlier_withdrawal == message:
                    return
                if earlier_withdrawal is not None:
                    check_follows(message, earlier_withdrawal.issued)
                if isinstance(message, Withdrawal):
                    self._write("withdrawals", message.study_id, message)
                    return
                received = Received(offer=message, checksum=checksum(sealed), digests=[message.digest])

            try:
                self._write_received(key, received)
            except OSError:
                if isinstance(message, Offer):
                    raise
                # Record the withdrawal's time in the name of the offer's file, because renaming needs no disk space.
                file = self._offer_files(key)[0]
                microseconds = (message.issued - _EPOCH) // _MICROSECOND
                file.replace(file.with_name(f"{key}@{microseconds}.json"))
            with suppress(OfferError, OSError):  # The service tries again.
                self._record(key)

    def key_for(self, study_id: str) -> str:
        """Return the key under which a study's files are stored.

        This is the study's name, unless another study already has that key or the files are already stored under the
        study's ID. In those cases, it is the ID.
        """
        name = study_id.partition(".")[0]
        keys_in_use = self.names()
        if study_id in keys_in_use:
            return study_id
        is_name_taken = name in keys_in_use and self.study(name).id != study_id
        return study_id if is_name_taken else name

    def _offer_files(self, key: str) -> list[Path]:
        """Return the files with a study's offer, the newest first. There are several only after a crash."""
        file = self.root / "offers" / f"{key}.json"
        return [file] if file.exists() else sorted(file.parent.glob(f"{key}@*.json"), reverse=True)

    def _received(self, key: str) -> Received | None:
        """Read a study's newest offer, or return None. A time in the file's name is that of a withdrawal."""
        for file in self._offer_files(key):
            received = self._read("offers", file.stem, Received)
            if received is None:
                continue
            microseconds = file.stem.partition("@")[2]
            if not microseconds.isdecimal():
                return received
            return received.model_copy(update={"withdrawn": _EPOCH + int(microseconds) * _MICROSECOND})
        return None

    def _write_received(self, key: str, received: Received) -> None:
        self._write("offers", key, received)
        for file in self.root.glob(f"offers/{key}@*.json"):
            file.unlink()

    def names(self) -> list[str]:
        """Return the keys of all studies. A key is the name under which a study's files are stored."""
        return sorted({file.stem.partition("@")[0] for file in self.root.glob("offers/*.json")})

    def study(self, key: str) -> Study:
        if key not in self.names() or (received := self._received(key)) is None:
            raise OfferError(f"this site has no offer of a study {key!r}; it has: {', '.join(self.names()) or 'none'}")
        return Study(key, received, self._decision(key, received), self._read("progress", key, Progress))

    def studies(self) -> tuple[list[Study], list[str]]:
        """Return all studies that can be read, and a line for each that cannot."""
        readable_studies = []
        problems = []
        for key in self.names():
            try:
                readable_studies.append(self.study(key))
            except OfferError as error:
                problems.append(str(error))
        return readable_studies, problems

    def find(self, text: str, digest: str = "") -> Study:
        """Return the study that a steward means by a name or an ID.

        `digest` chooses among studies with the same name.
        """
        named = [self.study(key) for key in self.names() if key.partition(".")[0] == text.partition(".")[0]]
        return meant(text, named or self.studies()[0], datetime.now(UTC), digest)

    def changed_at(self, key: str) -> tuple[object, ...]:
        """Return a value that differs whenever `study` would return something else."""
        files = [self.root / kind / f"{key}.json" for kind in ("decisions", "progress")]
        files += [*self._offer_files(key), *self._full_disk_files(key).values()]
        return tuple((file.name, file.stat().st_ino, file.stat().st_ctime_ns) for file in files if file.exists())

    def approved(self) -> list[Offer]:
        """All offers that were ever approved, oldest first."""
        offers = (self._read("approved", file.stem, Offer) for file in self.root.glob("approved/*.json"))
        return sorted(filter(None, offers), key=lambda offer: offer.issued)

    # ---- decisions

    def decided(self, study: Study) -> Offer | None:
        """Return the offer that the study's last decision is about, or None if there is no decision or the offer is
        gone.

        Of the offers that have been replaced, only the approved ones are kept.
        """
        decision = study.decision
        if decision is None:
            return None
        return study.offer if decision.digest == study.offer.digest else self._read("approved", decision.digest, Offer)

    def decide(self, key: str, command: str, digest: str = "", by: Decider | None = None) -> Study:
        """Carry out a steward's command; see `Study.decided`. One that stops a study also works on a full disk."""
        with self._locked():
            study = self.study(key)
            decision = study.decided(command, digest, by or Decider(), datetime.now(UTC))
            if decision is None:
                return study
            self._record_before(key, stops=command in _STOPPING)
            try:
                self._write_decision(key, decision)
            except OSError:
                if command not in _STOPPING:
                    raise
                # Record the command by renaming the last decision's file, which needs no disk space.
                files = (self.root / "decisions" / f"{key}.json", *self._full_disk_files(key).values())
                last_decision_file = next(filter(Path.exists, files), None)
                if last_decision_file is None:
                    raise
                last_decision_file.replace(self._full_disk_files(key)[command])
            with suppress(OfferError, OSError):  # The service tries again, and starts no learner before.
                self._record(key)
            return self.study(key)

    def _full_disk_files(self, key: str) -> dict[str, Path]:
        """Return, for each command that stops a study, the file name that records it when the disk is full.

        The last decision's file is then renamed to this name, because renaming needs no space.
        """
        return {command: self.root / "decisions" / f"{key}.{command}" for command in _STOPPING}

    def _decision(self, key: str, received: Received) -> Decision | None:
        """Read a study's last decision, or return None. After a full disk, it may only be in a file's name."""
        if (decision := self._read("decisions", key, Decision)) is not None:
            return decision
        for command, file in self._full_disk_files(key).items():
            with suppress(FileNotFoundError):
                at = datetime.fromtimestamp(file.stat().st_ctime, UTC)
                return Decision(digest=received.offer.digest, state=COMMANDS[command].decides, at=at, command=command)
        return None

    def _write_decision(self, key: str, decision: Decision) -> None:
        self._write("decisions", key, decision)
        for file in self._full_disk_files(key).values():
            file.unlink(missing_ok=True)

    def exceptions(self, offer: Offer) -> list[str]:
        """What the steward has added to the policy's `rowSetExceptions` for this offer."""
        return (self._read("exceptions", offer.digest, _Exceptions) or _Exceptions()).row_sets

    def grant_exception(self, offer: Offer, exception: str) -> None:
        self._write("exceptions", offer.digest, _Exceptions(row_sets=[exception]))

    def report(self, key: str, progress: Progress) -> None:
        self._write("progress", key, progress)

    def retire(self, study: Study) -> None:
        """Keep the study from ever running again, before its files are removed."""
        with self._locked():
            if self.study(study.key) != study:
                raise OfferError(f"{study.key} has just changed; try again")
            self._write_received(study.key, study.received.model_copy(update={"cleaned": datetime.now(UTC)}))
            self._record(study.key)

    # ---- the journal

    def entries(self) -> list[journal.Entry]:
        try:
            return [journal.Entry.model_validate(entry) for entry in read_ledger(self.root / journal.FILE)]
        except FileNotFoundError:
            return []
        except (LedgerError, ValidationError) as error:
            why = error if isinstance(error, LedgerError) else f"{self.root / journal.FILE} is from a later release"
            raise DamageError(
                f"{why}; restore the journal from a backup, or move it away to start a new one"
            ) from error

    def record(self, *keys: str, entries: Iterable[journal.Entry] = ()) -> None:
        """Append the entries that the journal lacks for the studies with these keys, and those of `entries` that are
        new.
        """
        with self._locked():
            self._record(*keys, entries=entries)

    def _record_before(self, key: str, *, stops: bool) -> None:
        """Update the journal before a file of the study is replaced. No error may keep a study from being stopped."""
        try:
            self._record(key)
        except OfferError, OSError:
            if not stops:
                raise

    def _record(self, *keys: str, entries: Iterable[journal.Entry] = ()) -> None:
        """Bring the journal up to date, like `record`. The caller must hold the folder's lock."""
        recorded = self.entries()
        now = datetime.now(UTC)
        unrecorded_digests = {file.stem for file in self.root.glob("approved/*.json")}
        unrecorded_digests -= {entry.offer for entry in recorded if entry.kind is journal.Event.APPROVED}

        # A folder of release 0.3.0 has approvals, and no journal.
        if unrecorded_digests:
            studies, _ = self.studies()
        else:
            studies = [self.study(key) for key in keys]
        due_entries = [entry for study in studies for entry in journal.entries_of(study, self.decided(study), now)]
        if unrecorded_digests:
            due_entries.sort(key=lambda entry: entry.at or now)

        # Approved offers that no study accounts for any more get entries of their own.
        unrecorded_digests -= {
            entry.offer for entry in due_entries if entry.kind is journal.Event.APPROVED and entry.code
        }
        earlier_approvals = []
        if unrecorded_digests:
            earlier_approvals = [
                journal.earlier_approval(offer) for offer in self.approved() if offer.digest in unrecorded_digests
            ]

        # Append each entry only once.
        file = LedgerFile(self.root / journal.FILE)
        recorded_keys = {entry.key for entry in recorded}
        for entry in (*earlier_approvals, *due_entries, *entries):
            if entry.key not in recorded_keys:
                recorded_keys.add(entry.key)
                file.append(entry.kind, entry.model_dump(mode="json", exclude_defaults=True, exclude={"kind"}))
        for study in studies:
            self._keep_decision(study)

    def _keep_decision(self, study: Study) -> None:
        """Store a copy of the study's offer if it is approved, and write its decision's file if that is missing.

        The file is missing if the disk was full, and the decision was recorded only by renaming.
        """
        decision = study.in_force
        if decision is None:
            return
        if decision.state is State.APPROVED and not (self.root / "approved" / f"{decision.digest}.json").exists():
            self._write("approved", decision.digest, study.offer)
        if not (self.root / "decisions" / f"{study.key}.json").exists():
            self._write_decision(study.key, decision)

    # ---- locks and files

    def is_served(self) -> bool:
        """Return whether a service is running for this folder."""
        return service_lock.is_held(self.root)

    @contextmanager
    def _locked(self) -> Iterator[None]:
        with (self.root / ".lock").open("a") as file:
            locks.lock(file.fileno())
            yield

    def _read[Stored: SpecModel](self, kind: str, name: str, model: type[Stored]) -> Stored | None:
        file = self.root / kind / f"{name}.json"
        try:
            return model.model_validate_json(file.read_bytes())
        except FileNotFoundError:
            return None
        except ValidationError as error:
            raise DamageError(f"{file} is damaged, or from a later release; restore or remove it") from error

    def _write(self, kind: str, name: str, content: SpecModel) -> None:
        (self.root / kind).mkdir(mode=0o700, exist_ok=True)
        text = content.model_dump_json(by_alias=True, exclude_none=True)
        write_private(self.root / kind / f"{name}.json", text.encode())
