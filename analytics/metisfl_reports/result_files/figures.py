"""Draws the plots of a validation as SVG. Matplotlib is optional, and importing it would delay the end of each run."""

import math
import textwrap
import unicodedata
from collections.abc import Callable, Sequence
from xml.etree import ElementTree

from metisfl.api.views import CalibrationPlot, DecisionCurve, ForestPlot
from metisfl.display.formatting import printable
from metisfl_analyses.distributions import Z95

type _Place = Callable[[float], float]

_BLUE = "#0072b2"
_LINE_HEIGHT = 22
_CHARACTER_WIDTH = 7.2


class _Drawing:
    def __init__(self, width: float) -> None:
        self._width = width
        self._root = ElementTree.Element("svg", xmlns="http://www.w3.org/2000/svg")
        self._root.attrib |= {"font-family": "Helvetica, Arial, sans-serif", "font-size": "13"}
        ElementTree.SubElement(self._root, "rect", width="100%", height="100%", fill="#fff")

    def text(self, text: str, x: float, y: float, anchor: str = "start", *, upright: bool = False) -> None:
        place = f"translate({x:.1f} {y:.1f})" + (" rotate(-90)" if upright else "")
        ElementTree.SubElement(self._root, "text", {"text-anchor": anchor}, transform=place).text = printable(text)

    def line(
        self, *points: tuple[float, float], colour: str = "#000", dashes: str = "none", fill: str = "none"
    ) -> None:
        style = {"stroke": colour, "stroke-dasharray": dashes, "fill": fill}
        ElementTree.SubElement(self._root, "polyline", style, points=" ".join(f"{x:.1f},{y:.1f}" for x, y in points))

    def square(self, x: float, y: float) -> None:
        self.line((x - 3, y - 3), (x + 3, y - 3), (x + 3, y + 3), (x - 3, y + 3), colour="none", fill=_BLUE)

    def axis(self, title: str, values: Sequence[float], start: float, end: float, at: float) -> _Place:
        """Draw an axis that spans the values, and return their positions. It is vertical if `end` is before `start`."""
        span = max(values) - min(values) or 1.0
        unit = 10.0 ** math.floor(math.log10(span / 5))
        step = next(factor * unit for factor in (1, 2, 5, 10) if span / (factor * unit) <= 6)
        first = math.floor(min(values) / step + 1e-9)
        last = max(first + 1, math.ceil(max(values) / step - 1e-9))

        def place(value: float) -> float:
            return start + (value / step - first) / (last - first) * (end - start)

        for mark in (step * number for number in range(first, last + 1)):
            if end < start:
                self.line((at, start), (at, place(mark)), (at - 5, place(mark)))
                self.text(f"{mark:g}", at - 8, place(mark) + 4, "end")
            else:
                self.line((start, at), (place(mark), at), (place(mark), at + 5))
                self.text(f"{mark:g}", place(mark), at + 19, "middle")
        middle = (start + end) / 2
        self.text(title, *((at - 52, middle) if end < start else (middle, at + 40)), "middle", upright=end < start)
        return place

    def finished(self, caption: str, top: float) -> str:
        lines = textwrap.wrap(caption, int(self._width / 6.6))
        for index, line in enumerate(lines):
            self.text(line, 12, top + 17 * index)
        width, height = f"{self._width:.0f}", f"{top + 17 * len(lines):.0f}"
        self._root.attrib |= {"width": width, "height": height, "viewBox": f"0 0 {width} {height}"}
        return ElementTree.tostring(self._root, encoding="unicode")


def svg_of(plot: ForestPlot | CalibrationPlot | DecisionCurve) -> str:
    if isinstance(plot, ForestPlot):
        return _forest(plot)
    drawing = _Drawing(440)
    if isinstance(plot, CalibrationPlot):
        _calibration(drawing, plot)
        return drawing.finished(plot.caption, 426)
    _decision(drawing, plot)
    return drawing.finished(plot.caption, 450)


def _forest(plot: ForestPlot) -> str:
    title = f"{plot.effect} (95 % CI)"
    left = 110 + _CHARACTER_WIDTH * max(_letters(row.label) for row in plot.rows)
    right = left + 280
    width = right + 30 + _CHARACTER_WIDTH * max(len(title), *(len(row.text) for row in plot.rows))
    bottom = 36 + _LINE_HEIGHT * len(plot.rows)
    drawing = _Drawing(width)
    neutral = plot.neutral or 0
    limits = [limit for row in plot.rows for limit in (row.lower, row.upper) if limit is not None]
    x = drawing.axis(plot.effect, [neutral, *limits], left, right, bottom)
    drawing.text(plot.counts_title, left - 24, 20, "end")
    drawing.text(title, width - 12, 20, "end")
    drawing.line((12, 28), (width - 12, 28))
    drawing.line((x(neutral), 28), (x(neutral), bottom), colour="#777", dashes="4 3")
    for index, row in enumerate(plot.rows):
        y = 42 + _LINE_HEIGHT * index
        drawing.text(row.label, 12, y + 4)
        drawing.text(row.counts, left - 24, y + 4, "end")
        drawing.text(row.text, width - 12, y + 4, "end")
        if row.value is None or row.lower is None or row.upper is None:
            continue
        lower, middle, upper = x(row.lower), x(row.value), x(row.upper)
        if row.mark == "Diamond":
            drawing.line((lower, y), (middle, y - 6), (upper, y), (middle, y + 6), colour="none", fill=_BLUE)
        else:
            drawing.line((lower, y), (upper, y), colour=_BLUE, dashes="6 3" if row.mark == "Range" else "none")
        if row.mark == "Square":
            drawing.square(middle, y)
    return drawing.finished(plot.caption, bottom + 66)


def _letters(text: str) -> int:
    """Return the width of a text in letters. A character of East Asian scripts is as wide as two."""
    return len(text) + sum(unicodedata.east_asian_width(character) in "WF" for character in text)


def _calibration(drawing: _Drawing, plot: CalibrationPlot) -> None:
    bounds = [_wilson(each.events, each.examples) for each in plot.bins]
    highest = max(*(upper for _, upper in bounds), *(each.risk for each in plot.bins))
    x = drawing.axis("Predicted risk", [0, highest], 76, 416, 356)
    y = drawing.axis("Observed share of events", [0, highest], 356, 16, 76)
    drawing.line((76, 356), (416, 16), colour="#777", dashes="4 4")
    drawing.line(*((x(each.risk), y(each.events / each.examples)) for each in plot.bins), colour=_BLUE)
    for each, (lower, upper) in zip(plot.bins, bounds, strict=True):
        drawing.line((x(each.risk), y(lower)), (x(each.risk), y(upper)), colour=_BLUE)
        drawing.square(x(each.risk), y(each.events / each.examples))


def _wilson(events: int, examples: int) -> tuple[float, float]:
    spread = Z95 * math.sqrt(events * (examples - events) / examples + Z95**2 / 4)
    centre, total = events + Z95**2 / 2, examples + Z95**2
    return (centre - spread) / total, (centre + spread) / total


def _decision(drawing: _Drawing, plot: DecisionCurve) -> None:
    x = drawing.axis("Threshold of risk", [0, plot.points[-1].threshold], 76, 416, 356)
    y = drawing.axis("Net benefit", plot.limits, 356, 16, 76)
    drawing.line((76, y(0)), (416, y(0)), colour="#777")
    drawing.line(*((x(threshold), y(benefit)) for threshold, benefit in plot.treat_all), dashes="6 3")
    drawing.line(*((x(each.threshold), y(each.model)) for each in plot.points), colour=_BLUE)
    for each in plot.points:
        drawing.square(x(each.threshold), y(each.model))
    legend = (("Model", _BLUE, "none"), ("Treat all", "#000", "6 3"), ("Treat none", "#777", "none"))
    for index, (name, colour, dashes) in enumerate(legend):
        left = 76 + 115 * index
        drawing.line((left, 418), (left + 30, 418), colour=colour, dashes=dashes)
        drawing.text(name, left + 36, 422)
