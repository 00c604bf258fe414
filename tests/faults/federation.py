"""A controller and its learners as processes on loopback, each learner behind a link that can fail."""

import asyncio
import json
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import httpx

from metisfl.encryption.keys import ModelKey
from metisfl.federation.groups import ENTRYPOINT as AGGREGATOR_ENTRYPOINT
from metisfl_controller.__main__ import main as run_controller
from metisfl_driver.local.folder.certificates import CertificateFolder
from tests.faults.disk import Disk
from tests.faults.learner import JOURNAL, Journal, run_learner
from tests.faults.network import Link
from tests.faults.scenario import Scenario
from tests.integration.controller.conftest import federation
from tests.support.controller_rest import plain_client
from tests.support.deadlines import Deadlines
from tests.support.processes import Process
from tests.support.waiting import HANG_SECONDS

UID = "6a3c2f5e-0000-4000-8000-000000000000"
LEASE_SECONDS = 2
"""The shortest there is. It only expires for a learner that a fault has silenced (`tests.support.deadlines`)."""


Proxy = Callable[[str], str]
"""Starts a proxy for an address, and returns the proxy's own."""


class FederationError(AssertionError):
    """It did not behave; the message says how."""


@dataclass
class Site:
    """A learner and its way to the controller."""

    name: str
    link: Link
    journal: Journal
    environment: dict[str, str]
    process: Process | None = None


@dataclass
class RunningFederation:
    """`folder` has everything that the processes write; `document` is what the controller said last."""

    scenario: Scenario
    folder: Path
    disk: Disk | None
    """Of the state directory, where that has one of its own."""
    lease_seconds: int = LEASE_SECONDS
    all_leases_expire: bool = False
    observe_seconds: float = 0.05
    """How often the controller is asked for what it shows."""
    sites: list[Site] = field(default_factory=list)
    controller: Process | None = None
    """None while it is expected to end."""
    document: dict[str, Any] = field(default_factory=dict)
    shown: dict[int, str] = field(default_factory=dict)
    """SHA-256 of each version that the controller has shown as committed."""
    deaths: list[list[int]] = field(default_factory=list)
    """For each time that the controller died: the number of entries in each journal."""
    group: RunningFederation | None = None
    """The federation behind the first learner, if that is an aggregator."""
    _endpoints: dict[str, str] = field(default_factory=dict)
    _started: list[Process] = field(default_factory=list)
    _observing: asyncio.Task[None] | None = None

    @property
    def state(self) -> Path:
        """The controller's state directory."""
        return (self.disk.root if self.disk else self.folder) / "state"

    @property
    def deadlines(self) -> Deadlines:
        return Deadlines(self.folder)

    @property
    def log(self) -> Path:
        return self.folder / "controller.log"

    @property
    def key_file(self) -> Path | None:
        return self.folder / "model.key" if self.scenario.encrypted else None

    @property
    def final(self) -> bool:
        return self.document.get("state") in ("Complete", "Failed")

    def connected(self, site: Site) -> bool:
        return any(learner["id"] == site.name and learner["connected"] for learner in self.document["learners"])

    def made(self, version: int) -> bool:
        """Whether its model file has its name, which is before it is committed."""
        return (self.state / "models" / f"v{version:06}.safetensors").exists()

    async def until(self, condition: Callable[[], bool], what: str, seconds: float = HANG_SECONDS) -> None:
        """Raises FederationError when it does not come true, or when a process ends that should not."""
        deadline = asyncio.get_running_loop().time() + seconds
        while not condition():
            if self._observing is not None and self._observing.done():
                self._observing.result()
            ended = [site.process for site in self.sites if site.process and site.process.exit_status]
            if self.controller is not None and self.controller.exit_status is not None:
                ended.insert(0, self.controller)
            if ended:
                log, status = ended[0].log, ended[0].exit_status
                raise FederationError(f"{log.stem} ended with {status} before {what}:\n{log.read_text()[-2000:]}")
            if asyncio.get_running_loop().time() > deadline:
                raise FederationError(f"{seconds:g} s were not enough for {what}")
            await asyncio.sleep(0.002)

    # ---- processes

    async def start_controller(self) -> None:
        endpoints = self.folder / "endpoints.json"
        endpoints.unlink(missing_ok=True)
        environment = {
            "METISFL_FEDERATION_FILE": str(self.folder / "federation.json"),
            "METISFL_FEDERATION_UID": UID,
            "METISFL_STATE_DIR": str(self.state),
            "METISFL_GRPC_ADDRESS": "127.0.0.1:0",
            "METISFL_HTTP_ADDRESS": "127.0.0.1:0",
            "METISFL_ENDPOINT_FILE": str(endpoints),
            "METISFL_LEASE_SECONDS": str(self.lease_seconds),
            **({"METISFL_TLS_DIR": str(self.folder / "tls" / "controller")} if self.scenario.tls else {}),
        }
        main = run_controller if self.all_leases_expire else self.deadlines.run_controller
        if self.scenario.controller is not None:
            main = partial(self.scenario.controller, main)
        self.controller = self._start(main, environment, self.log)
        await self.until(endpoints.exists, "the controller listened")
        self._endpoints = json.loads(endpoints.read_text())

    async def end_controller(self) -> None:
        controller, self.controller = self.controller, None
        controller.signal(signal.SIGTERM)
        await self.until(lambda: controller.exit_status is not None, "the controller ended")
        if controller.exit_status != 0:
            raise FederationError(f"the controller ended with {controller.exit_status} after SIGTERM")

    def start_learner(self, site: Site) -> None:
        site.process = self._start(run_learner, site.environment, self.folder / f"{site.name}.log")

    def _start(self, main: Callable[[], int], environment: dict[str, str], log: Path) -> Process:
        self._started.append(process := Process(main, environment, log))
        return process

    # ---- life

    async def prepare(self) -> None:
        group = self.scenario.spec["learnerGroups"][0]["name"]
        certificates = CertificateFolder(self.folder / "tls")
        if self.scenario.tls:
            certificates.prepare(UID, [group], datetime.now(UTC))
        if self.key_file is not None:
            ModelKey.new().write(self.key_file)
        entrypoint = self.scenario.entrypoint
        parameters = dict(self.scenario.parameters) or {
            "size": str(self.scenario.size),
            "pace": str(self.scenario.pace),
        }
        learner = {"entrypoint": entrypoint, "parameters": parameters}
        (self.folder / "federation.json").write_text(json.dumps(federation(learner=learner, **self.scenario.spec)))
        for ordinal in range(self.scenario.learners):
            name = f"{group}-{ordinal}"
            link, journal = Link(self._address), Journal(self.folder / f"{name}.jsonl")
            await link.start()
            environment = {
                "METISFL_CONTROLLER": link.address,
                "METISFL_ENTRYPOINT": entrypoint,
                "METISFL_LEARNER_GROUP": group,
                "METISFL_LEARNER_ORDINAL": str(ordinal),
                "METISFL_STATE_DIR": str(self.folder / name),
                "METISFL_LOG_LEVEL": "DEBUG",
                "no_proxy": "127.0.0.1",
                JOURNAL: str(journal.path),
                **({"METISFL_MODEL_KEY_FILE": str(self.key_file)} if self.key_file else {}),
                **({"METISFL_TLS_DIR": str(certificates.learners(group))} if self.scenario.tls else {}),
            }
            self.sites.append(Site(name, link, journal, environment))
        self._observing = asyncio.create_task(self._observe())

    def attach(self, group: RunningFederation) -> None:
        """Make the first learner the aggregator of this group, before it is started."""
        self.group = group
        (group.folder / "api-token").write_text("unused")
        (self.folder / self.sites[0].name).mkdir()
        self.sites[0].environment |= {
            "METISFL_ENTRYPOINT": AGGREGATOR_ENTRYPOINT,
            "METISFL_ENDPOINT_FILE": str(group.folder / "endpoints.json"),
            "METISFL_API_TOKEN_FILE": str(group.folder / "api-token"),
        }

    async def close(self) -> None:
        """Nothing is left running."""
        if self._observing is not None:
            self._observing.cancel()
            await asyncio.gather(self._observing, return_exceptions=True)
        for process in self._started:
            process.kill()
        for site in self.sites:
            await site.link.close()

    def _address(self) -> tuple[str, int]:
        host, _, port = self._endpoints.get("grpc", "127.0.0.1:1").rpartition(":")
        return host, int(port)

    async def _observe(self) -> None:
        """Keep what the controller says; while it is away or stopped, that is what it said last."""
        async with plain_client(timeout=HANG_SECONDS) as client:
            while True:
                with suppress(httpx.HTTPError, KeyError):
                    for model in await self._get(client, "models"):
                        if self.shown.setdefault(model["version"], model["sha256"]) != model["sha256"]:
                            raise FederationError(f"version {model['version']} was committed, and is another one now")
                    self.document = await self._get(client, "federation")
                await asyncio.sleep(self.observe_seconds)

    async def _get(self, client: httpx.AsyncClient, path: str) -> Any:
        return (await client.get(f"http://{self._endpoints['http']}/v1/{path}")).raise_for_status().json()


@asynccontextmanager
async def running(
    scenario: Scenario, folder: Path, proxy: Proxy | None = None, **options: Any
) -> AsyncIterator[RunningFederation]:
    """All processes of a scenario. With a proxy, every learner dials that, and it the first learner's link. `options`
    are of `RunningFederation`."""
    async with AsyncExitStack() as stack:
        disk = stack.enter_context(closing(Disk(folder))) if scenario.needs_disk else None
        started = RunningFederation(scenario, folder, disk, **options)
        stack.push_async_callback(started.close)
        await started.prepare()
        await started.start_controller()
        if scenario.group is not None:
            (folder / "group").mkdir()
            started.attach(await stack.enter_async_context(running(scenario.group, folder / "group")))
        if proxy is not None:
            address = proxy(started.sites[0].link.address)
            for site in started.sites:
                site.environment["METISFL_CONTROLLER"] = address
        for site in started.sites:
            started.start_learner(site)
        yield started
