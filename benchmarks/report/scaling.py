"""The table and the plot of `python -m benchmarks.experiments.scaling`. Each figure is the median of its runs."""

import statistics
from collections.abc import Callable
from pathlib import Path
from typing import Any

from benchmarks.report import plots, words

Json = dict[str, Any]


def table(result: Json) -> str:
    """For each size: the costs of a round without and with transfer processes."""
    cores = str(result["cores"])
    head = ["Size", "Controller", "Round", "CPU time", "Serial share", f"Round on {cores} slow cores"]
    rows = []
    for size in dict.fromkeys(map(_size, result["runs"])):
        alone = _runs(result, size, 0)
        cases = {
            "one loop": alone,
            f"{result['processes']} transfer processes": _runs(result, size, result["processes"]),
        }
        for name, runs in cases.items():
            share = statistics.median(run["loop_seconds"] / run["cpu_seconds"] for run in runs)
            wall = _compared(runs, alone, lambda run: run["round_seconds"])
            cpu = _compared(runs, alone, lambda run: run["cpu_seconds"])
            slow = _compared(runs, alone, lambda run: run["slow_round_seconds"][cores])
            rows.append([size, name, wall, cpu, f"{100 * share:.1f} %", slow])
    return words.table(head, rows, left=2)


def plot(result: Json, images: Path) -> str:
    """Draw the rounds on each number of slow cores into the folder `images`, and return the Markdown that shows it."""
    processes = result["curve_processes"]
    size = next(_size(run) for run in result["runs"] if run["processes"] == processes)
    curves = {}
    for name, count in (("one loop", 0), (f"{processes} transfer processes", processes)):
        times = [run["slow_round_seconds"] for run in _runs(result, size, count)]
        curves[name] = {int(cores): statistics.median(each[cores] for each in times) for cores in times[0]}
    plots.rounds_by_cores(curves, size, images / "scaling.svg")
    return f"![Time of a round on 1 to 16 slow cores, with and without transfer processes]({images.name}/scaling.svg)"


def _size(run: Json) -> str:
    return f"{run['learners']:,} × {words.count(run['parameters'])}"


def _runs(result: Json, size: str, processes: int) -> list[Json]:
    return [run for run in result["runs"] if (_size(run), run["processes"]) == (size, processes)]


def _compared(runs: list[Json], alone: list[Json], figure: Callable[[Json], float]) -> str:
    """Return the median of a time, with its ratio to that of one loop."""
    seconds = statistics.median(map(figure, runs))
    if runs is alone:
        return words.seconds(seconds)
    return f"{words.seconds(seconds)} ({seconds / statistics.median(map(figure, alone)):.2f} ×)"
