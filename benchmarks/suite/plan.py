"""What is measured for docs/measurements/benchmarks.md: a name, also that of its file of results, and a command."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

_COUNTS = {"k": 10**3, "M": 10**6, "B": 10**9}


@dataclass(frozen=True)
class Lines:
    """A run of `metisfl bench lines`."""

    sites: int
    size: str
    mbit: tuple[int, ...]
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
    Lines(4, "10M", (100,), 60, 2),
    Lines(20, "10M", (100,), 60, 3),
    Lines(2, "10M", (1000,), 150, 5),
    Lines(100, "2500k", (10,), 60, 2),
    Lines(12, "10M", (100, 300, 1000), 60, 2),
    Lines(8, "10M", (100,), 60, 2, masked=True),
)

_STRESS_TEST = ("--layout", "housing", "--connection", "own", "--no-stream")

LARGE = {
    "500x10M": (500, "10M", 1, (*_STRESS_TEST, "--memory-limit", "2Gi", "--tls")),
    # A budget, and a memory cgroup of 512 MiB more.
    "10x100M": (10, "100M", 5, ("--memory-budget", "3Gi", "--memory-limit", "3584Mi", "--no-stream")),
    "4x1B": (4, "1B", 1, ("--memory-budget", "2Gi", "--memory-limit", "2560Mi", "--no-stream")),
}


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
    return [*_others(), *_lines(), *_large()]


def large_name(which: str) -> str:
    return f"large-{which}"


def _others() -> Iterator[Measurement]:
    yield Measurement("aggregate-25x10M-uniform16", ("aggregate", *_size(25, "10M", 7), "--layout", "uniform16"))
    yield Measurement("codecs", ("codecs", *_size(10, "1M", 5)))
    yield Measurement("fanin", ("fanin", "--learners", "10000", "--participants", "1000", "--parameters", "10000"))


def _lines() -> Iterator[Measurement]:
    for row in LINES:
        arguments = ["lines", "--sites", str(row.sites), "--parameters", str(row.parameters)]
        for mbit in row.mbit:
            arguments += ["--mbit", str(mbit)]
        arguments += ["--rtt", str(row.rtt_ms), "--rounds", str(row.rounds)]
        if row.masked:
            arguments.append("--masked")
        yield Measurement(row.name, tuple(arguments))


def _large() -> Iterator[Measurement]:
    for which, (learners, size, rounds, options) in LARGE.items():
        yield Measurement(large_name(which), ("round", *_size(learners, size, rounds), *options))


def _size(learners: int, size: str, rounds: int) -> tuple[str, ...]:
    return ("--learners", str(learners), "--parameters", str(_count(size)), "--rounds", str(rounds))


def _count(size: str) -> int:
    return int(size[:-1]) * _COUNTS[size[-1]]
