"""`metisfl bench lines`: rounds of the default set-up, in which every site has a line of its own."""

import contextlib
import json
import statistics
import tempfile
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from metisfl.host.platforms import usable_processors
from metisfl.wire.codecs import Codec
from metisfl.wire.layout import Layout
from metisfl.wire.transport import Transport
from metisfl_bench import relay
from metisfl_bench.certificates import environment, prepared
from metisfl_bench.layouts import LAYOUTS
from metisfl_bench.load import GROUP
from metisfl_bench.processes import BenchError, Process, Setup, controller, process
from metisfl_bench.rounds import Progress, cycles, phases, wait_for_rounds
from metisfl_bench.sites import Sites, training_share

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
    train_seconds: float = 0.0
    codec: str = "Float32"
    overlap: bool = False

    @property
    def lines(self) -> list[relay.Line]:
        return [relay.Line(self.mbit[site % len(self.mbit)], self.rtt_ms) for site in range(self.sites)]

    def limit_seconds(self, layout: Layout) -> float:
        """The shortest round that the slowest line and the training allow."""
        transport = Transport(Codec(self.codec))
        up = transport.upload(layout).nbytes
        down = up if transport.holds else transport.download(layout).nbytes
        if self.masked:
            up = layout.parameters * (4 if transport.codec.lossless else 2)
        transfers = max(line.limit_seconds((down + up) // 2) for line in self.lines)
        return max(transfers, self.train_seconds) if self.overlap else transfers + self.train_seconds


def run(bench: LinesBench, tell: Progress) -> dict[str, Any]:
    """Run the benchmark and return its figures. Raises BenchError."""
    if bench.masked and bench.sites < FEWEST_MASKED:
        raise BenchError(f"secure aggregation needs {FEWEST_MASKED} sites or more")
    if bench.masked and bench.codec == Codec.TOPK:
        raise BenchError("secure aggregation needs another codec than TopK")
    layout = LAYOUTS[bench.layout](bench.parameters)
    limit = bench.limit_seconds(layout)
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
            codec=bench.codec,
            overlap=bench.overlap,
            tls=True,
            environment=environment(certificates),
        )
        tell("starting the controller")
        running = stack.enter_context(controller(setup, directory))
        target = int(running.grpc.rpartition(":")[2])
        ports = _ports(stack.enter_context(process(relay.arguments(target, bench.lines), directory)))
        tell(f"starting the sites; a round takes at least {limit:.3g} s")
        addresses = [(ordinal, f"{relay.HOST}:{port}") for ordinal, port in enumerate(ports)]
        count = min(bench.sites, usable_processors())
        tls = certificates.learners(GROUP)
        state = directory / "sites"
        groups = [
            Sites(addresses[first::count], bench.layout, bench.parameters, str(tls), str(state), bench.train_seconds)
            for first in range(count)
        ]
        sites = [
            stack.enter_context(process(["-m", "metisfl_bench.sites", each.to_json()], directory)) for each in groups
        ]
        wait_for_rounds(running, sites, setup.rounds, 600 + 2 * bench.sites * setup.rounds * limit, tell)
        documents = running.rounds()
        peak = running.memory("VmHWM")
        if len(documents) != setup.rounds:
            raise BenchError(f"{len(documents)} of {setup.rounds} rounds were committed:\n{running.process.tail()}")
        share = training_share(state)
    timed = cycles(documents)[1:]

    def over_float32(counter: str) -> float:
        return float(statistics.median(each[counter] for each in documents[1:]) / (bench.sites * 4 * layout.parameters))

    return {
        **asdict(bench),
        "mbit": list(bench.mbit),
        "parameters": layout.parameters,
        "model_bytes": layout.nbytes,
        "round_seconds_median": statistics.median(timed),
        "round_seconds": timed,
        "limit_seconds": limit,
        "ratio": statistics.median(timed) / limit,
        **({"round_over_training": statistics.median(timed) / bench.train_seconds} if bench.train_seconds else {}),
        "training_share": share,
        "bytes_down_over_float32": over_float32("bytesSent"),
        "bytes_up_over_float32": over_float32("bytesReceived"),
        "phase_seconds": phases(documents[1:]),
        "controller_peak_rss_mb": peak / 1e6,
    }


def _ports(relaying: Process) -> list[int]:
    assert relaying.popen.stdout
    if not (printed := relaying.popen.stdout.readline()):
        raise BenchError(f"the relay did not start:\n{relaying.tail()}")
    ports: list[int] = json.loads(printed)
    return ports
