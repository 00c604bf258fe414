"""`metisfl bench fanin`: very many learners, each with a connection of its own.

First a controller has rounds of some of them, whose time is compared with a bare loop of the same calls: the same load
processes, against a server that does nothing (`metisfl_bench.bare`). Then as many as asked for connect to another
controller and are idle, and its memory is read; all of them take part in two rounds, and it is read again.
"""

import contextlib
import itertools
import json
import resource
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import asdict, dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

from metisfl_bench.bare import Bare
from metisfl_bench.cpu_time import CpuLog
from metisfl_bench.layouts import LAYOUTS
from metisfl_bench.load import Load
from metisfl_bench.processes import BenchError, Controller, Process, Setup, controller, process
from metisfl_bench.rounds import borders, cycles

POLL_SECONDS = 0.5

SPARE_FILES = 1000
"""A generous estimate of the files that a process has open besides its connections."""

Progress = Callable[[str], None]

Costs = dict[str, float]
"""Milliseconds for each learner and round: `round` on the clock, `controller_cpu` and `load_cpu`."""


@dataclass(frozen=True)
class FanInBench:
    """`learners` connect; `participants` of them make the timed rounds, `rounds` after one that warms up."""

    learners: int = 10_000
    participants: int = 1_000
    parameters: int = 10_000
    layout: str = "uniform16"
    rounds: int = 5
    codec: str = "Float32"
    load_processes: int = 4
    timeout_seconds: float = 1800.0


def run(bench: FanInBench, tell: Progress) -> dict[str, Any]:
    """Run the benchmark and return its figures. Raises BenchError."""
    if bench.learners < 2:
        raise BenchError("fan-in takes two learners or more: the last one starts the round")
    layout = LAYOUTS[bench.layout](bench.parameters)
    with tempfile.TemporaryDirectory(prefix="metisfl-bench-") as name, open_files(bench.learners + SPARE_FILES):
        seconds, of_participants = _rounds(bench, _folder(name, "rounds"), tell)
        bare = _bare(bench, _folder(name, "bare"), tell)
        # This comes last, when the kernels are compiled: connections would otherwise reuse the compiler's freed memory.
        memory, of_first, of_second = _memory(bench, _folder(name, "memory"), tell)
    median = statistics.median(seconds)
    bare_median = statistics.median(bare)
    per_participant = median / bench.participants
    per_learner_of_all = memory["second_round_of_all_seconds"] / bench.learners
    return {
        **{name: value for name, value in asdict(bench).items() if name != "timeout_seconds"},
        "parameters": layout.parameters,
        "model_bytes": layout.nbytes,
        **memory,
        "round_seconds_median": median,
        "round_seconds": seconds,
        "bare_seconds_median": bare_median,
        "bare_seconds": bare,
        "fraction_of_bare": bare_median / median,
        "round_seconds_per_learner": per_participant,
        "milliseconds_per_learner": {
            "participants": of_participants,
            "first_of_all": of_first,
            "second_of_all": of_second,
        },
        "first_over_second_round": of_first["round"] / of_second["round"],
        "per_learner_all_over_participants": per_learner_of_all / per_participant,
    }


def _memory(bench: FanInBench, directory: Path, tell: Progress) -> tuple[dict[str, Any], Costs, Costs]:
    """The controller's resident memory: alone, with all learners idle, and after two rounds of all of them. Then the
    costs of these rounds."""
    # A third round is opened and never done, so that the learners stay connected.
    setup = Setup(learners=bench.learners, rounds=3, codec=bench.codec)
    deadline = time.monotonic() + bench.timeout_seconds
    with contextlib.ExitStack() as stack:
        tell("starting the controller")
        running = stack.enter_context(controller(setup, directory))
        alone = running.memory("VmRSS")

        def start(first: int, count: int) -> Process:
            return stack.enter_context(_load(bench, running.grpc, directory, first, count, last_round=2))

        # One is kept back: when it comes, the round begins.
        idle = bench.learners - 1
        started = time.monotonic()
        loads = [start(first, count) for first, count in shares(idle, bench.load_processes)]
        _until(running, loads, deadline, tell, "connected", "metisfl_learners", idle, state="connected")
        connecting = time.monotonic() - started
        idle_memory = running.memory("VmRSS")
        loads.append(start(idle, 1))
        with _cpu_log(running, loads) as cpu:
            _until(running, loads, deadline, tell, "rounds committed", "metisfl_rounds_committed_total", 2)
        after = running.memory("VmRSS")
        documents = running.rounds()
        first, second = cycles(documents)
        of_first, of_second = (
            _costs(cpu, running, loads, start, end, bench.learners)
            for start, end in itertools.pairwise(borders(documents))
        )
        figures = {
            "connections": bench.learners,
            "connect_seconds": connecting,
            "controller_rss_mb_alone": alone / 1e6,
            "controller_rss_mb_idle": idle_memory / 1e6,
            "controller_rss_mb_after_round": after / 1e6,
            "bytes_per_connection_idle": (idle_memory - alone) / idle,
            "bytes_per_connection_after_round": (after - alone) / bench.learners,
            "round_of_all_seconds": first,
            "second_round_of_all_seconds": second,
        }
        return figures, of_first, of_second


def _rounds(bench: FanInBench, directory: Path, tell: Progress) -> tuple[list[float], Costs]:
    """Seconds of every timed round of the participants, and the mean costs."""
    setup = Setup(learners=bench.participants, rounds=bench.rounds + 1, codec=bench.codec)
    tell(f"rounds of {bench.participants} learners")
    with contextlib.ExitStack() as stack:
        running = stack.enter_context(controller(setup, directory))
        loads = [
            stack.enter_context(_load(bench, running.grpc, directory, first, count))
            for first, count in shares(bench.participants, bench.load_processes)
        ]
        with _cpu_log(running, loads) as cpu:
            _ended(loads, bench.timeout_seconds)
        documents = running.rounds()
    if len(documents) != setup.rounds:
        raise BenchError(f"{len(documents)} of {setup.rounds} rounds were committed")
    times = borders(documents)
    return cycles(documents)[1:], _costs(cpu, running, loads, times[1], times[-1], bench.participants * bench.rounds)


def _cpu_log(running: Controller, loads: list[Process]) -> CpuLog:
    return CpuLog([each.popen.pid for each in (running.process, *loads)])


def _costs(cpu: CpuLog, running: Controller, loads: list[Process], start: datetime, end: datetime, tasks: int) -> Costs:
    span = start.timestamp(), end.timestamp()
    seconds = {
        "round": (end - start).total_seconds(),
        "controller_cpu": cpu.between([running.process.popen.pid], *span),
        "load_cpu": cpu.between([load.popen.pid for load in loads], *span),
    }
    return {name: 1000 * value / tasks for name, value in seconds.items()}


def _bare(bench: FanInBench, directory: Path, tell: Progress) -> list[float]:
    """Seconds of the same rounds against a server that does nothing."""
    bare = Bare(bench.participants, bench.rounds + 1, bench.layout, bench.parameters, bench.codec)
    tell("the same calls, bare")
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(process(["-m", "metisfl_bench.bare", bare.to_json()], directory))
        assert server.popen.stdout
        port = server.popen.stdout.readline().strip()
        if not port:
            raise BenchError(f"the bare server did not start:\n{server.tail()}")
        loads = [
            stack.enter_context(_load(bench, f"127.0.0.1:{port}", directory, first, count))
            for first, count in shares(bench.participants, bench.load_processes)
        ]
        _ended(loads, bench.timeout_seconds)
        seconds: list[float] = json.loads(server.popen.stdout.readline())
        return seconds[1:]


def _load(
    bench: FanInBench, address: str, directory: Path, first: int, count: int, last_round: int | None = None
) -> contextlib.AbstractContextManager[Process]:
    # The first round is the only one that asks for metrics. Without them, it only differs by its downloads.
    load = Load(address, first, count, bench.layout, bench.parameters, False, last_round, evaluates=False)
    return process(["-m", "metisfl_bench.load", load.to_json()], directory)


def shares(learners: int, processes: int) -> list[tuple[int, int]]:
    """First learner and number of learners of each load process."""
    borders = [learners * number // processes for number in range(processes + 1)]
    return [(first, stop - first) for first, stop in itertools.pairwise(borders) if stop > first]


def _until(
    running: Controller,
    loads: list[Process],
    deadline: float,
    tell: Progress,
    what: str,
    metric: str,
    wanted: int,
    **labels: str,
) -> None:
    """Wait until a metric of the controller has reached `wanted`.

    Only the metrics are requested, because the REST documents list all learners, and their cost would be measured.
    """
    told = -1
    while (value := int(running.metric(metric, **labels))) < wanted:
        for load in loads:
            load.check()
        if value != told:
            tell(f"{value} of {wanted} {what}")
            told = value
        if time.monotonic() > deadline:
            raise BenchError(f"only {value} of {wanted} {what} in time")
        time.sleep(POLL_SECONDS)


def _ended(loads: list[Process], seconds: float) -> None:
    """Wait until all loads have ended without a failure. Raises BenchError."""
    deadline = time.monotonic() + seconds
    for load in loads:
        while load.popen.poll() is None:
            # One that fails leaves the others waiting for a round that cannot end.
            for each in loads:
                each.check()
            if time.monotonic() > deadline:
                raise BenchError(f"the rounds took longer than {seconds:g} s:\n{load.tail()}")
            time.sleep(POLL_SECONDS)
        load.check()


@contextlib.contextmanager
def open_files(wanted: int) -> Iterator[None]:
    """Allow this many open files for the processes that are started in the block. Raises BenchError."""
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    soft, hard = before
    unlimited = resource.RLIM_INFINITY
    try:
        if soft != unlimited and soft < wanted:
            if hard != unlimited:
                hard = max(hard, wanted)
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
    except (OSError, ValueError) as error:
        raise BenchError(
            f"{wanted} open files are needed and {before[1]} are allowed: raise the hard limit (ulimit -Hn), or take "
            "fewer --learners"
        ) from error
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def _folder(name: str, part: str) -> Path:
    folder = Path(name) / part
    folder.mkdir()
    return folder
