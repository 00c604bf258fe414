"""What is measured for docs/measurements/benchmarks.md: a name, also that of its file of results, and a command."""

from collections.abc import Iterator
from dataclasses import dataclass

_COUNTS = {"k": 10**3, "M": 10**6}

MANY_CLIENTS = "compare-clients"
"""The name under which `python -m benchmarks.experiments.simulators` records its times."""

SCALING = "scaling"
"""The name under which `python -m benchmarks.experiments.scaling` records its times."""


@dataclass(frozen=True)
class Lines:
    """A run of `metisfl bench lines`."""

    sites: int
    size: str
    mbit: int
    rtt_ms: int
    rounds: int
    masked: bool = False

    @property
    def parameters(self) -> int:
        return _count(self.size)

    @property
    def name(self) -> str:
        return f"lines-{self.sites}x{self.size}" + ("-masked" if self.masked else "")


LINES = (
    Lines(20, "10M", 100, 60, 3),
    Lines(2, "10M", 1000, 150, 5),
    Lines(8, "10M", 100, 60, 3, masked=True),
)


@dataclass(frozen=True)
class Rounds:
    """A run of `metisfl bench round`."""

    name: str
    learners: int
    size: str
    rounds: int
    options: tuple[str, ...]


_OWN = ("--connection", "own")
_SECURE = (*_OWN, "--tls", "--checkpoint")

LIMITS = (
    Rounds("limit-100x100k", 100, "100k", 20, _OWN),
    Rounds("limit-100x100k-tls", 100, "100k", 20, _SECURE),
    Rounds("limit-25x1M", 25, "1M", 20, _OWN),
    Rounds("limit-25x1M-tls", 25, "1M", 20, _SECURE),
)

LARGE = (
    # A budget, and a memory cgroup of 512 MiB more.
    Rounds("large-10x100M", 10, "100M", 3, ("--memory-budget", "3Gi", "--memory-limit", "3584Mi")),
    Rounds("large-5000x10k", 5000, "10k", 3, _OWN),
)


@dataclass(frozen=True)
class Measurement:
    name: str
    arguments: tuple[str, ...]

    @property
    def command(self) -> str:
        """The command line, as a user would type it."""
        return " ".join(["metisfl", "bench", *self.arguments])


def measurements() -> list[Measurement]:
    """All measurements, from the quickest kind to the slowest."""
    return [*map(_rounds, LIMITS), *_others(), *map(_lines, LINES), *map(_rounds, LARGE)]


def _others() -> Iterator[Measurement]:
    yield Measurement("aggregate-25x10M-uniform16", ("aggregate", *_size(25, "10M", 7), "--layout", "uniform16"))
    yield Measurement("codecs", ("codecs", *_size(10, "1M", 5)))


def _lines(row: Lines) -> Measurement:
    arguments = ["lines", "--sites", str(row.sites), "--parameters", str(row.parameters)]
    arguments += ["--mbit", str(row.mbit), "--rtt", str(row.rtt_ms), "--rounds", str(row.rounds)]
    if row.masked:
        arguments.append("--masked")
    return Measurement(row.name, tuple(arguments))


def _rounds(row: Rounds) -> Measurement:
    return Measurement(row.name, ("round", *_size(row.learners, row.size, row.rounds), *row.options, "--no-stream"))


def _size(learners: int, size: str, rounds: int) -> tuple[str, ...]:
    return ("--learners", str(learners), "--parameters", str(_count(size)), "--rounds", str(rounds))


def _count(size: str) -> int:
    return int(size[:-1]) * _COUNTS[size[-1]]
