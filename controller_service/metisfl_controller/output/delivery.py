"""Copies committed versions to the destination in the background. Rounds do not wait for this, and failures are
retried.

The lineage file at the destination, which is written after each copy, shows which versions have been copied. The
controller stores nothing about it, so a restarted controller can continue. The file describes the whole run. Writing it
for every version would cost more and more, so versions in quick succession share one update.

If the credentials do not allow listing objects, a store answers 403 for a missing lineage file as well as for one that
may not be read. The first lineage file is then created only if none exists, and never replaced.
"""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from metisfl.api import BestVersion, OutputDocument
from metisfl.backoff import Backoff
from metisfl.logs import ContextLogger
from metisfl.spec import Federation
from metisfl.spec.output import OutputSpec, OutputVersions
from metisfl_controller.metrics import ControllerMetrics
from metisfl_controller.output.destination import Destination, DestinationError, ExistsError, ForbiddenError
from metisfl_controller.output.folder import Folder
from metisfl_controller.output.lineage import LINEAGE_FILE, delivered_by, lineage
from metisfl_controller.output.object_store import ObjectStore
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.records import Outcome, StoredVersion
from metisfl_controller.state.store import Store
from metisfl_reports.publication import publication_of
from metisfl_reports.result_files.publication import publication_files

FINAL_SECONDS = 600.0
"""How long the end of a run waits until its model has been copied. After that, it is retried as long as the controller
runs."""

LINEAGE_SECONDS = 60.0
"""Maximum delay of the lineage file."""

_LEAVE_SECONDS = 30.0
"""The time limit for the last lineage file at a destination that the spec no longer names."""

_CLOSE_SECONDS = 5.0
"""The time limit for the last lineage file when the controller closes."""

BACKOFF = Backoff(first=1.0, longest=60.0)
_READ_SECONDS = 300.0
_WRITE_SECONDS = 1800.0
"""The time limit for writing one object, in addition to the time for its bytes at the slowest permitted speed."""

_SLOWEST_BYTES_PER_SECOND = 32 << 10

Open = Callable[[str, str], Destination]
"""Creates the destination for spec.output.url and a folder below it. Raises DestinationError."""


@dataclass
class _Target:
    """A destination, and the versions that have been copied to it."""

    output: OutputSpec
    destination: Destination
    delivered: set[int]
    readable: bool = True
    """Whether the lineage file could be read, or is known not to exist."""
    lineage_written_at: float | None = None
    """When this process last wrote the lineage file, in the event loop's time. The first write shows that the
    destination is writable."""
    outcome_written: bool = False
    lineage_outdated: bool = False
    """Whether versions have been copied that the lineage file does not contain."""

    def seconds_to_lineage(self, now: float) -> float | None:
        """Return the seconds until the lineage file has to be written, or None if it is up to date."""
        if self.lineage_written_at is None:
            return 0.0
        if not self.lineage_outdated:
            return None
        return max(0.0, self.lineage_written_at + LINEAGE_SECONDS - now)


class Delivery:
    """Copies one federation's models to spec.output, from `start` until `close`.

    Call `notify` whenever there may be more to copy.
    """

    def __init__(
        self,
        federation: Callable[[], Federation],
        uid: str,
        committed: CommittedState,
        open_: Open,
        metrics: ControllerMetrics,
        log: ContextLogger,
    ) -> None:
        self._federation = federation
        self._uid = uid
        self._committed = committed
        """All parts of the state, because the lineage file describes the whole run."""
        self._store_thread = committed.store_thread
        self._checkpoints = committed.checkpoints
        self._results = committed.results
        self._open = open_
        self._metrics = metrics
        self._log = log
        self._notified = asyncio.Event()
        self._settled = asyncio.Event()
        self._target: _Target | None = None
        self._pending = 0
        self._problem = ""
        self._task: asyncio.Task[None] | None = None

    # ---- life

    def start(self) -> None:
        self._task = asyncio.create_task(self._run(), name="delivery")

    def notify(self) -> None:
        """Wake the delivery, because a version was committed, the run has ended, or the spec has changed."""
        self._settled.clear()
        self._notified.set()

    async def finish(self, seconds: float = FINAL_SECONDS) -> None:
        """Wait until the model of a run that has ended is copied, but not for longer than `seconds`."""
        self.notify()
        if self._output is None:
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._settled.wait()
            return
        self._log.error("the final model was not copied within %.0f s: %s", seconds, self._problem or "still going")

    async def close(self) -> None:
        """Stop copying, and try to update the lineage file once more. Partly written objects do not become visible."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        self._settled.set()
        if self._target is not None:
            await self._close_target(self._target, _CLOSE_SECONDS)

    @property
    def document(self) -> OutputDocument | None:
        """The state of deliveries; None if the spec has no output."""
        output = self._output
        if output is None:
            return None
        delivered = self._target.delivered if self._target else set()
        return OutputDocument(
            url=f"{output.url.rstrip('/')}/{self._folder}",
            delivered=max(delivered, default=None),
            pending=self._pending,
            message=self._problem,
        )

    # ---- work

    @property
    def _output(self) -> OutputSpec | None:
        return self._federation().spec.output

    @property
    def _folder(self) -> str:
        """The federation's folder at the destination. It is unique, because another federation with the same name has
        another UID."""
        return f"{self._federation().metadata.name}-{self._uid[:8]}"

    async def _run(self) -> None:
        """Copy what is missing after each notification, and retry with a growing delay after a failure."""
        retries = 0
        while True:
            self._notified.clear()
            output = self._output
            if self._target is not None and self._target.output != output:
                await self._close_target(self._target, _LEAVE_SECONDS)
                self._target = None

            if output is None:
                self._settled.set()
            elif await self._try_to_deliver(output):
                retries = 0
                if not self._notified.is_set():
                    self._settled.set()
            else:
                await asyncio.sleep(BACKOFF.delay(retries))
                retries += 1
                continue

            # Wait for a notification, or until the lineage file is due.
            with contextlib.suppress(TimeoutError):
                seconds = self._target.seconds_to_lineage(_now()) if self._target else None
                async with asyncio.timeout(seconds):
                    await self._notified.wait()

    async def _try_to_deliver(self, output: OutputSpec) -> bool:
        """Copy what is missing, and return whether that has succeeded. An error is recorded instead of raised."""
        try:
            await self._deliver(output)
        except (DestinationError, TimeoutError) as error:
            self._record_failure(str(error) or "timed out")
        except Exception as error:  # noqa: BLE001 - whatever it is, training goes on, and a condition says it
            self._log.exception("delivery failed")
            self._record_failure(f"{type(error).__name__}: {error}")
        else:
            self._problem = ""
            return True
        return False

    def _record_failure(self, message: str) -> None:
        if message != self._problem:
            self._log.warning("models cannot be delivered: %s", message)
        self._problem = message
        self._metrics.upload_to_output("failed")

    async def _deliver(self, output: OutputSpec) -> None:
        """Copy the versions that are missing at the destination, and add them to the lineage file."""
        if self._target is None:
            self._target = await self._open_target(output)
        target = self._target

        if self._results.outcome is not None and not target.outcome_written:
            await self._write_results(target)
            await self._write_lineage(target)
        await self._update_lineage(target)

        while version := await self._next_version(target):
            for model in self._checkpoints.models_of(version).values():
                content = await asyncio.to_thread(self._checkpoints.published, model)
                async with asyncio.timeout(_write_seconds(model.published.bytes)):
                    await target.destination.write(model.file, content)
            target.delivered.add(version.version)
            self._metrics.upload_to_output("delivered")
            target.lineage_outdated = True
            self._log.info("model delivered", extra={"version": version.version, "url": output.url})
            await self._update_lineage(target)

        # After the end of the run, the lineage file is written without delay.
        if self._results.outcome is not None and target.lineage_outdated:
            await self._write_lineage(target)

    async def _write_results(self, target: _Target) -> None:
        """Write the results of the analyses, if the spec has any. A complete study also gets its publication files."""
        analyses = self._federation().spec.analyses
        if analyses is None:
            return
        results = await self._store_thread.run(lambda store: store.analyses.results())
        await _write_text(target, "results.json", results.to_json(indent=2))
        # An unfinished study can continue with other analyses, and its earlier files could not be deleted.
        if all(entry.name in results.root for entry in analyses):
            faults = await self._store_thread.run(lambda store: store.faults.read())
            files = await asyncio.to_thread(lambda: publication_files(publication_of(results, faults=faults)))
            for name, text in files.items():
                await _write_text(target, f"publication/{name}", text)

    async def _close_target(self, target: _Target, seconds: float) -> None:
        """Update the lineage file once, if possible. The destination is not used any more."""
        if not target.lineage_outdated:
            return
        try:
            async with asyncio.timeout(seconds):
                await self._write_lineage(target)
        except Exception as error:  # noqa: BLE001 - whatever it is, the next destination or the close is to come
            message = str(error) or type(error).__name__
            self._log.warning("%s at %s lacks the latest entries: %s", LINEAGE_FILE, target.output.url, message)

    async def _open_target(self, output: OutputSpec) -> _Target:
        """Open the destination, and read from its lineage file which versions it already has."""
        destination = self._open(output.url, self._folder)
        async with asyncio.timeout(_READ_SECONDS):
            try:
                lineage_text = await destination.read(LINEAGE_FILE)
                return _Target(output, destination, delivered=delivered_by(lineage_text, self._uid))
            except ForbiddenError:
                return _Target(output, destination, set(), readable=False)

    async def _next_version(self, target: _Target) -> StoredVersion | None:
        """Return the next version to copy, or None if the destination has all that it should have.

        This also updates the count of pending versions.
        """
        outcome = self._results.outcome
        result = self._results.result
        best = self._results.best

        def find_missing(store: Store) -> list[StoredVersion]:
            versions = wanted(store.history.stored(), outcome, target.output.versions, result, best)
            return [
                stored for stored in versions if stored.version not in target.delivered and store.path(stored).exists()
            ]

        missing = await self._store_thread.run(find_missing)
        self._pending = len(missing)
        self._metrics.output_pending.set(self._pending)
        return missing[0] if missing else None

    async def _update_lineage(self, target: _Target) -> None:
        """Write the lineage file if it is due."""
        if target.seconds_to_lineage(_now()) == 0:
            await self._write_lineage(target)

    async def _write_lineage(self, target: _Target) -> None:
        """Write the lineage file for the whole run so far to the destination."""
        federation = self._federation()
        outcome = self._results.outcome
        # In a thread, because the file is large after a long run.
        text = await asyncio.to_thread(
            lineage,
            name=federation.metadata.name,
            uid=self._uid,
            spec=federation.spec,
            versions=await self._store_thread.read(lambda history: history.versions()),
            rounds=await self._store_thread.read(lambda history: history.rounds()),
            metrics=dict(self._committed.evaluations.version_metrics),
            outcome=outcome,
            delivered=frozenset(target.delivered),
            best=self._results.best,
            epsilons=await self._store_thread.run(lambda store: store.privacy.epsilons()),
            sources=await self._store_thread.read(lambda history: history.sources()),
            unknown_privacy=self._committed.warnings.unknown_privacy,
            learner_code=list(self._committed.membership.code),
            named_models=self._checkpoints.named_models,
            result=self._results.result.version if self._results.result and self._results.published_version else None,
        )
        async with asyncio.timeout(_write_seconds(len(text))):
            if target.readable:
                await target.destination.write(LINEAGE_FILE, text)
            else:
                await self._create_lineage(target, text)
        target.lineage_written_at = _now()
        target.outcome_written = outcome is not None
        target.lineage_outdated = False

    async def _create_lineage(self, target: _Target, text: bytes) -> None:
        """Create the lineage file without replacing an existing one. Raises DestinationError if there is one."""
        try:
            await target.destination.create(LINEAGE_FILE, text)
        except ExistsError as error:
            # It may be readable now, so try to read it again.
            self._target = None
            raise DestinationError(
                f"{LINEAGE_FILE} exists but cannot be read: grant the credentials read access"
            ) from error
        target.readable = True


def open_destination(url: str, folder: str) -> Destination:
    """Open the `folder` below a URL. Raises DestinationError."""
    return Folder(url, folder) if url.startswith("file:") else ObjectStore(url, folder)


async def _write_text(target: _Target, name: str, text: str) -> None:
    content = text.encode()
    async with asyncio.timeout(_write_seconds(len(content))):
        await target.destination.write(name, content)


def _now() -> float:
    return asyncio.get_running_loop().time()


def _write_seconds(nbytes: int) -> float:
    return _WRITE_SECONDS + nbytes / _SLOWEST_BYTES_PER_SECOND


def wanted(
    stored: Sequence[StoredVersion],
    outcome: Outcome | None,
    which: OutputVersions | None,
    result: StoredVersion | None,
    best: BestVersion | None = None,
) -> list[StoredVersion]:
    """Return the stored versions that belong at the destination, beginning with the result of a run that has ended."""
    numbers = []
    if outcome is not None and outcome.published_version is not None and result is not None:
        numbers.append(result.version)
        if which is not None:
            numbers.append(outcome.published_version)
        if which is OutputVersions.BEST and best is not None:
            numbers.append(best.version)
    by_number = {version.version: version for version in stored}
    if which is OutputVersions.ALL:
        numbers += by_number
    return [by_number[number] for number in dict.fromkeys(numbers) if number in by_number]
