"""The comparison in Markdown, from the files of results; the page of all benchmarks takes it in."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from benchmarks.compare import plots
from benchmarks.compare.plan import SYSTEMS
from benchmarks.compare.results import Results, file_of
from benchmarks.compare.series import Series, Size, series_of, sizes_of, spoken
from benchmarks.compare.work import byzantine

_NOT_MEASURED = "Not measured yet."
_METISFL_CPP = (
    "In MetisFL 1.0, learners are servers that the controller calls. It sends models as float64, which is twice the "
    "bytes, and sends each new model to all learners a second time for evaluation, which cannot be turned off. "
    "Sometimes its controller crashes or loses an update; it is then restarted. Release 1.0.0, the only one on PyPI, "
    "adds only one learner's share to the new model, so its rounds lack most of the aggregation."
)

_WHERE_TIME_GOES = (
    "Flower and NVIDIA FLARE are made for rounds of minutes, in which the seconds here do not matter:",
    "",
    "- **Flower, deployed**, starts a process for each task of a learner. On two cores, that takes most of its time. "
    "Its SuperNodes look for work every 3 s.",
    "- **Flower's simulation engine** keeps its processes between tasks. Flower recommends it for experiments on one "
    "machine.",
    "- **NVIDIA FLARE** runs in its simulator, with one permanent process per client. Server and clients look for "
    "news in intervals.",
    "",
    "The variants with pauses of 0.1 s show the time without most of the waiting, but are not how these systems are "
    "shipped.",
)


def aggregation(results: Path, images: Path) -> str:
    """The comparison of aggregation alone, from the results in a folder. Its plot is drawn into `images`, PNG and SVG,
    and named in the text relative to the folder that holds `images`."""
    found = _read(results, "aggregate")
    return "\n".join(_aggregation(found, plots.aggregation(found, images), images)) if found else _NOT_MEASURED


def rules(results: Path) -> str:
    """The same of robust rules, without a plot."""
    found = _read(results, "rules")
    return "\n".join(_rules(found)) if found else _NOT_MEASURED


def rounds(results: Path, images: Path) -> str:
    """The same of whole rounds."""
    found = _read(results, "round")
    return "\n".join(_rounds(found, plots.rounds(found, images), images)) if found else _NOT_MEASURED


def about_lines(results: Path) -> str:
    """How the other systems were measured behind lines."""
    found = _read(results, "lines")
    return "\n".join(_about(found)) if found else _NOT_MEASURED


def _read(results: Path, part: str) -> Results | None:
    path = file_of(results, part)
    return Results.read(path) if path.exists() else None


def _aggregation(results: Results, plot: Path, images: Path) -> list[str]:
    return [
        "The weighted mean of the same float32 arrays, in memory, by the code that each system runs in its server. "
        "Flower's `FedAvg.aggregate_train` and `aggregate_inplace` start from the serialised replies, as in a server; "
        "`aggregate` and all others start from arrays. Flower and NVIDIA FLARE use NumPy with one thread, this "
        "project's kernels use all cores. The table shows the median (minimum) of the repetitions, and the median "
        "relative to the first column.",
        "",
        *_image(plot, images, "Time to aggregate, by system, size and layout"),
        "",
        *_seconds_table(results, ("Models", "Layout"), lambda size: [size.name, size.layout]),
        "",
        "Largest error over all sizes, compared with a mean computed in float64:",
        "",
        *_errors_table(results),
        "",
        *_about(results),
    ]


def _rules(results: Results) -> list[str]:
    (size,) = sizes_of(results)
    medians: dict[str, dict[str, float]] = {}
    for result in results.results:
        medians.setdefault(result["path"], {})[result["system"]] = result["seconds_median"]
    systems = [system for system in SYSTEMS if any(system in found for found in medians.values())]
    rows = [["Rule", *(SYSTEMS[system] for system in systems)]]
    for rule, found in medians.items():
        rows.append([rule, *(_beside(found.get(system), found["metisfl"]) for system in systems)])
    return [
        f"The same rules for {size.name} models, {byzantine(size.learners)} of which may be malicious. The results of "
        "both systems agree. Flower's functions start from arrays.",
        "",
        *_table(rows),
        "",
        *_about(results),
    ]


def _beside(seconds: float | None, first: float) -> str:
    if seconds is None:
        return "—"
    return spoken(seconds) if seconds == first else f"{spoken(seconds)} × {_ratio(seconds / first)}"


def _rounds(results: Results, plot: Path, images: Path) -> list[str]:
    return [
        "Time from the start of one round to the start of the next, with learners that do not train: each learner gets "
        "the model and returns an update, and the mean becomes the next model. All processes run on one machine and "
        "communicate over loopback. The first column is this project as it is deployed. In all others, nothing is "
        "encrypted, and no system stores the model on disk. The table shows the median (minimum) of the rounds after "
        "the first, and the median relative to the first column.",
        "",
        *_WHERE_TIME_GOES,
        "",
        *([_METISFL_CPP, ""] if "metisfl_cpp" in results.versions else []),
        *_image(plot, images, "Time a round takes, by system, set-up and size"),
        "",
        *_seconds_table(results, ("Learners × parameters",), lambda size: [size.name]),
        "",
        *_about(results),
    ]


def _seconds_table(results: Results, heads: Sequence[str], cells_of: Any) -> list[str]:
    """One row a size, one column a series; "× n" is how many times the first series' median it takes."""
    series = series_of(results)
    rows = [[*heads, *(each.words for each in series)]]
    for size in sizes_of(results):
        first = series[0].at(size)
        rows.append([*cells_of(size), *(_cell(each, size, first) for each in series)])
    return _table(rows)


def _cell(series: Series, size: Size, first: dict[str, Any] | None) -> str:
    result = series.at(size)
    if result is None:
        reason = series.reason(size)
        return f"— ({reason})" if reason else "—"
    median = result["seconds_median"]
    text = f"{spoken(median)} ({spoken(result['seconds_min'])})"
    if first is None or first is result:
        return text
    return f"{text} × {_ratio(median / first['seconds_median'])}"


def _errors_table(results: Results) -> list[str]:
    rows = [["", "largest absolute error", "largest relative error of an element"]]
    for series in series_of(results):
        figures = series.results.values()
        absolute = max(result["max_abs_error"] for result in figures)
        relative = max(result["max_rel_error"] for result in figures)
        rows.append([series.words, f"{absolute:.1e}", f"{relative:.1e}"])
    return _table(rows)


def _about(results: Results) -> list[str]:
    machine = results.machine
    versions = "; ".join(
        ", ".join(f"{name} {version}" for name, version in packages.items() if version)
        for packages in results.versions.values()
        if packages
    )
    repetitions = sorted({result["repetitions"] for result in results.results})
    counted = (
        " to ".join(str(each) for each in dict.fromkeys([repetitions[0], repetitions[-1]])) if repetitions else "0"
    )
    return [
        f"Measured on {results.day}: {machine['cpu']}, {machine['cores']} cores, {machine['memory_gib']} GiB, "
        f"Python {machine['python']}; {counted} repetitions. Versions: {versions}.",
        "",
        f"Command: `{results.command}`",
    ]


def _image(plot: Path, images: Path, words: str) -> list[str]:
    return [f"![{words}]({images.name}/{plot.name})"]


def _table(rows: Sequence[Sequence[str]]) -> list[str]:
    head, *rest = rows
    return [_row(head), _row(["---"] * len(head)), *(_row(row) for row in rest)]


def _row(cells: Iterable[str]) -> str:
    return f"| {' | '.join(cells)} |"


def _ratio(ratio: float) -> str:
    return f"{ratio:.1f}" if ratio < 10 else f"{ratio:,.0f}"
