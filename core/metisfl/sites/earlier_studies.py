"""The studies that a site has joined with a release that had no floors. It keeps taking part in them without floors."""

from collections.abc import Container, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from metisfl.host.files import regular_file
from metisfl.sites.floors import named_data
from metisfl.sites.ledger import LedgerError, file_of, read_ledger

CONSENT_FIELD = "allowsPlainUpdates"
"""A field of each entry `terms` in a site's ledger. Releases without floors did not write it."""


@dataclass(frozen=True)
class EarlierStudies:
    data_by_uid: Mapping[str, str | None] = field(default_factory=dict)
    """For the UID of each study, the parameter `data` that it had set."""

    @classmethod
    def read(cls, state_dir: Path) -> EarlierStudies:
        """Find the studies in the ledger of a state directory, as far as that can be read."""
        data_by_uid: dict[str, str | None] = {}
        with suppress(OSError, LedgerError):
            file = file_of(state_dir)
            regular_file(file).close()
            for entry in read_ledger(file):
                if CONSENT_FIELD in entry:
                    break
                if entry["kind"] == "terms" and "federationUid" in entry:
                    parameters = entry.get("parameters")  # The ledger has only a digest of a long field.
                    data_by_uid[entry["federationUid"]] = (
                        parameters.get("data") if isinstance(parameters, dict) else None
                    )
        return cls(data_by_uid)

    def include(self, uids: Iterable[str], parameters: Mapping[str, str], own_parameters: Container[str]) -> bool:
        """Return whether a federation with one of these UIDs is among them, and has not named other data since."""
        data = named_data(parameters, own_parameters)
        return any(uid in self.data_by_uid and data in (None, self.data_by_uid[uid]) for uid in uids)
