"""`metisfl bench privacy`: what each scheme of protection costs, beside the same rounds in the clear."""

import json
import math
import statistics
import tempfile
from collections.abc import Callable, Collection
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from metisfl.host.extras import CKKS, lacking
from metisfl_bench.isolation import memory_cgroup
from metisfl_bench.layouts import LAYOUTS
from metisfl_bench.processes import BenchError, Setup, controller, process
from metisfl_bench.whole_learners import CHANGE, WholeLearners

LOST = 10
"""One in so many learners is lost in the rounds that measure losses."""

FEWEST = 5

MBIT = 100
"""The rate of each site's line."""

COLUMNS = ("plain", "masked", "masked_a_tenth_lost", "ckks", "swarm", "differential_privacy")

Progress = Callable[[str], None]


@dataclass(frozen=True)
class PrivacyBench:
    """`rounds` are counted after one that warms up."""

    learners: int
    parameters: int
    layout: str = "uniform16"
    rounds: int = 3
    only: Collection[str] = ()
    """Some of the COLUMNS; by default, all."""
    memory_budget: str | None = None
    memory_limit: int | None = None
    """Bytes of the controller's memory cgroup."""

    @property
    def timeout_seconds(self) -> float:
        """One process encrypts for all learners, at about a microsecond for each parameter."""
        return 3600 + 1e-5 * self.learners * self.parameters * self.rounds


def run(bench: PrivacyBench, tell: Progress) -> dict[str, Any]:
    """Run the benchmark and return its figures, for one learner and round. Raises BenchError."""
    if bench.learners < FEWEST:
        raise BenchError(f"{FEWEST} learners or more are needed, so that enough are left when one is lost")
    layout = LAYOUTS[bench.layout](bench.parameters)
    columns = [name for name in COLUMNS if name in (bench.only or COLUMNS)]
    if "ckks" in columns and (problem := lacking("ckks", *CKKS)):
        if bench.only:
            raise BenchError(f"CKKS {problem}")
        tell(f"CKKS is left out: it {problem}")
        columns.remove("ckks")
    measured = {name: _measure(bench, name, tell) for name in columns}
    result: dict[str, Any] = {
        **{name: value for name, value in asdict(bench).items() if name != "only"},
        "parameters": layout.parameters,
        "model_bytes": layout.nbytes,
        "privacy": measured,
    }
    if "plain" in measured and "masked" in measured:
        plain, masked = (measured[name]["learner_cpu_seconds"] for name in ("plain", "masked"))
        result["masked_to_plain_learner_cpu"] = masked / plain
    return result


def _spec_of(column: str, bench: PrivacyBench) -> dict[str, Any]:
    match column:
        case "masked" | "masked_a_tenth_lost":
            return {"privacy": {"secureAggregation": {"type": "Masks"}}}
        case "ckks":
            return {"privacy": {"secureAggregation": {"type": "Ckks"}}}
        case "swarm":
            return {"topology": {"type": "Swarm"}}
        case "differential_privacy":
            # With unit Example, only the training differs from the clear. The norm is that of the largest update.
            norm = f"{CHANGE * math.sqrt(bench.parameters):.3f}"
            noise = {"unit": "Learner", "epsilon": "100000", "noiseMultiplier": "1", "clipNorm": norm}
            return {
                "privacy": {"differentialPrivacy": noise},
                "aggregation": {"weighting": "Participants"},
                "selection": {"type": "Poisson", "poisson": {"probability": "1"}, "minLearners": bench.learners},
            }
    return {}


def _measure(bench: PrivacyBench, name: str, tell: Progress) -> dict[str, Any]:
    lost = max(1, bench.learners // LOST) if name == "masked_a_tenth_lost" else 0
    setup = Setup(
        learners=bench.learners,
        rounds=bench.rounds + 1,
        spec=_spec_of(name, bench),
        quorum_percent=80,
        memory_budget=bench.memory_budget,
    )
    tell(f"{name.replace('_', ' ')}: {setup.rounds} rounds of {bench.learners} learners")
    with (
        tempfile.TemporaryDirectory(prefix="metisfl-bench-") as folder,
        memory_cgroup(bench.memory_limit) as cgroup,
        controller(setup, Path(folder), cgroup=cgroup) as running,
    ):
        load = WholeLearners(
            controller=running.grpc,
            controller_process=running.process.popen.pid,
            learners=bench.learners,
            layout=bench.layout,
            parameters=bench.parameters,
            lost=lost,
            encrypted=name in ("ckks", "swarm"),
        )
        with process(["-m", "metisfl_bench.whole_learners", load.to_json()], Path(folder)) as learners:
            learners.wait(bench.timeout_seconds)
            assert learners.popen.stdout
            figures = json.loads(learners.popen.stdout.read())
        documents = running.rounds()
        if len(documents) != setup.rounds:
            raise BenchError(f"{len(documents)} of {setup.rounds} rounds were committed:\n{running.process.tail()}")
        peak = running.memory("VmHWM")
    sent = bench.learners * bench.rounds
    learner = figures["learner_cpu_seconds"] / sent
    server = figures["controller_cpu_seconds"] / bench.rounds
    exchanged = figures["exchanged_bytes"] / sent
    lines = [list(of_round.values()) for of_round in figures["line_bytes"].values()]
    busiest = statistics.mean(map(max, lines)) + exchanged
    return {
        "learner_cpu_seconds": learner,
        "controller_cpu_seconds": server,
        "upload_bytes": float(figures["upload_bytes"]),
        "key_exchange_bytes": exchanged,
        "largest_error": figures["largest_error"],
        "controller_peak_rss_mb": peak / 1e6,
        "site_bytes": statistics.mean(map(statistics.mean, lines)) + exchanged,
        "busiest_site_bytes": busiest,
        # These learners take turns, so their rounds say nothing about the time of real ones.
        "computed_round_seconds_at_100_mbit": 8 * busiest / (MBIT * 1e6) + learner + server,
    }
