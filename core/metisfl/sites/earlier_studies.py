"""The studies that a site has joined with an earlier release. It keeps taking part in them by that release's rules."""

from collections.abc import Container, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from metisfl.host.files import regular_file
from metisfl.sites.floors import named_data
from metisfl.sites.ledger import LedgerError, file_of, read_ledger

CONSENT_FIELD = "allowsPlainUpdates"
"""A field of each entry `terms` in a site's ledger. Releases without floors did not write it."""

RELEASE_FIELD = "siteRelease"
"""Another field of those entries. Releases up to 0.11.0 did not write it."""


@dataclass(frozen=True)
class EarlierStudies:
    data_by_uid: Mapping[str, str | None] = field(default_factory=dict)
    """For the UID of each study that began without floors, the parameter `data` that it had set."""

    until_0_11: frozenset[str] = frozenset()
    """The UIDs of the studies that the site has joined with release 0.11.0 or an earlier one."""

    @classmethod
    def read(cls, state_dir: Path) -> EarlierStudies:
        """Find the studies in the ledger of a state directory, as far as that can be read."""
        data_by_uid: dict[str, str | None] = {}
        until_0_11 = set()
        has_floors = False
        with suppress(OSError, LedgerError):
            file = file_of(state_dir)
            regular_file(file).close()
            for entry in read_ledger(file):
                if RELEASE_FIELD in entry:
                    break
                has_floors |= CONSENT_FIELD in entry
                if entry["kind"] != "terms" or "federationUid" not in entry:
                    continue
                until_0_11.add(entry["federationUid"])
                if not has_floors:
                    parameters = entry.get("parameters")  # The ledger has only a digest of a long field.
                    data_by_uid[entry["federationUid"]] = (
                        parameters.get("data") if isinstance(parameters, dict) else None
                    )
        return cls(data_by_uid, frozenset(until_0_11))

    def include(self, uids: Iterable[str], parameters: Mapping[str, str], own_parameters: Container[str]) -> bool:
        """Return whether a federation with one of these UIDs began without floors, and names no other data."""
        data = named_data(parameters, own_parameters)
        return any(uid in self.data_by_uid and data in (None, self.data_by_uid[uid]) for uid in uids)
