"""Downloads the final model after STOP, checks and decrypts it, and stores it at the site."""

import asyncio
import hashlib
import tempfile
from pathlib import Path
from typing import BinaryIO, NamedTuple

import grpc
import grpc.aio

from metisfl.encryption.errors import EncryptionError
from metisfl.encryption.keys import ModelKey
from metisfl.host.files import remove_left_overs, replacing
from metisfl.host.links import duplicate
from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.outcome import BEST_FILE, COMPARISON_FILE, FINAL_FILE, MODEL_FILE
from metisfl.sites.output_folder import make_room
from metisfl.wire.model_files import PERSONAL_FILE
from metisfl_learner.connection.client import GrpcClient, StreamClosedError
from metisfl_learner.connection.transfers import FrozenDownload, TransferError
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.privacy.ledger import Ledger

MAX_ATTEMPTS = 5
"""Number of consecutive attempts that may end without new data."""


class _Download(FrozenDownload):
    what = "the final model"

    def __init__(self, published: pb.PublishedModel, file: BinaryIO) -> None:
        super().__init__(published.sha256, published.size, file)
        self.published = published

    def request(self, lease_id: str) -> pb.DownloadRequest:
        return pb.DownloadRequest(
            lease_id=lease_id, published_sha256=self.published.sha256, offsets=self.arriving.offsets
        )


class _Fetched(NamedTuple):
    """A model that was stored, and the SHA-256 of its file, which differs from the announced one after decryption."""

    published: pb.PublishedModel
    sha256: str

    def describe(self, file: Path) -> str:
        name = f" (the named model {self.published.model!r})" if self.published.model else ""
        return f"version {self.published.version}{name} is stored in {file}, SHA-256 {self.sha256}"


class ModelOutput:
    """Downloads the run's result and its final version, and stores them in `folder`, that of `metisfl join --output`.

    `key` is the model key, if models are encrypted.

    `link` is a path that a site's aggregator shares with its learners, whose controller does not have the final model.
    The aggregator links its file there before it ends the group. The site removes the link when it starts.
    """

    def __init__(
        self,
        folder: Path,
        key: ModelKey | None,
        ledger: Ledger,
        log: ContextLogger,
        link: Path | None = None,
    ) -> None:
        """Create the folder and check that it can be written, so that FatalError is raised now and not when the
        federation ends.
        """
        self.folder = folder
        self._file = folder / MODEL_FILE
        self._best_file = folder / BEST_FILE
        self._final_file = folder / FINAL_FILE
        self.personal_file = folder / PERSONAL_FILE
        self._link = link
        self._key = key
        self._ledger = ledger
        self._log = log
        self._download: _Download | None = None
        self._fetched: dict[Path, _Fetched] = {}
        self._failed_attempts = 0
        self._why_no_model = ""
        self._federation_uid = ""
        self.stored: Path | None = None
        """The file, once it has the final model."""
        self.version: int | None = None
        """The version of that model; None if the site's aggregator has received it."""
        self.result = ""
        """A message that says what has become of the model, once the federation has ended."""
        try:
            folder.mkdir(parents=True, exist_ok=True)
            tempfile.TemporaryFile(dir=folder).close()
            for file in (self._file, self._best_file, self._final_file):
                remove_left_overs(file)
        except OSError as error:
            raise self._unwritable(error) from error

    def joined(self, response: pb.JoinResponse) -> None:
        """Note from the response to Join whether the controller will send the model, and warn if it will not."""
        self._federation_uid = response.federation_uid
        self._why_no_model = ""
        if not response.sends_model:
            self._why_no_model = "the federation withholds it (learner.withholdModel), or this is an aggregator's group"
        if self._why_no_model and self._link is None:
            self._log.warning("no model will be stored in %s: %s", self._file.parent, self._why_no_model)

    async def receive(self, client: GrpcClient, lease_id: str, stop: pb.Task) -> None:
        """Download and store the models that the STOP task announces. After AioRpcError and StreamClosedError, the next
        call continues the download. Also raises FatalError."""
        if not stop.HasField("published"):
            if self._link is not None and self._link.exists():
                self.stored = self._link
                return
            self.result = f"no model was stored: {self._why_no_model or 'the federation has sent none'}"
            self._log.warning("%s", self.result)
            return

        has_best = stop.HasField("best")
        final_file = self._final_file if has_best else self._file
        try:
            if moved := make_room(self.folder, self._federation_uid):
                self._log.info("%s", moved)
            await self._fetch(client, lease_id, stop.best if has_best else stop.published, self._file)
            (self.folder / COMPARISON_FILE).unlink(missing_ok=True)  # It is about the model that was replaced.
            if has_best:
                await asyncio.to_thread(duplicate, self._file, self._best_file)
                await self._fetch(client, lease_id, stop.published, final_file)
            else:
                # These files of an earlier end would be preferred to the model.
                self._best_file.unlink(missing_ok=True)
                self._final_file.unlink(missing_ok=True)
            if self._link is not None:
                self._link.unlink(missing_ok=True)
                self._link.symlink_to(final_file.absolute())
        except OSError as error:
            raise self._unwritable(error) from error

        self.stored = final_file
        self.version = stop.published.version
        self.result = "; ".join(fetched.describe(file) for file, fetched in self._fetched.items())
        if has_best and stop.best.version != self.version:
            self.result += f"; the run's result is version {stop.best.version}"

    async def _fetch(self, client: GrpcClient, lease_id: str, published: pb.PublishedModel, file: Path) -> None:
        """Store a version in a file, unless an earlier attempt has done so. Also raises OSError."""
        holders = [path for path, fetched in self._fetched.items() if fetched.published == published]
        if file in holders:
            return

        if holders:
            await asyncio.to_thread(duplicate, holders[0], file)
            sha256 = self._fetched[holders[0]].sha256
        else:
            sha256 = await self._download_into(client, lease_id, published, file)
        await self._ledger.record("published", version=published.version, file=str(file), sha256=sha256)
        self._fetched[file] = _Fetched(published, sha256)
        self._log.info("%s", self._fetched[file].describe(file))

    async def _download_into(self, client: GrpcClient, lease_id: str, published: pb.PublishedModel, file: Path) -> str:
        """Download a version, and return the SHA-256 of the stored file. Also raises OSError."""
        if self._download is None or self._download.published != published:
            self._download = _Download(published, tempfile.TemporaryFile(dir=file.parent))  # noqa: SIM115
        self._log.info("downloading %s: version %d, %d bytes", file.name, published.version, published.size)
        await self._continue_download(client, lease_id, self._download)

        with self._download.file as downloaded:
            self._download = None
            return await asyncio.to_thread(self._store, downloaded, published, file)

    def note_personal_model(self) -> None:
        """Record that the learner has written `personal_file`."""
        message = f"the complete model with this site's personal tensors is stored in {self.personal_file}"
        self.result = "; ".join(filter(None, [self.result, message]))
        self._log.info("%s", message)

    async def _continue_download(self, client: GrpcClient, lease_id: str, download: _Download) -> None:
        """Download the rest of a model.

        Raises AioRpcError or StreamClosedError if the download is interrupted, and FatalError after MAX_ATTEMPTS
        consecutive attempts without new data.
        """
        received_before = download.arriving.received
        try:
            await client.download(lease_id, download)
        except (grpc.aio.AioRpcError, TransferError) as error:
            problem = str(error) if isinstance(error, TransferError) else error.details()
            self._failed_attempts = 0 if download.arriving.received > received_before else self._failed_attempts + 1
            if self._failed_attempts >= MAX_ATTEMPTS:
                download.file.close()
                raise FatalError(ExitCode.UNREACHABLE, f"the final model cannot be downloaded: {problem}") from None
            if isinstance(error, TransferError):
                raise StreamClosedError(problem) from error
            raise

    def _store(self, arrived: BinaryIO, published: pb.PublishedModel, path: Path) -> str:
        """Check and decrypt the downloaded file, store it at `path`, and return the SHA-256 of the stored file."""
        # Imported only here, because learners start faster without the libraries for encryption.
        from metisfl.encryption.downloads import decrypting

        digest = hashlib.sha256()
        arrived.seek(0)
        try:
            with decrypting(path, self._key, published.version) as target, replacing(target) as file:
                while piece := arrived.read(1 << 20):
                    digest.update(piece)
                    file.write(piece)
                if digest.hexdigest() != published.sha256:
                    problem = f"its SHA-256 is {digest.hexdigest()}, and the controller has announced another"
                    raise FatalError(ExitCode.UNEXPECTED, f"the final model was not stored: {problem}")
        except EncryptionError as error:
            raise FatalError(ExitCode.UNEXPECTED, f"the final model was not stored: {error}") from None

        if self._key is None:
            return digest.hexdigest()
        with path.open("rb") as stored:
            return hashlib.file_digest(stored, "sha256").hexdigest()

    def _unwritable(self, error: OSError) -> FatalError:
        problem = f"the model cannot be stored in {self._file.parent}: {error.strerror or error}; see --output"
        return FatalError(ExitCode.SETTINGS, problem)
