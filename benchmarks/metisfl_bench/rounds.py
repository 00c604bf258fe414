"""`metisfl bench round`: whole rounds of a real controller, with learners that do no training."""

import contextlib
import itertools
import json
import statistics
import tempfile
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from datetime import datetime
from pathlib import Path
from typing import Any

from metisfl.wire.codecs import Codec, Encoding
from metisfl_bench.certificates import environment, for_references, prepared
from metisfl_bench.cpu_time import CpuLog, main_thread
from metisfl_bench.isolation import memory_cgroup, network
from metisfl_bench.layouts import LAYOUTS
from metisfl_bench.load import GROUP, Load
from metisfl_bench.processes import BenchError, Controller, Process, Setup, controller, process
from metisfl_bench.references import REFERENCES, Exchange, measure

POLL_SECONDS = 1.0

Progress = Callable[[str], None]


@dataclass(frozen=True)
class RoundBench:
    """What is measured. `rounds` are counted after one that warms up."""

    learners: int
    parameters: int
    layout: str = "uniform16"
    rounds: int = 10
    codec: str = "Float32"
    compression: str = "None"
    shared_connection: bool = True
    process_per_learner: bool = False
    checkpoint: bool = False
    memory_budget: str | None = None
    memory_limit: int | None = None
    shaped: str | None = None
    tls: bool = False
    """Mutual TLS, which gives each learner a connection of its own, against the same rounds in clear text."""
    references: bool = True
    """Whether the same bytes are also sent over plain sockets and gRPC streams."""
    timeout_seconds: float = 3600.0
    transfer_processes: int = 0


def run(bench: RoundBench, tell: Progress) -> dict[str, Any]:
    """Run the benchmark and return its figures. Raises BenchError."""
    if bench.tls or bench.process_per_learner or bench.transfer_processes:
        bench = replace(bench, shared_connection=False)
    layout = LAYOUTS[bench.layout](bench.parameters)
    with tempfile.TemporaryDirectory(prefix="metisfl-bench-") as name:
        directory = Path(name)
        clear = _clear_text(bench, directory, tell) if bench.tls else {}
        measured = measure_rounds(bench, directory, tell)
        timed = cycles(measured.documents)[1:]
        seconds = statistics.median(timed)
        last = measured.documents[-1]
        bytes_moved = last["bytesSent"] + last["bytesReceived"]
        loop_seconds = measured.loop_seconds / len(timed)
        result: dict[str, Any] = {
            **{name: value for name, value in asdict(bench).items() if name != "timeout_seconds"},
            "parameters": layout.parameters,
            "model_bytes": layout.nbytes,
            "round_seconds_median": seconds,
            "round_seconds_min": min(timed),
            "round_seconds": timed,
            "phase_seconds": phases(measured.documents[1:]),
            "dispatch_seconds_median": statistics.median(measured.dispatch_seconds[1:]),
            "controller_cpu_seconds_mean": measured.cpu_seconds / len(timed),
            "kernel_seconds_mean": measured.kernel_seconds / len(measured.documents),
            "bytes_moved": bytes_moved,
            "bytes_per_second": bytes_moved / seconds,
            "controller_peak_rss_mb": measured.peak_bytes / 1e6,
            "controller_anonymous_mb": measured.anonymous_bytes / 1e6,
            "state": measured.state,
            "event_loop_seconds_per_learner": loop_seconds / bench.learners,
            "event_loop_seconds_per_gigabyte": loop_seconds / bytes_moved * 1e9,
            "event_loop_share": measured.loop_seconds / measured.cpu_seconds if measured.cpu_seconds else None,
        }
        if clear:
            result |= {**clear, "tls_ratio": seconds / clear["clear_text_seconds_median"]}
        if bench.references and bench.shaped is None:
            nbytes = Encoding(layout, Codec(bench.codec)).nbytes
            result |= _references(bench, nbytes, bytes_moved / seconds, directory, tell)
        return result


def _references(bench: RoundBench, nbytes: int, rate: float, directory: Path, tell: Progress) -> dict[str, float]:
    """How rounds that move `rate` bytes per second compare with bare sockets and streams."""
    figures: dict[str, float] = {}
    clear = Exchange(bench.learners, nbytes, bench.rounds + 1, bench.shared_connection)
    if bench.tls:
        # First, so that they are measured right after the rounds.
        secure = replace(clear, tls=for_references(prepared(directory, GROUP), GROUP))
        for reference in REFERENCES:
            tell(f"measuring the bare {reference} with TLS")
            bare = secure.bytes_per_second(measure(reference, secure, directory, bench.timeout_seconds))
            figures |= {f"tls_{reference}_bytes_per_second": bare, f"round_over_tls_{reference}": bare / rate}
    for reference in REFERENCES:
        tell(f"measuring the bare {reference}")
        bare = clear.bytes_per_second(measure(reference, clear, directory, bench.timeout_seconds))
        figures |= {f"{reference}_bytes_per_second": bare, f"fraction_of_{reference}": rate / bare}
    return figures


def _clear_text(bench: RoundBench, directory: Path, tell: Progress) -> dict[str, float]:
    folder = directory / "clear"
    folder.mkdir()
    tell("measuring without TLS")
    timed = cycles(measure_rounds(replace(bench, tls=False), folder, tell).documents)[1:]
    return {"clear_text_seconds_median": statistics.median(timed), "clear_text_seconds_min": min(timed)}


@dataclass(frozen=True)
class Measured:
    """What the controller and the system have reported about the rounds."""

    documents: list[dict[str, Any]]
    kernel_seconds: float
    """The time in the aggregation's kernels, for all rounds together."""
    peak_bytes: int
    anonymous_bytes: int
    """The most anonymous memory in any sample. The system keeps no peak of it."""
    state: str
    cpu_seconds: float
    """The controller's CPU time in all rounds after the first, with that of its transfer processes."""
    loop_seconds: float
    """The part of it in the event loop's thread, which further cores cannot take over."""
    dispatch_seconds: list[float]
    """For each round, the time from its start until the last learner had the model."""


def measure_rounds(bench: RoundBench, directory: Path, tell: Progress) -> Measured:
    """Run the rounds once, without anything to compare them with. Raises BenchError."""
    certificates = prepared(directory, GROUP) if bench.tls else None
    setup = Setup(
        learners=bench.learners,
        rounds=bench.rounds + 1,
        codec=bench.codec,
        compression=bench.compression,
        memory_budget=bench.memory_budget,
        checkpoint=bench.checkpoint,
        tls=bench.tls,
        environment=environment(certificates) if certificates else {},
        transfer_processes=bench.transfer_processes,
    )
    tls_dir = str(certificates.learners(GROUP)) if certificates else None
    with contextlib.ExitStack() as stack:
        link = stack.enter_context(network(bench.shaped))
        cgroup = stack.enter_context(memory_cgroup(bench.memory_limit))
        tell("starting the controller")
        running = stack.enter_context(controller(setup, directory, host=link.host, prefix=link.prefix, cgroup=cgroup))
        tell("starting the load")
        loads = [
            stack.enter_context(process(["-m", "metisfl_bench.load", load.to_json()], directory))
            for load in _loads(bench, running.grpc, tls_dir, directory)
        ]
        pids = running.pids()
        loop = main_thread(pids[0])
        with CpuLog([*pids, loop]) as cpu:
            anonymous = wait_for_rounds(running, loads, setup.rounds, bench.timeout_seconds, tell)
        documents = running.rounds()
        state = running.get("/v1/federation")["state"]
        if len(documents) != setup.rounds:
            raise BenchError(f"{len(documents)} of {setup.rounds} rounds were committed; the federation is {state}")
        kernel_seconds = running.metric("metisfl_aggregation_seconds_sum")
        _, start, *_, end = borders(documents)
        dispatch = _dispatch_seconds(documents, directory)
        return Measured(
            documents=documents,
            kernel_seconds=kernel_seconds,
            peak_bytes=running.memory("VmHWM"),
            anonymous_bytes=anonymous,
            state=state,
            cpu_seconds=cpu.between(pids, start.timestamp(), end.timestamp()),
            loop_seconds=cpu.between([loop], start.timestamp(), end.timestamp()),
            dispatch_seconds=dispatch,
        )


def _dispatch_seconds(documents: list[dict[str, Any]], directory: Path) -> list[float]:
    loads = [json.loads(path.read_text()) for path in directory.glob("arrivals-*")]
    seconds = []
    for document in documents:
        last = max(arrivals[str(document["number"])] for arrivals in loads)
        seconds.append(last - datetime.fromisoformat(document["startedAt"]).timestamp())
    return seconds


def _loads(bench: RoundBench, address: str, tls_dir: str | None, directory: Path) -> list[Load]:
    def load(first: int, count: int) -> Load:
        return Load(
            controller=address,
            first=first,
            count=count,
            layout=bench.layout,
            parameters=bench.parameters,
            shared_connection=bench.shared_connection,
            tls_dir=tls_dir,
            arrivals_file=str(directory / f"arrivals-{first}"),
        )

    if bench.process_per_learner:
        return [load(number, 1) for number in range(bench.learners)]
    return [load(0, bench.learners)]


def wait_for_rounds(running: Controller, loads: list[Process], rounds: int, seconds: float, tell: Progress) -> int:
    """Wait until all rounds are done and the loads have ended. Returns the most anonymous memory that was seen."""
    deadline = time.monotonic() + seconds
    told = -1
    anonymous = running.memory("RssAnon")
    while any(load.popen.poll() is None for load in loads):
        for load in loads:
            load.check()
        if time.monotonic() > deadline:
            raise BenchError(f"the rounds took longer than {seconds:g} s")
        committed = running.get("/v1/federation")["committedRounds"]
        if committed != told:
            tell(f"{committed} of {rounds} rounds are done, including one of warm-up")
            told = committed
        unfinished = next((load for load in loads if load.popen.poll() is None), loads[0])
        with contextlib.suppress(BenchError):
            unfinished.wait(POLL_SECONDS)
        anonymous = max(anonymous, running.memory("RssAnon"))
    for load in loads:
        load.check()
    return anonymous


def cycles(documents: list[dict[str, Any]]) -> list[float]:
    """Seconds from the start of each round to the start of the next, so with everything between two rounds; the last
    one ends with its commit."""
    return [(after - before).total_seconds() for before, after in itertools.pairwise(borders(documents))]


def borders(documents: list[dict[str, Any]]) -> list[datetime]:
    """The start of each round, and the end of the last one."""
    starts = [datetime.fromisoformat(document["startedAt"]) for document in documents]
    return [*starts, datetime.fromisoformat(documents[-1]["endedAt"])]


def phases(documents: list[dict[str, Any]]) -> dict[str, float]:
    """Return the median duration of each phase of the rounds, as the controller reports them."""
    medians = {}
    for name in documents[-1]["phaseSeconds"]:
        medians[name] = statistics.median(document["phaseSeconds"][name] for document in documents)
    return medians
