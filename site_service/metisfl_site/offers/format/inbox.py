"""The inbox: static files through which offers reach sites. Nothing in it is trusted.

SITE/studies        one line for each study: its id, and the SHA-256 of its file
SITE/ID.offer       its offer, or the withdrawal of it
SITE/index          marks the inbox, and must exist even if it is empty; release 0.3.0 has listed its offers here
SITE/NAME.offer     such an offer, by the study's name
SITE/waits          the site's studies that wait for other sites
"""

import hashlib
import os
import re
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import httpx
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from metisfl.host import locks
from metisfl.host.extras import lacking
from metisfl.host.files import replacing
from metisfl.host.urls import redacted
from metisfl_site.offers import OfferError
from metisfl_site.offers.format.inbox_tls import trust_anchor
from metisfl_site.offers.format.offer import MAX_BYTES, TOO_LARGE

MAX_STUDIES = 1000

_LINE = re.compile(r"([a-z0-9](?:[-a-z0-9]{0,61}[a-z0-9])?(?:\.[0-9a-f]{8})?) ([0-9a-f]{64})")
_BY_NAME = "index"
_BY_ID = "studies"
_WAITS = "waits"
_WEB = ("http://", "https://")
_SILENCE_SECONDS = 15
_DOWNLOAD_SECONDS = 120
_LOCK_SECONDS = 10


class InboxError(OfferError):
    """The inbox cannot be reached, which says nothing about the offers in it."""


class _ForbiddenError(OSError):
    """Access is denied. S3 also answers so for an object that does not exist, unless the key may list the bucket."""


def checksum(sealed: bytes) -> str:
    return hashlib.sha256(sealed).hexdigest()


@dataclass(frozen=True)
class Inbox:
    """The offers for one site. Methods raise OfferError.

    `location` is a folder. Sites can also use an HTTP(S) address, and coordinators the URL of an object store.
    """

    location: str
    site: str
    coordinator: Ed25519PublicKey | None = None
    """A web server is also trusted if this key has signed its certificate."""

    def index(self, *, expected: bool = False) -> dict[str, str]:
        """Return the checksum of each file in the inbox, by the study's ID.

        A file that is listed without an ID, as release 0.3.0 did, is returned by the study's name. `expected` says
        that the site has had offers before. A missing index is then an error.
        """
        by_name = self._read_index(_BY_NAME)
        if by_name is None:
            if expected:
                raise InboxError(
                    f"{self._redacted_location}/{_BY_NAME} is not found; ask the coordinator whether it has moved"
                )
            return {}

        by_id = self._read_index(_BY_ID, optional=True) or {}
        return _only_by_name(by_name, by_id) | by_id

    def ids(self, name: str) -> list[str]:
        """Return the ids of the studies with this name or id."""
        by_id = self._read_index(_BY_ID, optional=True) or {}
        return [study_id for study_id in by_id if name in (study_id, study_id.partition(".")[0])]

    def get(self, study: str) -> bytes:
        if (sealed := self._read(f"{study}.offer")) is None:
            raise InboxError(f"{self._redacted_location}/{study}.offer is in the index, but does not exist")
        return sealed

    def put(self, study_id: str, sealed: bytes) -> None:
        """Store a study's file, and list it last. The index keeps the newest MAX_STUDIES entries."""
        if self.location.startswith(_WEB):
            raise OfferError("offers cannot be written to a web address; name the folder or bucket that it serves")
        with self._locked():
            # A file that stayed listed by its name would look like another offer, once its successor is listed by ID.
            by_name = _only_by_name(self._read_index_to_rewrite(_BY_NAME), self._read_index_to_rewrite(_BY_ID))
            by_name.pop(study_id.partition(".")[0], None)
            self._write_index(_BY_NAME, by_name)

            self._write(f"{study_id}.offer", sealed)
            # Read the index only after the upload, so that another command has little time to change it before it is
            # written.
            by_id = self._read_index(_BY_ID) or {}
            by_id.pop(study_id, None)
            self._write_index(_BY_ID, by_id | {study_id: checksum(sealed)})

    def waits(self) -> bytes | None:
        return self._read(_WAITS)

    def put_waits(self, sealed: bytes) -> None:
        self._write(_WAITS, sealed)

    def has(self, study_id: str, sealed: bytes) -> bool:
        """Return whether the inbox still has what `put` has written. Another command may have overwritten it."""
        by_id = self._read_index(_BY_ID) or {}
        return by_id.get(study_id) == checksum(sealed) and self._read(f"{study_id}.offer") == sealed

    @contextmanager
    def _locked(self) -> Iterator[None]:
        """Lock the inbox if it is a folder, so that commands write one after another.

        Where there are no locks, as in object stores and some network file systems, the block runs without one.
        """
        with ExitStack() as stack:
            with suppress(OSError):
                if "://" not in self.location:
                    folder = os.open(self.location, os.O_RDONLY)
                    stack.callback(os.close, folder)
                    locks.try_lock(folder, wait_seconds=_LOCK_SECONDS)
            yield

    def _write_index(self, index: str, checksums: dict[str, str]) -> None:
        lines = [f"{study} {sha256}\n" for study, sha256 in checksums.items()]
        self._write(index, "".join(lines[-MAX_STUDIES:]).encode())

    def _read_index_to_rewrite(self, index: str) -> dict[str, str]:
        """Read an index that will be rewritten, or return an empty one if it does not exist.

        S3 can deny access both to a missing index and to an existing one, which must not be replaced. So if access is
        denied, an empty index is created only if there is none, and is then read again.
        """
        try:
            return self._read_index(index) or {}
        except InboxError as error:
            if not isinstance(error.__cause__, _ForbiddenError):
                raise
        self._write(index, b"", only_new=True)
        return self._read_index(index) or {}

    def _read_index(self, index: str, *, optional: bool = False) -> dict[str, str] | None:
        """Return an index's checksums by study; None if it does not exist, or is `optional` and may not be read."""
        try:
            content = self._read(index)
        except InboxError as error:
            if optional and isinstance(error.__cause__, _ForbiddenError):
                return None
            raise
        if content is None:
            return None

        lines = content.decode(errors="replace").splitlines()
        matches = [_LINE.fullmatch(line.strip()) for line in lines if line.strip()]
        if not all(matches) or len(matches) > MAX_STUDIES:
            raise InboxError(f"{self._redacted_location}/{index} is not an index of at most {MAX_STUDIES} offers")
        # The groups of a match are the study and its checksum.
        return {entry[1]: entry[2] for entry in matches if entry}

    @property
    def _redacted_location(self) -> str:
        return f"{redacted(self.location).rstrip('/')}/{self.site}"

    def _read(self, name: str) -> bytes | None:
        """Return the content of one of the site's files in the inbox, or None if it does not exist."""
        try:
            if self.location.startswith(_WEB):
                content = self._download(name)
            elif "://" in self.location:
                content = _in_store(self.location, f"{self.site}/{name}")
            else:
                content = self._from_folder(name)
        except (OSError, httpx.HTTPError, httpx.InvalidURL) as error:
            why = getattr(error, "strerror", None) or redacted(str(error)) or type(error).__name__
            raise InboxError(f"{self._redacted_location}/{name} cannot be read: {why}") from error
        if content is not None and len(content) > MAX_BYTES:
            raise OfferError(TOO_LARGE)
        return content

    def _from_folder(self, name: str) -> bytes | None:
        if not Path(self.location).is_dir():
            raise InboxError(f"there is no folder {self.location}; mount it, or wait for the first offer")
        # Reading anything else, such as a pipe, could block.
        file = Path(self.location, self.site, name)
        if not file.is_file():
            return None
        with file.open("rb") as opened:
            return opened.read(MAX_BYTES + 1)

    def _download(self, name: str) -> bytes | None:
        """Download a file from an inbox on a web server, or return None if it does not exist.

        The download stops once it exceeds MAX_BYTES. Raises OSError and the errors of httpx.
        """
        base = httpx.URL(self.location)
        # The raw path, because %2F is not a slash.
        path, question_mark, query = base.raw_path.partition(b"?")
        url = base.copy_with(raw_path=path.rstrip(b"/") + f"/{self.site}/{name}".encode() + question_mark + query)
        content = bytearray()
        deadline = time.monotonic() + _DOWNLOAD_SECONDS
        headers = {"Accept-Encoding": "identity", "Cache-Control": "no-cache"}
        trust = httpx.create_ssl_context()
        if self.coordinator is not None:
            trust.load_verify_locations(cadata=trust_anchor(self.coordinator))
        # Redirects are not followed: the inbox must not choose what is requested from inside the site's network.
        with httpx.stream("GET", url, headers=headers, timeout=_SILENCE_SECONDS, verify=trust) as response:
            if response.status_code == httpx.codes.NOT_FOUND:
                return None
            if response.status_code == httpx.codes.FORBIDDEN:
                raise _ForbiddenError("the server answers with status 403, as S3 also does before the first offer")
            if response.status_code != httpx.codes.OK:
                raise OSError(f"the server answers with status {response.status_code}")
            for chunk in response.iter_raw():
                content += chunk
                if len(content) > MAX_BYTES:
                    break
                if time.monotonic() > deadline:
                    raise OSError(f"the download takes more than {_DOWNLOAD_SECONDS} s")
        return bytes(content)

    def _write(self, name: str, content: bytes, *, only_new: bool = False) -> None:
        try:
            if "://" in self.location:
                _in_store(self.location, f"{self.site}/{name}", content, only_new=only_new)
                return
            Path(self.location, self.site).mkdir(exist_ok=True)
            with replacing(Path(self.location, self.site, name)) as file:
                file.write(content)
        except OSError as error:
            raise InboxError(
                f"{self._redacted_location}/{name} cannot be written: {error.strerror or error}"
            ) from error


def _only_by_name(by_name: dict[str, str], by_id: dict[str, str]) -> dict[str, str]:
    """Return the entries by name whose files are not also listed by ID. Releases up to 0.10.0 have listed both."""
    return {name: sha256 for name, sha256 in by_name.items() if sha256 not in by_id.values()}


def _in_store(url: str, name: str, content: bytes | None = None, *, only_new: bool = False) -> bytes | None:
    """Write an object, or without `content` read it. Credentials come from the environment. Raises OSError."""
    if problem := lacking("output", "obstore"):
        raise OSError(f"an object store {problem}")
    from obstore.exceptions import AlreadyExistsError, BaseError, PermissionDeniedError
    from obstore.store import from_url

    try:
        store = from_url(url, client_options=None if url.startswith("file:") else {"allow_http": True})
        if content is None:
            return bytes(store.get(name).bytes())
        store.put(name, content, mode="create" if only_new else "overwrite")
    except AlreadyExistsError:
        return None
    except PermissionDeniedError as error:
        raise _ForbiddenError("access is denied; on S3, the key needs s3:GetObject and s3:PutObject") from error
    except FileNotFoundError:
        if content is not None:
            raise
    except (BaseError, ValueError) as error:
        raise OSError(redacted(str(error).partition("\n")[0])) from error
    return None
