"""The comparison of runs for a paper: one table as CSV, Markdown or LaTeX, and the curves as a figure."""

import math
import re
import textwrap
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from metisfl.host.files import replacing, write_text
from metisfl.tables.csv_writing import csv_text
from metisfl_reports.page.comparison import Point, Spread, spread_with_interval

FIGURE_FORMATS = (".svg", ".pdf", ".png")

_LATEX = {character: f"\\{character}" for character in "&%$#_{}"} | {"[": "{[}", "*": "{*}", "–": "--"}
_LATEX |= {"\\": r"\textbackslash{}", "~": r"\textasciitilde{}", "^": r"\textasciicircum{}", "|": r"\textbar{}"}
_LATEX |= {"<": "$<$", ">": "$>$", "\N{MINUS SIGN}": "$-$"}
_LATEX |= {subscript: f"$_{digit}$" for digit, subscript in enumerate("₀₁₂₃₄₅₆₇₈₉")}
_LATEX |= {raised: f"$^{plain}$" for raised, plain in zip("⁰¹²³⁴⁵⁶⁷⁸⁹⁺⁻", "0123456789+-", strict=True)}
# LaTeX has no commands for the Greek letters that look like Latin ones.
_LATEX |= dict(zip("ΑΒΕΖΗΙΚΜΝΟΡΤΧο", "ABEZHIKMNOPTXo", strict=True))
_MATH_COMMANDS = {
    "αβγδεζηθικλμ": "alpha beta gamma delta varepsilon zeta eta theta iota kappa lambda mu",
    "νξπρστυφχψω": "nu xi pi rho sigma tau upsilon varphi chi psi omega",
    "ϵϑϕς\N{MICRO SIGN}": "epsilon vartheta phi varsigma mu",
    "ΓΔΘΛΞΠΣΥΦΨΩ": "Gamma Delta Theta Lambda Xi Pi Sigma Upsilon Phi Psi Omega",
    "±≤≥≈≠∞ℓ": "pm leq geq approx neq infty ell",
    "\N{MULTIPLICATION SIGN}·→√": "times cdot rightarrow surd",
}
_LATEX |= {
    symbol: f"$\\{command}$"
    for symbols, commands in _MATH_COMMANDS.items()
    for symbol, command in zip(symbols, commands.split(), strict=True)
}

_FIGURE_SETTINGS: Any = {
    "axes.titlesize": "medium",
    "font.size": 9,
    "pdf.fonttype": 42,  # Publishers refuse the default, which is Type 3.
    "svg.hashsalt": "metisfl",
    "text.parse_math": True,  # With some settings, the labels of ticks are formulas.
    "text.usetex": False,
}
"""The settings of Matplotlib that replace the user's own."""


@dataclass(frozen=True)
class Row:
    """Runs that differ only in their seeds. The numbers are those of the runs that are complete."""

    labels: Mapping[str, str]
    runs: str
    version: str
    metrics: Mapping[str, Spread]
    curves: Mapping[str, Sequence[Point]]
    notes: Sequence[str]
    intervals: Mapping[str, tuple[float, float]] = field(default_factory=dict)


@dataclass(frozen=True)
class Table:
    """The rows of a comparison, and the notes that apply to all of them."""

    rows: Sequence[Row]
    notes: Sequence[str]
    explanations: Sequence[str] = ()
    """How to read the table. A figure does not need them."""

    @property
    def label_names(self) -> list[str]:
        return list(dict.fromkeys(name for row in self.rows for name in row.labels))

    @property
    def metric_names(self) -> list[str]:
        return list(dict.fromkeys(name for row in self.rows for name in row.metrics))

    @property
    def curve_names(self) -> list[str]:
        return list(dict.fromkeys(name for row in self.rows for name in row.curves))

    def as_dictionaries(self) -> list[dict[str, Any]]:
        """Return the rows with all digits. Missing numbers are None."""
        dictionaries = []
        for row in self.rows:
            cells: dict[str, Any] = {name: row.labels.get(name, "") for name in self.label_names}
            cells |= {"runs": row.runs, "version": row.version}
            for name in self.metric_names:
                spread = row.metrics.get(name)
                cells |= {name: spread and spread.mean, f"{name} deviation": spread and spread.deviation}
                if any(name in other.intervals for other in self.rows):
                    cells[f"{name} lower"], cells[f"{name} upper"] = row.intervals.get(name, (None, None))
            dictionaries.append(cells | {"notes": " ".join([*row.notes, *self.notes, *self.explanations])})
        return dictionaries

    def as_texts(self) -> tuple[list[list[str]], list[str]]:
        """Return the heading and the rows as cells, and the notes below them. Rows refer to their notes by numbers."""
        numbered = list(dict.fromkeys(note for row in self.rows for note in row.notes))
        cells = [[*self.label_names, "runs", "version", *self.metric_names, "notes"]]
        for row in self.rows:
            labels = [row.labels.get(name, "–") for name in self.label_names]
            metrics = [_spread_text(row.metrics.get(name), row.intervals.get(name)) for name in self.metric_names]
            references = ", ".join(str(numbered.index(note) + 1) for note in row.notes)
            cells.append([*labels, row.runs, row.version, *metrics, references])
        notes = [f"({number}) {note}" for number, note in enumerate(numbered, 1)]
        return cells if numbered else [row[:-1] for row in cells], [*notes, *self.notes, *self.explanations]


def _spread_text(spread: Spread | None, interval: tuple[float, float] | None = None) -> str:
    """Format a mean with four significant digits, or those that its interval supports, and its deviation."""
    if spread is None:
        return "–"
    if interval is not None:
        return spread_with_interval(spread, interval)
    exponent = math.floor(math.log10(abs(spread.mean) or 1))
    form = f".{max(0, 3 - exponent)}f" if -4 <= exponent < 6 else ".3e"
    return " ± ".join(format(value, form) for value in (spread.mean, spread.deviation) if value is not None)


def _markdown(table: Table) -> str:
    def escaped(text: str) -> str:
        return re.sub(r"[\\`*_\[\]<>|&$~]", r"\\\g<0>", text)

    cells, notes = table.as_texts()
    lines = [f"| {' | '.join(map(escaped, row))} |" for row in cells]
    lines.insert(1, "|---" * len(cells[0]) + "|")
    return "\n\n".join(["\n".join(lines), *map(escaped, notes)]) + "\n"


def _latex(table: Table) -> str:
    """Return a tabular that needs no package, followed by the notes."""
    escapes = str.maketrans(_LATEX)
    cells, notes = table.as_texts()
    heading, *rows = [" & ".join(cell.translate(escapes) for cell in row) + r" \\" for row in cells]
    lines = [rf"\begin{{tabular}}{{{'l' * len(cells[0])}}}", r"\hline", heading, r"\hline", *rows, r"\hline"]
    footnotes = [rf"\par{{\footnotesize {note.translate(escapes)}}}" for note in notes]
    return "\n".join([*lines, r"\end{tabular}", *footnotes, ""])


TABLE_FORMATS = {".csv": lambda table: csv_text(table.as_dictionaries()), ".md": _markdown, ".tex": _latex}


def write_table(table: Table, file: Path) -> None:
    """Write the table in the format that the file's suffix names. Raises OSError."""
    write_text(file, TABLE_FORMATS[file.suffix.lower()](table))


def write_figure(table: Table, file: Path, metric: str | None = None) -> None:
    """Draw the curves of a metric, by default the first, with bands of one standard deviation. Raises OSError.

    The first label that differs names a curve. Each combination of the other labels gets a panel. The notes
    stand below the panels.
    """
    from matplotlib import rc_context, rcParams
    from matplotlib.figure import Figure

    metric = metric or table.curve_names[0]
    rows = [row for row in table.rows if row.curves.get(metric)]
    differing = [name for name in table.label_names if len({row.labels.get(name) for row in table.rows}) > 1]
    first, *others = differing or table.label_names[:1]
    names = list(dict.fromkeys(row.labels.get(first, "–") for row in rows))
    settings = [{name: row.labels[name] for name in others if name in row.labels} for row in rows]
    # A row that lacks a setting, as a baseline may, is drawn in all panels that it fits.
    panels = [each for each in settings if not any(each.items() < other.items() for other in settings)]
    panels = [each for index, each in enumerate(panels) if each not in panels[:index]]
    if len(names) == len(rows):
        shared = {name: value for name, value in settings[0].items() if all(s.get(name) == value for s in settings)}
        panels, settings = [shared], [shared] * len(rows)

    columns = min(3, len(panels))
    lines = math.ceil(len(panels) / columns)
    width = 3.2 * columns + 1.6
    notes = _figure_notes(table, metric, [first, *others])
    caption = [line for note in notes for line in textwrap.wrap(note, int(17 * width))]
    fonts = [*rcParams["font.family"], "DejaVu Sans"]  # The user's font may lack Greek letters, as cmr10 does.
    with rc_context(_FIGURE_SETTINGS | {"font.family": fonts}):
        figure = Figure(figsize=(width, 2.9 * lines + 0.12 * len(caption)), layout="constrained")
        if caption:
            figure.supxlabel(_literal("\n".join(caption)), x=0.01, horizontalalignment="left", fontsize=7)
        legend = {}
        for number, panel in enumerate(panels):
            axes = figure.add_subplot(lines, columns, number + 1, sharey=figure.axes[0] if number else None)
            heading = "\n".join(map(" = ".join, panel.items()))
            axes.set(xlabel="round", ylabel=_literal(metric), title=_literal(heading))
            axes.locator_params(axis="x", integer=True, min_n_ticks=1)
            axes.grid(alpha=0.3)
            for row, setting in zip(rows, settings, strict=True):
                if setting.items() <= panel.items():
                    index = names.index(row.labels.get(first, "–"))
                    legend[_literal(names[index])] = _draw(axes, row.curves[metric], index)
        title = None if first == table.label_names[0] else _literal(first)
        place = "outside right upper" if caption else "outside right center"
        figure.legend(legend.values(), legend.keys(), title=title, loc=place, frameon=False)
        with replacing(file) as target:
            figure.savefig(target, format=file.suffix[1:].lower(), dpi=200)


def _literal(text: str) -> str:
    """Escape a text, so that Matplotlib does not read what is between dollar signs as a formula."""
    return text.replace("$", r"\$")


def _figure_notes(table: Table, metric: str, labels: Sequence[str]) -> list[str]:
    """Return each note once, after the names of the rows that have it. Rows without a curve get a note too."""
    rows_by_note: dict[str, list[str]] = {}
    for row in table.rows:
        name = ", ".join(row.labels[label] for label in labels if label in row.labels)
        for note in row.notes if row.curves.get(metric) else [" ".join(["No curve.", *row.notes])]:
            rows_by_note.setdefault(note, []).append(name)
    return [*(f"{'; '.join(names)}: {note}" for note, names in rows_by_note.items()), *table.notes]


def _draw(axes: Any, points: Sequence[Point], index: int) -> Any:
    """Draw a curve with its band, and return its line. The styles differ too, for print without colours."""
    rounds = [point.round for point in points]
    lower, upper = ([point.value + sign * (point.deviation or 0) for point in points] for sign in (-1, 1))
    axes.fill_between(rounds, lower, upper, color=f"C{index}", alpha=0.15, linewidth=0)
    style = {"color": f"C{index}", "linestyle": ("-", "--", "-.", ":")[index % 4], "marker": "o" * (len(points) == 1)}
    return axes.plot(rounds, [point.value for point in points], linewidth=1.3, **style)[0]
