"""What is compared: who, in which set-ups, at which sizes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from benchmarks.compare.work import Work
from metisfl_bench.layouts import LAYOUTS

SYSTEMS = {
    "metisfl": "metisfl-operator",
    "metisfl_cpp": "MetisFL 1.0 (C++)",
    "flower": "Flower",
    "nvflare": "NVIDIA FLARE",
}
PARTS = ("aggregate", "rules", "stress")


@dataclass(frozen=True)
class Setup:
    """A system, and how its processes are set up; `words` say so in tables."""

    system: str
    words: str = ""
    options: tuple[str, ...] = ()
    short_waits: bool = False
    most_learners: int | None = None
    """Of a system that starts processes for each, where a small machine has no room for more."""
    most_bytes: int | None = None
    """The limit on all models of a round together, for a system that holds several copies of each in memory."""


AGGREGATIONS = (Setup("metisfl"), Setup("flower"), Setup("nvflare"))

RULES = (Setup("metisfl"), Setup("flower"))

DEFAULT = Setup("metisfl", "by default: mutual TLS, every version stored", options=("--tls", "--checkpoint"))

SAME_WORK = Setup("metisfl", "clear text, nothing stored")
"""The other systems neither encrypt nor store models here."""

ORIGINAL = Setup("metisfl_cpp", most_bytes=1_000_000_000)

STRESS = (
    SAME_WORK,
    DEFAULT,
    ORIGINAL,
    Setup("flower", "simulation engine", most_bytes=2_500_000_000),
    Setup("nvflare", "simulator, pauses cut to 0.1 s", short_waits=True, most_learners=50, most_bytes=1_000_000_000),
)
"""The other systems run at the sizes that are expected to fit into 24 GiB."""

STRESS_SYSTEMS = ("metisfl", "metisfl_cpp")
"""The systems that take the stress test by default. Flower and FLARE would make it take several times as long."""

AGGREGATION_SIZE = (25, 10_000_000)
RULES_SIZE = (25, 1_000_000)
ROUND_SECONDS = 300.0

STRESS_ROUNDS = 3
LONG_ROUND_PARAMETERS = 500_000_000
"""If all learners together have this many parameters, a run has only one timed round by default."""

STRESS_SIZES = {
    f"{learners}x{model}": (learners, parameters)
    for model, parameters in {"100k": 10**5, "1M": 10**6, "10M": 10**7}.items()
    for learners in (10, 50, 200)
}
"""The learners and parameters of each size, by its name. They span the stress test in arXiv 2311.00334."""

QUICK_SIZE = (2, 10_000)
QUICK_RULES_SIZE = (15, 10_000)
"""With fewer, near ties in Bulyan are decided by rounding, and systems differ."""


def aggregations(layouts: Sequence[str], repetitions: int, quick: bool) -> list[Work]:
    if quick:
        return [_work(QUICK_SIZE, "uniform16", repetitions)]
    return [_work(AGGREGATION_SIZE, layout, repetitions) for layout in layouts]


def rules(repetitions: int, quick: bool) -> list[Work]:
    return [_work(QUICK_RULES_SIZE if quick else RULES_SIZE, "uniform16", repetitions)]


def stress(names: Sequence[str], rounds: int | None, runs: int, quick: bool) -> list[Work]:
    """The work of each size, `runs` times in a row. Without names, all sizes are measured."""
    sizes = [QUICK_SIZE] if quick else [STRESS_SIZES[name] for name in names or STRESS_SIZES]
    return [_work(size, "housing", rounds or _default_rounds(*size)) for size in sizes for _ in range(runs)]


def _default_rounds(learners: int, parameters: int) -> int:
    return STRESS_ROUNDS if learners * parameters < LONG_ROUND_PARAMETERS else 1


def _work(size: tuple[int, int], layout: str, repetitions: int) -> Work:
    learners, parameters = size
    shapes = tuple(tensor.shape for tensor in LAYOUTS[layout](parameters).tensors)
    return Work(learners, parameters, layout, shapes, repetitions, ROUND_SECONDS)
