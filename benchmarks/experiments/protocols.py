"""What a slow learner costs each protocol: accuracy over simulated time, one learner of four being four times as slow.

`python -m benchmarks.experiments.protocols` measures, writes docs/images/protocols.{png,svg} and prints the table that
docs/measurements/speed.md shows. The learners are those of `unequal_sites`, with equal shares of the digits.
"""

from __future__ import annotations

import json
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click
import matplotlib
from sklearn.datasets import load_digits

from benchmarks.experiments.runs import Trace, run
from benchmarks.experiments.unequal_sites import divided, write_project

IMAGES = Path(__file__).parents[2] / "docs" / "images"
TARGET = 0.92
SECONDS = 800

PROTOCOLS: Mapping[str, Mapping[str, Any]] = {
    "Synchronous": {},
    "SemiSynchronous": {"type": "SemiSynchronous"},
    "Asynchronous": {"type": "Asynchronous"},
    "Asynchronous, bufferSize 4": {"type": "Asynchronous", "asynchronous": {"bufferSize": 4}},
    "Asynchronous, mixing 0.6": {"type": "Asynchronous", "asynchronous": {"mixing": "0.6"}},
}


def curve(trace: Trace) -> tuple[list[float], list[float]]:
    """Seconds since the first round began, and the accuracy of the version that was made then."""
    versions = sorted(trace.values.keys() & trace.seconds.keys())
    return [trace.seconds[version] for version in versions], [trace.values[version] for version in versions]


def seconds_to(trace: Trace, target: float) -> float | None:
    """When the first version that reaches the target had been made."""
    times, values = curve(trace)
    return next((time for time, value in zip(times, values, strict=True) if value >= target), None)


def row(name: str, trace: Trace) -> str:
    reached = seconds_to(trace, TARGET)
    shown = "not in time" if reached is None else f"{reached:.0f}"
    return f"| {name} | {shown} | {max(trace.seconds)} | {trace.last:.3f} |"


def plot(traces: Mapping[str, Trace], folder: Path) -> None:
    matplotlib.use("Agg")
    from matplotlib import pyplot

    figure, axes = pyplot.subplots(figsize=(7.5, 3.6), layout="constrained")
    for name, trace in traces.items():
        axes.plot(*curve(trace), label=name, linewidth=1.5)
    axes.axhline(TARGET, color="grey", linewidth=0.8, linestyle=":")
    axes.set_xlabel("simulated seconds")
    axes.set_ylabel("accuracy, held-out digits")
    axes.set_ylim(0.75, 1.0)
    axes.legend(loc="lower right", frameon=False)
    for suffix in ("png", "svg"):
        figure.savefig(folder / f"protocols.{suffix}", dpi=150)


@click.command()
@click.option("--folder", type=click.Path(path_type=Path), default=IMAGES, help="Where the plot goes.")
def main(folder: Path) -> None:
    data = divided("digits", *load_digits(return_X_y=True), sizes=(1, 1, 1, 1))
    termination = json.dumps({"maxRounds": 100_000, "maxDurationSeconds": SECONDS})
    click.echo(f"| protocol | seconds to {TARGET} | versions in {SECONDS} s | final accuracy |\n|---|---|---|---|")
    traces = {}
    with tempfile.TemporaryDirectory() as project:
        file, population = write_project(data, Path(project), slowdown=4)
        for name, protocol in PROTOCOLS.items():
            overrides = {"protocol": json.dumps(protocol), "termination": termination, "evaluation.everyRounds": "1"}
            traces[name] = run(file, overrides, population=population)
            click.echo(row(name, traces[name]))
    plot(traces, folder)


if __name__ == "__main__":
    main()
