"""The processes of a benchmark: the real controller, and the loads. All of them end with the context they belong to."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import httpx

from metisfl.variables import ControllerVariable
from metisfl_bench.memory import memory_bytes

START_SECONDS = 120.0
STOP_SECONDS = 20.0
REST_SECONDS = 60.0

# As every process of this project sets them for itself.
_CALM = {"OPENBLAS_NUM_THREADS": "1", "OMP_WAIT_POLICY": "passive"}


class BenchError(RuntimeError):
    """A benchmark that could not be run; the message says why."""


@dataclass
class Process:
    """A child with its standard error in a file, to be shown when it fails."""

    popen: subprocess.Popen[str]
    errors: Path

    def check(self) -> None:
        """Raise BenchError if the process has ended with an error."""
        code = self.popen.poll()
        if code not in (None, 0):
            raise BenchError(f"{self.popen.args!r} ended with status {code}:\n{self.tail()}")

    def wait(self, seconds: float) -> None:
        """Wait for the process. Raises BenchError unless it ends in time and without an error."""
        try:
            self.popen.wait(seconds)
        except subprocess.TimeoutExpired:
            raise BenchError(f"{self.popen.args!r} did not end within {seconds:g} s:\n{self.tail()}") from None
        self.check()

    def tail(self) -> str:
        return self.errors.read_text(errors="replace")[-2000:]


@contextlib.contextmanager
def process(
    arguments: Sequence[str],
    directory: Path,
    *,
    environment: Mapping[str, str] | None = None,
    prefix: Sequence[str] = (),
    cgroup: Path | None = None,
) -> Iterator[Process]:
    """Run `python` with `arguments` until the end of the block, behind a `prefix` and in a `cgroup`."""
    errors = directory / f"stderr-{len(list(directory.glob('stderr-*')))}"
    with errors.open("w") as stderr:
        popen = subprocess.Popen(
            [*prefix, sys.executable, *arguments],
            env={**os.environ, **_CALM, **(environment or {})},
            stdout=subprocess.PIPE,
            stderr=stderr,
            text=True,
            preexec_fn=(lambda: _enter(cgroup)) if cgroup else None,
        )
    try:
        yield Process(popen, errors)
    finally:
        if popen.poll() is None:
            popen.send_signal(signal.SIGTERM)
            try:
                popen.wait(STOP_SECONDS)
            except subprocess.TimeoutExpired:
                popen.kill()
                popen.wait()
        if popen.stdout:
            popen.stdout.close()


def _enter(cgroup: Path) -> None:
    (cgroup / "cgroup.procs").write_text(str(os.getpid()))


@dataclass(frozen=True)
class Setup:
    """How the controller of a benchmark is run."""

    learners: int
    rounds: int
    codec: str = "Float32"
    compression: str = "None"
    memory_budget: str | None = None
    threads: int | None = None
    checkpoint: bool = False
    evaluation: bool = False
    """Whether every version is evaluated. Otherwise, a round is training only."""
    group: str = "load"
    min_learners: int | None = None
    quorum_percent: int | None = None
    masked: bool = False
    """Whether secure aggregation is used."""
    overlap: bool = False
    spec: Mapping[str, Any] = field(default_factory=dict)
    """Further parts of the Federation's spec."""
    tls: bool = False
    """Mutual TLS; `environment` then says where the controller's certificates are."""
    environment: Mapping[str, str] = field(default_factory=dict)
    transfer_processes: int = 0

    def federation(self) -> dict[str, Any]:
        controller = {
            "memoryBudget": self.memory_budget,
            "threads": self.threads,
            "transferProcesses": self.transfer_processes or None,
        }
        transport: dict[str, Any] = {"codec": self.codec}
        if self.compression != "None":
            transport["compression"] = {"type": self.compression}
        optional = {"quorumPercent": self.quorum_percent, "overlap": self.overlap}
        rounds = {"roundDeadlineSeconds": 7200} | {name: value for name, value in optional.items() if value}
        return {
            "apiVersion": "metisfl.dev/v1alpha1",
            "kind": "Federation",
            "metadata": {"name": "bench"},
            "spec": {
                "learner": {"entrypoint": "metisfl_bench.load:LoadLearner"},
                "evaluation": {"everyRounds": 1 if self.evaluation else 1_000_000},
                "protocol": {"type": "Synchronous", "synchronous": rounds},
                "selection": {"minLearners": self.min_learners or self.learners},
                "transport": transport,
                "security": {"tls": {"mode": "Auto" if self.tls else "Disabled"}},
                "termination": {"maxRounds": self.rounds},
                "accept": ["ModelNeverChanged"],  # The learners send the same numbers in every round.
                "learnerGroups": [{"name": self.group, "replicas": self.learners}],
                "controller": {name: value for name, value in controller.items() if value is not None},
                **({"privacy": {"secureAggregation": {"type": "Masks"}}} if self.masked else {}),
                **self.spec,
            },
        }


@dataclass
class Controller:
    """A controller that serves."""

    process: Process
    grpc: str
    rest: httpx.Client
    """The client for all REST requests, because creating one would disturb what is measured."""
    has_transfer_processes: bool = False

    def get(self, path: str) -> Any:
        """A document of the REST side. Raises BenchError."""
        return self._answer(path).json()

    def rounds(self) -> list[dict[str, Any]]:
        """All committed rounds, oldest first. Raises BenchError."""
        found: list[dict[str, Any]] = []
        last = 0
        while page := self.get(f"/v1/rounds?limit=1000&after={last}"):
            found += page
            last = page[-1]["number"]
        return found

    def metric(self, name: str, **labels: str) -> float:
        """A value of /metrics; 0 when it is not there yet. Raises BenchError."""
        text = self._answer("/metrics").text
        wanted = [f'{label}="{value}"' for label, value in labels.items()]
        for line in text.splitlines():
            series, _, value = line.rpartition(" ")
            if series.startswith(f"{name}{{") and all(each in series for each in wanted):
                return float(value)
        return 0.0

    def memory(self, what: str) -> int:
        """Return the controller's `VmRSS`, `VmHWM` or `RssAnon` in bytes, with what only its transfer processes use."""
        self.process.check()
        try:
            main, *others = self.pids()
            return memory_bytes(main, what) + sum(memory_bytes(pid, "RssAnon") for pid in others)
        except OSError as error:
            raise BenchError(f"cannot read the controller's memory: {error}") from error

    def pids(self) -> list[int]:
        """Return the id of the controller's main process, followed by those of its transfer processes."""
        if not self.has_transfer_processes:
            return [self._pid]
        children = Path(f"/proc/{self._pid}/task/{self._pid}/children").read_text().split()
        commands = {int(child): Path(f"/proc/{child}/cmdline").read_bytes() for child in children}
        return [self._pid, *(pid for pid, command in commands.items() if b".transfer_processes" in command)]

    def _answer(self, path: str) -> httpx.Response:
        self.process.check()
        try:
            return self.rest.get(path).raise_for_status()
        except httpx.HTTPError as error:
            raise BenchError(f"the controller does not answer {path}: {error}") from error

    @property
    def _pid(self) -> int:
        """The controller's process id. `ip netns exec` replaces itself by its command, so this is the child's."""
        return self.process.popen.pid


@contextlib.contextmanager
def controller(
    setup: Setup,
    directory: Path,
    *,
    host: str = "127.0.0.1",
    prefix: Sequence[str] = (),
    cgroup: Path | None = None,
) -> Iterator[Controller]:
    """Run the real controller process, with a Federation of its own, until the end of the block."""
    endpoint = directory / "endpoint.json"
    federation = directory / "federation.json"
    federation.write_text(json.dumps(setup.federation()))
    environment = {
        ControllerVariable.FEDERATION_FILE: str(federation),
        ControllerVariable.STATE_DIR: str(directory / "state"),
        ControllerVariable.GRPC_ADDRESS: f"{host}:0",
        ControllerVariable.HTTP_ADDRESS: f"{host}:0",
        ControllerVariable.ENDPOINT_FILE: str(endpoint),
        ControllerVariable.CHECKPOINTS: "true" if setup.checkpoint else "false",
        ControllerVariable.LEASE_SECONDS: "7200",
        ControllerVariable.LOG_LEVEL: "WARNING",
        ControllerVariable.LOG_FORMAT: "text",
        **setup.environment,
    }
    arguments = ["-m", "metisfl_controller"]
    with process(arguments, directory, environment=environment, prefix=prefix, cgroup=cgroup) as running:
        deadline = time.monotonic() + START_SECONDS
        while not endpoint.exists():
            running.check()
            if time.monotonic() > deadline:
                raise BenchError(f"the controller did not start within {START_SECONDS:g} s:\n{running.tail()}")
            time.sleep(0.05)
        addresses = json.loads(endpoint.read_text())
        with httpx.Client(base_url=f"http://{addresses['http']}", timeout=REST_SECONDS) as rest:
            yield Controller(running, addresses["grpc"], rest, setup.transfer_processes > 0)
