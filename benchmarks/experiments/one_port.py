"""What the coordinator's service costs: python -m benchmarks.experiments.one_port [--help]

Rounds: four sites exchange a model with a study of the service, without training. They connect through the one port and
directly to the controller's own port, in turn. The result is the ratio of the median times of a round, and the CPU time
of the service for each GB that it passes on.

Waiting: the CPU time of the service and all its processes, while its studies wait for their sites. Half of them are
trainings, and half analyses.
"""

import argparse
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, chdir, contextmanager, redirect_stderr, redirect_stdout, suppress
from io import StringIO
from pathlib import Path
from typing import Any

import httpx
import yaml

from benchmarks.experiments.runs import LIMIT_SECONDS
from metisfl.api.client import ControllerClient, read_token
from metisfl.api.rounds import read_rounds
from metisfl.api.transport import HttpTransport, http_client
from metisfl.sites.outcome import OUTCOME_FILE
from metisfl_cli.main import main as metisfl_main
from metisfl_coordinator.attendance import document_of
from metisfl_coordinator.folder import CoordinatorFolder, StudyFolder
from metisfl_driver.bundle import read_bundle, write_bundle
from metisfl_driver.local.session import Limits

_SITES = ["a", "b", "c", "d"]
_WARM_UP = 2
_METISFL = [sys.executable, "-m", "metisfl"]
_LEARNER = """
import numpy as np

from metisfl_learner import Evaluation, Learner, TrainingResult


class Echo(Learner):
    def __init__(self, context):
        super().__init__(context)
        self.train_examples = self.test_examples = 100

    def initial_weights(self):
        return {"w": np.random.default_rng(0).standard_normal(self.context.integer("parameters", 0), np.float32)}

    def train(self, weights, task):
        return TrainingResult(weights, examples=100)

    def evaluate(self, weights):
        return Evaluation(100, {"loss": 1.0})
"""
_ANALYSIS = {
    "learner": {"dataset": "rows"},
    "table": {"columns": [{"name": "age"}]},
    "analyses": [{"name": "ages", "type": "Table"}],
}


def metisfl(*arguments: object) -> None:
    """Run a command in this process, which saves its imports."""
    with redirect_stdout(StringIO()), redirect_stderr(StringIO()):
        metisfl_main(list(map(str, arguments)), standalone_mode=False)


@contextmanager
def process(*arguments: object) -> Iterator[subprocess.Popen[bytes]]:
    environment = os.environ | {"no_proxy": "*", "XDG_STATE_HOME": str(Path("records").absolute())}
    command = [*_METISFL, *map(str, arguments)]
    with subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as started:
        try:
            yield started
        finally:
            started.terminate()


def wait_until(condition: Callable[[], object], pause: float = 0.5) -> None:
    deadline = time.monotonic() + LIMIT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError("a study makes no progress")
        time.sleep(pause)


def cpu_seconds(pid: int, *, with_descendants: bool) -> float:
    """Return the CPU time of a process's current threads. The scheduler counts it exactly, unlike `stat`."""
    total = 0.0
    for thread in Path(f"/proc/{pid}/task").glob("*"):
        with suppress(FileNotFoundError, ProcessLookupError):
            total += int((thread / "schedstat").read_text().split()[0]) / 1e9
            children = (thread / "children").read_text().split() if with_descendants else []
            total += sum(cpu_seconds(int(child), with_descendants=True) for child in children)
    return total


@contextmanager
def coordinator() -> Iterator[CoordinatorFolder]:
    """Create a coordinator's folder with four sites, and make a project's folder the current one."""
    with tempfile.TemporaryDirectory(prefix="metisfl-experiment-") as name:
        root = Path(name)
        folder = CoordinatorFolder(root / "coordinator")
        with socket.create_server(("127.0.0.1", 0)) as free:
            address = f"127.0.0.1:{free.getsockname()[1]}"
        metisfl("coordinator", "init", f"--dir={folder.root}", f"--endpoint={address}", f"--listen={address}")
        for site in _SITES:
            options = [f"--name={site}", f"--inbox={folder.inbox}", f"--coordinator={folder.signing_key}.pub"]
            metisfl("site", "init", "--no-confine", f"--dir={root / site}", *options)
            (root / site / f"{site}.pub").rename(folder.sites / f"{site}.pub")
        (root / "project").mkdir()
        with chdir(root / "project"):
            Path("learner.py").write_text(_LEARNER)
            yield folder


def request(folder: CoordinatorFolder, name: str, spec: dict[str, Any]) -> StudyFolder:
    groups = [{"name": site, "external": True, "maxLearners": 1} for site in _SITES]
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": name}}
    spec = {**spec, "learnerGroups": groups, "privacy": {"secureAggregation": {"type": "None"}}}
    Path("federation.yaml").write_text(yaml.safe_dump({**head, "spec": spec}))
    metisfl("coordinator", "start", ".", f"--dir={folder.root}")
    return folder.study(name)


def training(parameters: int) -> dict[str, Any]:
    return {
        "learner": {"entrypoint": "learner:Echo", "dataset": "rows", "parameters": {"parameters": str(parameters)}},
        "termination": {"maxRounds": 1_000_000},
        "selection": {"minLearners": len(_SITES)},
    }


def round_seconds(study: StudyFolder, endpoint: str, rounds: int, connections: httpx.Client) -> list[float]:
    """Let the sites take part at `endpoint`, and return the times of their rounds."""
    learners: list[subprocess.Popen[bytes]] = []

    def committed() -> int:
        if any(learner.poll() is not None for learner in learners):
            outcomes = [file.read_text() for file in Path().glob(f"state-*/{OUTCOME_FILE}")]
            raise RuntimeError(f"a site's learner has ended: {outcomes}")
        document = document_of(study.run, connections)
        return document.committed_rounds if document else 0

    first = committed() + _WARM_UP
    with ExitStack() as stack:
        for site in _SITES:
            bundle = read_bundle(study.run.bundle(site))
            spec = bundle.spec.model_copy(update={"endpoint": endpoint})
            write_bundle(Path(f"{site}.yaml"), bundle.model_copy(update={"spec": spec}))
            learners.append(
                stack.enter_context(
                    process("join", f"{site}.yaml", f"--state-dir=state-{site}", "--allow-plain-updates")
                )
            )
        wait_until(lambda: committed() >= first + rounds)
    transport = HttpTransport(connections, lambda: json.loads(study.run.endpoints.read_text())["http"])
    records = read_rounds(ControllerClient(transport, lambda: read_token(study.run.token)).rounds)
    return [(each.ended_at - each.started_at).total_seconds() for each in records[first : first + rounds]]


def measure_rounds(parameters: int, rounds: int, repeats: int) -> str:
    routed: list[float] = []
    direct: list[float] = []
    service_seconds = 0.0
    gigabytes = 0.0
    with coordinator() as folder, http_client(60) as connections:
        study = request(folder, "rounds", training(parameters))

        def transferred() -> float:
            document = document_of(study.run, connections)
            assert document is not None
            return (document.bytes_sent + document.bytes_received) / 1e9

        with process("coordinator", "serve", f"--dir={folder.root}") as service:
            wait_until(lambda: study.progress().is_announced)
            own_port = json.loads(study.run.endpoints.read_text())["grpc"]
            for _ in range(repeats):
                gigabytes -= transferred()
                service_seconds -= cpu_seconds(service.pid, with_descendants=False)
                routed += round_seconds(study, folder.settings().endpoint, rounds, connections)
                service_seconds += cpu_seconds(service.pid, with_descendants=False)
                gigabytes += transferred()
                direct += round_seconds(study, own_port, rounds, connections)
    through, without = statistics.median(routed), statistics.median(direct)
    return (
        f"a round takes {1000 * through:.0f} ms through the port and {1000 * without:.0f} ms directly, ratio "
        f"{through / without:.2f}; the service uses {service_seconds / gigabytes:.2f} CPU seconds for each GB"
    )


def measure_waiting(count: int, seconds: float) -> str:
    with coordinator() as folder:
        studies = [request(folder, f"study-{n}", _ANALYSIS if n % 2 else training(1)) for n in range(count)]
        with process("coordinator", "serve", f"--dir={folder.root}") as service:
            wait_until(lambda: all(study.progress().is_announced for study in studies))
            time.sleep(min(seconds, Limits.idle))  # A run asks for its status less often after this time.
            before = cpu_seconds(service.pid, with_descendants=True)
            time.sleep(seconds)
            used = cpu_seconds(service.pid, with_descendants=True) - before
    return f"{count} waiting studies use {100 * used / seconds:.1f} % of a core"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("part", choices=["rounds", "waiting"])
    parser.add_argument("--parameters", type=int, default=10_000_000)
    parser.add_argument("--rounds", type=int, default=6, help="measured rounds in each turn")
    parser.add_argument("--repeats", type=int, default=2, help="turns of each kind")
    parser.add_argument("--studies", type=int, default=20)
    parser.add_argument("--seconds", type=float, default=30, help="how long the waiting studies are measured")
    options = parser.parse_args()
    if options.part == "rounds":
        print(measure_rounds(options.parameters, options.rounds, options.repeats))
    else:
        print(measure_waiting(options.studies, options.seconds))


if __name__ == "__main__":
    main()
