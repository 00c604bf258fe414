"""The plots of the page, as SVG. The same results give the same file, and what was not measured is not drawn."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import matplotlib as mpl
from matplotlib.figure import Figure
from matplotlib.ticker import NullLocator

from benchmarks.report import comparisons, stress, words
from benchmarks.report.comparisons import Comparison

_STYLE = {"svg.hashsalt": "metisfl", "svg.fonttype": "none", "font.size": 10, "axes.axisbelow": True}
_COLOURS = ("#0b4f8a", "#7fb2dd", "#7b3294")
"""One colour for each set-up of the stress test."""
_WIDTH = 0.86
"""Of a group of bars; groups are 1 apart."""


@dataclass(frozen=True)
class Bars:
    """One bar in each group; None leaves its position empty."""

    label: str
    colour: str
    values: Sequence[float | None]


def stress_rounds(rounds: Comparison, images: Path) -> str:
    """Draw into the folder `images`. Returns the Markdown that shows the plot, or nothing if there are no results."""
    series = []
    for (setup, name), colour in zip(stress.NAMES.items(), _COLOURS, strict=True):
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
        _draw(axis, list(stress.SIZES), series)
    return f"![Time of a round in the stress test, for each system]({images.name}/compare-stress.svg)"


def rounds_by_cores(curves: Mapping[str, Mapping[int, float]], size: str, path: Path) -> None:
    """Draw the seconds of a round by the number of cores, with a line for each of two controllers."""
    with _axis(path) as axis:
        axis.set_xscale("log", base=2)
        axis.set_yscale("log", base=2)
        for (name, seconds), colour in zip(curves.items(), (_COLOURS[2], _COLOURS[0]), strict=True):
            cores = sorted(seconds)
            axis.plot(cores, [seconds[count] for count in cores], marker="o", color=colour, label=name)
            for count, time in seconds.items():
                is_upper = time == max(curve[count] for curve in curves.values())
                position = {"xytext": (0, 8 if is_upper else -14), "textcoords": "offset points", "ha": "center"}
                axis.annotate(words.seconds(time), (count, time), color=colour, fontsize=8, **position)
        axis.set_xticks(cores, map(str, cores))
        axis.yaxis.set_major_formatter(lambda seconds, _: words.seconds(seconds))
        axis.margins(y=0.15)
        axis.set_xlabel("slow cores (log)")
        axis.set_ylabel(f"time of a round at {size} (log)")


@contextmanager
def _axis(path: Path) -> Iterator[Any]:
    """An empty plot, which gets its legend and is saved at the end."""
    with mpl.rc_context(_STYLE):
        figure = Figure(figsize=(9, 3.8), layout="constrained")
        axis = figure.subplots()
        axis.grid(axis="y", color="#dddddd", linewidth=0.6)
        axis.spines[["top", "right"]].set_visible(False)
        yield axis
        figure.legend(loc="outside lower center", ncols=3, frameon=False)
        path.parent.mkdir(parents=True, exist_ok=True)
        figure.savefig(path, metadata={"Date": None})


def _draw(axis: Any, groups: Sequence[str], series: Sequence[Bars]) -> None:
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
            rectangles, [words.seconds(value) for value in shown.values()], fontsize=8, padding=2, rotation=90
        )
    axis.set_xticks(range(len(used)), [groups[group] for group in used])
    axis.margins(x=0.02, y=0.2)


def _has_value(series: Sequence[Bars], group: int) -> bool:
    return any(bars.values[group] for bars in series)
