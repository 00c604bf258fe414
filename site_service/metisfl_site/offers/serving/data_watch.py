"""Notices when the data of a study changes, because a learner reads it only when it starts.

A change is found by size, modification time and inode. A new export with the same content causes no `dataChanged`, for
data of up to 1 GiB and 10,000 files.
"""

import hashlib
import math
import os
import stat
import time
from contextlib import suppress
from datetime import UTC, datetime
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from metisfl.host.files import write_private
from metisfl.sites.ledger import has_answered
from metisfl_site.offers import journal
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.settings import Site
from metisfl_site.offers.studies import Study

_QUIET_SECONDS = 5.0
"""How long changed data must stay the same before a learner reads it, so that an export is complete."""

_MAX_ENTRIES = 10_000
_MAX_COMPARED_BYTES = 1 << 30
"""The largest data whose content is compared. The service does nothing else while it reads the data."""

_PAUSE_FACTOR = 50
"""After a folder was listed, the next listing waits this many times as long as that took."""


class _Seen(NamedTuple):
    identity: str
    changed_at: float
    valid_until: float


class DataWatch:
    """Watches the path in the parameter `data` of each data set."""

    def __init__(self, folder: SiteFolder) -> None:
        self._folder = folder
        self._seen: dict[Path, _Seen] = {}

    def identity(self, site: Site, study: Study) -> str:
        """A text that changes when the study's data does. It is empty if there is no such file or folder."""
        return self._look(site, study).identity

    def is_changing(self, site: Site, study: Study) -> bool:
        """Whether the data has just changed, or has disappeared, as it does while an export is written."""
        seen = self._look(site, study)
        has_disappeared = not seen.identity and math.isfinite(seen.changed_at)
        return has_disappeared or time.monotonic() - seen.changed_at < _QUIET_SECONDS

    def can_be_written(self, site: Site, study: Study) -> bool:
        """Return whether the study can write to its own data folder, for example to keep a cache there.

        Such a study is not restarted when its data changes, because each restart could cause the next change.
        """
        path = self._path(site, study)
        return not site.spec.confines and path is not None and path.is_dir() and os.access(path, os.W_OK)

    def compare(self, site: Site, study: Study) -> None:
        """Tell the steward if the study has answered from other data than it gets now.

        The present data is remembered for the next call. An export with the same content is not a change. Raises
        OfferError and OSError.
        """
        identity_file = self._folder.root / "progress" / f"{study.key}.data"
        content_file = self._folder.root / "progress" / f"{study.key}.content"
        identity = self.identity(site, study).encode()
        earlier_identity = identity_file.read_bytes() if identity_file.exists() else identity
        if (identity == earlier_identity and content_file.exists()) or self.is_changing(site, study):
            return

        path = self._path(site, study)
        content_digest = b"" if path is None else _content_digest(path).encode()
        is_identical = bool(content_digest) and content_file.exists() and content_file.read_bytes() == content_digest
        has_changed = identity != earlier_identity and not is_identical
        if has_changed and has_answered(self._folder.workplace(study.key) / "state"):
            self.tell(study)

        write_private(content_file, content_digest)
        write_private(identity_file, identity)

    def tell(self, study: Study) -> None:
        """Record in the journal that the study's data has changed. Raises OfferError and OSError."""
        self._folder.record(entries=[journal.data_change(study.offer, datetime.now(UTC))])

    def _path(self, site: Site, study: Study) -> Path | None:
        dataset = site.spec.datasets.get(study.offer.terms.dataset)
        if dataset is None or not dataset.parameters.get("data"):
            return None
        return self._folder.root / dataset.parameters["data"]

    def _look(self, site: Site, study: Study) -> _Seen:
        """Return the identity of the study's data, and when it was last seen to change.

        The answer for a folder is cached, for a multiple of the time that it took to examine the folder.
        """
        path = self._path(site, study)
        began = time.monotonic()
        if path is None:
            return _Seen("", -math.inf, math.inf)

        seen = self._seen.get(path)
        if seen is None or began >= seen.valid_until:
            identity = _identity(path)
            changed_at = -math.inf
            if seen is not None:
                changed_at = seen.changed_at if identity == seen.identity else began
            cache_seconds = _PAUSE_FACTOR * (time.monotonic() - began) if identity and path.is_dir() else 0
            seen = self._seen[path] = _Seen(identity, changed_at, began + cache_seconds)
        return seen


def _entries(data: Path) -> dict[Path, os.stat_result]:
    """Return the status of `data` and, for a folder, of the paths below it, breadth first and up to _MAX_ENTRIES."""
    paths = [data]
    statuses = {}
    for path in paths:  # The list grows during the loop.
        with suppress(OSError):
            statuses[path] = path.stat()
            if path.is_dir():
                with os.scandir(path) as entries:
                    paths.extend(map(Path, islice(entries, _MAX_ENTRIES - len(paths))))
    return statuses


def _identity(data: Path) -> str:
    """Return a digest of the inodes, sizes and times of the entries, or an empty text if there are none."""
    versions = sorted((status.st_ino, status.st_size, status.st_mtime_ns) for status in _entries(data).values())
    return hashlib.sha256(repr(versions).encode()).hexdigest() if versions else ""


def _content_digest(data: Path) -> str:
    """Return a digest of the names and the content of all files, or an empty text if they cannot all be read."""
    entries = _entries(data)
    files = sorted(path for path, status in entries.items() if stat.S_ISREG(status.st_mode))
    total_bytes = sum(entries[path].st_size for path in files)
    is_too_large = len(entries) >= _MAX_ENTRIES or total_bytes > _MAX_COMPARED_BYTES
    if not files or is_too_large:
        return ""

    digest = hashlib.sha256()
    try:
        for path in files:
            with path.open("rb") as file:
                digest.update(os.fsencode(path.relative_to(data)) + hashlib.file_digest(file, "sha256").digest())
    except OSError:
        return ""
    return digest.hexdigest()
