"""`metisfl bench lines`: rounds of the default set-up, in which every site has a line of its own."""

from __future__ import annotations

import contextlib
import json
import statistics
import tempfile
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from metisfl.host.platforms import usable_processors
from metisfl_bench import relay
from metisfl_bench.certificates import environment, prepared
from metisfl_bench.layouts import LAYOUTS
from metisfl_bench.load import GROUP
from metisfl_bench.processes import BenchError, Process, Setup, controller, process
from metisfl_bench.rounds import Progress, cycles, phases, wait_for_rounds
from metisfl_bench.sites import Sites

FEWEST_MASKED = 3


@dataclass(frozen=True)
class LinesBench:
    """The sites get the rates in `mbit` in turn. `rounds` are counted after one that warms up."""

    sites: int
    parameters: int
    mbit: Sequence[float]
    rtt_ms: float
    layout: str = "uniform16"
    rounds: int = 3
    masked: bool = False
    memory_budget: str | None = None

    @property
    def lines(self) -> list[relay.Line]:
        return [relay.Line(self.mbit[site % len(self.mbit)], self.rtt_ms) for site in range(self.sites)]


def run(bench: LinesBench, tell: Progress) -> dict[str, Any]:
    """Run it and return the figures. Raises BenchError."""
    if bench.masked and bench.sites < FEWEST_MASKED:
        raise BenchError(f"secure aggregation needs {FEWEST_MASKED} sites or more")
    layout = LAYOUTS[bench.layout](bench.parameters)
    limit = max(line.limit_seconds(layout.nbytes) for line in bench.lines)
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="metisfl-bench-")))
        certificates = prepared(directory, GROUP)
        setup = Setup(
            learners=bench.sites,
            rounds=bench.rounds + 1,
            memory_budget=bench.memory_budget,
            checkpoint=True,
            evaluation=True,
            masked=bench.masked,
            tls=True,
            environment=environment(certificates),
        )
        tell("starting the controller")
        running = stack.enter_context(controller(setup, directory))
        target = int(running.grpc.rpartition(":")[2])
        ports = _ports(stack.enter_context(process(relay.arguments(target, bench.lines), directory)))
        tell(f"starting the sites; a round takes the slowest line {limit:.3g} s")
        addresses = [(ordinal, f"{relay.HOST}:{port}") for ordinal, port in enumerate(ports)]
        count, folders = min(bench.sites, usable_processors()), (certificates.learners(GROUP), directory / "sites")
        groups = [Sites(addresses[n::count], bench.layout, bench.parameters, *map(str, folders)) for n in range(count)]
        sites = [
            stack.enter_context(process(["-m", "metisfl_bench.sites", each.to_json()], directory)) for each in groups
        ]
        wait_for_rounds(running, sites, setup.rounds, 600 + 2 * bench.sites * setup.rounds * limit, tell)
        documents, peak = running.rounds(), running.memory("VmHWM")
        if len(documents) != setup.rounds:
            raise BenchError(f"{len(documents)} of {setup.rounds} rounds were committed:\n{running.process.tail()}")
    timed = cycles(documents)[1:]
    return {
        **asdict(bench),
        "mbit": list(bench.mbit),
        "parameters": layout.parameters,
        "model_bytes": layout.nbytes,
        "round_seconds_median": statistics.median(timed),
        "round_seconds": timed,
        "limit_seconds": limit,
        "ratio": statistics.median(timed) / limit,
        "phase_seconds": phases(documents[1:]),
        "controller_peak_rss_mb": peak / 1e6,
    }


def _ports(relaying: Process) -> list[int]:
    assert relaying.popen.stdout
    if not (printed := relaying.popen.stdout.readline()):
        raise BenchError(f"the relay did not start:\n{relaying.tail()}")
    ports: list[int] = json.loads(printed)
    return ports
