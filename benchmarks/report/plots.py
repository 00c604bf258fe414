"""The plots, as SVG. The same results give the same file, and what was not measured is not drawn.

Each public function draws into the folder `images` and returns the Markdown that shows the plot on a page next to that
folder, or nothing if there are no results.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import matplotlib as mpl
from matplotlib.figure import Figure
from matplotlib.ticker import NullLocator

from benchmarks.compare.plan import OTHERS_ROUNDS
from benchmarks.report import comparisons, stress, tables, words
from benchmarks.report.comparisons import Comparison
from benchmarks.suite import plan
from benchmarks.suite.records import figures_of

_STYLE = {"svg.hashsalt": "metisfl", "svg.fonttype": "none", "font.size": 10, "axes.axisbelow": True}
_BLUE = "#0b4f8a"
_GREY = "#b5b5b5"
_ORANGE = "#b3510a"
_OTHERS = ("#7b3294", "#f2a55f", _ORANGE, "#33691e", "#a4cf7c")
"""One colour for each of OTHERS_ROUNDS."""
_STRESS = (_BLUE, "#7fb2dd", "#7b3294", "#f2a55f", "#a4cf7c")
"""One colour for each set-up of the stress test."""
_WIDTH = 0.86
"""Of a group of bars; groups are 1 apart."""


@dataclass(frozen=True)
class Bars:
    """One bar in each group; None leaves its position empty."""

    label: str
    colour: str
    values: Sequence[float | None]


def lines(results: Path, images: Path) -> str:
    """Rounds on the sites' lines, next to the limit and to Flower."""
    found = [figures_of(results, row.name) for row in plan.LINES]
    if not any(found):
        return ""
    others = Comparison.read(results, "lines")
    series = [
        Bars("limit of the link", _GREY, [result.get("limit_seconds") for result in found]),
        Bars(comparisons.name(comparisons.OWN), _BLUE, [result.get("round_seconds_median") for result in found]),
        Bars("Flower", _ORANGE, [tables.flower_seconds(others, row) for row in plan.LINES]),
    ]
    groups = [f"{tables.size_of(row)}\n{_slowest(row)} Mbit/s" for row in plan.LINES]
    with _axis(images / "bench-lines.svg") as axis:
        _draw(axis, groups, series, lambda seconds: f"{seconds:.1f}")
        axis.set_ylabel("seconds for a round")
    return f"![Time of a round on the sites' network links]({images.name}/bench-lines.svg)"


def others_rounds(rounds: Comparison, images: Path) -> str:
    """Rounds of the other systems, relative to this project's in the same run."""
    series = [
        Bars(comparisons.name(setup.system, setup.words), colour, comparisons.round_factors(rounds, setup))
        for setup, colour in zip(OTHERS_ROUNDS, _OTHERS, strict=True)
    ]
    if not any(any(bars.values) for bars in series):
        return ""
    with _axis(images / "compare-round.svg") as axis:
        axis.set_yscale("log")
        axis.yaxis.set_major_formatter(lambda factor, _: f"{factor:g} ×")
        axis.yaxis.set_minor_locator(NullLocator())
        axis.set_ylabel("time relative to this project (log)")
        _draw(axis, list(comparisons.SIZES), series, lambda factor: words.times(factor).removesuffix(" ×"))
        axis.axhline(1, color=_BLUE, linewidth=1.2, label=comparisons.name(comparisons.OWN, "default set-up"))
    return f"![Time of the other systems' rounds, relative to this project's]({images.name}/compare-round.svg)"


def stress_rounds(rounds: Comparison, images: Path) -> str:
    """The rounds of all systems in the stress test."""
    series = []
    for (setup, name), colour in zip(stress.NAMES.items(), _STRESS, strict=True):
        times = [rounds.seconds(**comparisons.of(setup), **size) for size in stress.SIZES.values()]
        series.append(Bars(name, colour, times))
    if not any(any(bars.values) for bars in series):
        return ""
    with _axis(images / "compare-stress.svg") as axis:
        axis.set_yscale("log")
        axis.yaxis.set_major_formatter(lambda seconds, _: words.seconds(seconds))
        axis.yaxis.set_minor_locator(NullLocator())
        axis.set_xlabel("learners × parameters")
        axis.set_ylabel("time of a round (log)")
        _draw(axis, list(stress.SIZES), series, words.seconds, rotation=90)
        axis.margins(y=0.2)
    return f"![Time of a round in the stress test, for each system]({images.name}/compare-stress.svg)"


def _slowest(row: plan.Lines) -> str:
    return f"{min(row.mbit):,}" if len(row.mbit) == 1 else f"≥ {min(row.mbit):,}"


@contextmanager
def _axis(path: Path) -> Iterator[Any]:
    """An empty plot, which gets its legend and is saved at the end."""
    with mpl.rc_context(_STYLE):
        figure = Figure(figsize=(9, 3.8), layout="constrained")
        axis = figure.subplots()
        axis.grid(axis="y", color="#dddddd", linewidth=0.6)
        axis.spines[["top", "right"]].set_visible(False)
        yield axis
        entries = len(axis.get_legend_handles_labels()[1])
        figure.legend(loc="outside lower center", ncols=3 if entries <= 5 else 2, frameon=False)
        path.parent.mkdir(parents=True, exist_ok=True)
        figure.savefig(path, metadata={"Date": None})


def _draw(
    axis: Any, groups: Sequence[str], series: Sequence[Bars], spoken: Callable[[float], str], rotation: int = 0
) -> None:
    """Draw labelled bars, without the series and the groups that have no value."""
    drawn = [bars for bars in series if any(bars.values)]
    used = [group for group in range(len(groups)) if _has_value(drawn, group)]
    width = _WIDTH / len(drawn)
    for number, bars in enumerate(drawn):
        shift = (number - (len(drawn) - 1) / 2) * width
        values = [bars.values[group] for group in used]
        shown = {position + shift: value for position, value in enumerate(values) if value}
        rectangles = axis.bar(list(shown), list(shown.values()), width * 0.94, color=bars.colour, label=bars.label)
        axis.bar_label(
            rectangles, [spoken(value) for value in shown.values()], fontsize=8, padding=2, rotation=rotation
        )
    axis.set_xticks(range(len(used)), [groups[group] for group in used])
    axis.margins(x=0.02, y=0.1)


def _has_value(series: Sequence[Bars], group: int) -> bool:
    return any(bars.values[group] for bars in series)
