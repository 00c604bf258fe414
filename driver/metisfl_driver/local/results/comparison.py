"""Compares finished runs by their summaries. Runs that differ only in their seeds are combined."""

import math
import os
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from datetime import timedelta
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.api import MetricValue
from metisfl.display.formatting import best_text, duration, size, training_time
from metisfl.display.intervals import interval_text
from metisfl.display.rows import partial_coverage
from metisfl.spec.flat import flat_fields, flat_values, shown_value
from metisfl.text import listed, number
from metisfl_driver.display.columns import in_blocks
from metisfl_driver.local.results.metrics import by_shown_name, how_combined, metrics_by_round
from metisfl_driver.local.results.record import RunRecord
from metisfl_reports.page.comparison import Point, RunComparison, RunGroup, Spread, spread_with_interval

_NONE = "–"
_SPACES_IN_NAMES = "\u00a0\u200c\u200d\u3000"
"""Python does not count these spaces and joiners as printable, but French, Persian and Japanese names have them."""


class _Run(NamedTuple):
    name: str
    record: RunRecord
    fields: Mapping[str, str]
    """The values of the spec and of the population, by path."""


def run_names(folders: Sequence[Path]) -> list[str]:
    """The shortest names that tell the runs apart: their paths without the part that they share."""
    paths = [Path(os.path.normpath(folder.absolute())) for folder in folders]
    common = os.path.commonpath([path.parent for path in paths])
    return [printable(str(path.relative_to(common))) for path in paths]


def compare(names: Sequence[str], records: Sequence[RunRecord]) -> RunComparison:
    """Return the settings that differ between the runs, their results and their curves. Raises SpecError."""
    groups = _grouped([_Run(name, record, _fields(record)) for name, record in zip(names, records, strict=True)])
    records_by_group = [[run.record for run in group] for group in groups]

    counts = {}
    if len(groups) < len(records):
        counts["runs"] = [str(len(group)) for group in groups]
    totals = _by_name(list(map(_totals, records_by_group)), missing=_NONE)
    metrics = _by_name(list(map(_metric_cells, records_by_group)), missing=_NONE)
    return RunComparison(
        runs=[first.name + (f" +{len(others)}" if others else "") for first, *others in groups],
        groups=[
            RunGroup(
                runs=[run.name for run in group],
                metrics=_metrics(its_records),
                errors=noise_errors(its_records),
                intervals=mean_intervals(list(map(_result_metrics, its_records))),
            )
            for group, its_records in zip(groups, records_by_group, strict=True)
        ],
        settings=_differing_settings(groups),
        results=counts | totals | metrics | _by_name(list(map(_of_seeds, records_by_group)), missing=_NONE),
        curves=_by_name(list(map(mean_curves, records_by_group)), missing=[]),
    )


def comparison_lines(comparison: RunComparison, width: int) -> list[str]:
    """A table with a column for each group of runs, for a terminal of this width."""
    rows = [["", *comparison.runs]]
    rows += [[name, *cells] for name, cells in comparison.settings.items()]
    rows.append([""] * len(rows[0]))
    rows += [[name, *cells] for name, cells in comparison.results.items()]
    lines = in_blocks(rows, width)
    if not comparison.settings:
        lines.insert(0, "all fields of spec are the same")
    if any(len(group.runs) > 1 for group in comparison.groups):
        lines += ["", "± is the standard deviation of runs that differ only in their seeds"]
    if any(group.intervals for group in comparison.groups):
        lines += ["", "in brackets: the 95 % interval, which comes from the held-out examples and not from seeds"]
    if len(comparison.groups) > 1:
        lines += ["", "choosing the best run by these held-out examples flatters it"]
    if any(group.errors for group in comparison.groups):
        lines += ["", "noise ± is the standard error that differential privacy adds to a metric"]
    return lines


def _fields(record: RunRecord) -> dict[str, str]:
    fields = flat_fields(record.federation.spec) | flat_values("population", record.population or {})
    if fields.get("population.seed") == fields.get("training.seed", "0"):
        del fields["population.seed"]  # It only follows training.seed.
    fields.pop("controller.storage.retain", None)  # It changes no result, and earlier releases have another default.
    return fields


def _grouped(runs: Sequence[_Run]) -> list[list[_Run]]:
    """Group the runs that differ only in their seeds, in the order of the groups' first runs."""
    alike: dict[Hashable, list[_Run]] = {}
    for run in runs:
        record = run.record
        settings = frozenset((path, value) for path, value in run.fields.items() if not _is_seed(path))
        code = frozenset(learner.code_sha256 for learner in record.document.learners)
        # The mean of complete and interrupted runs would describe neither.
        key = settings, code, record.simulated_clients, record.final, record.document.state
        alike.setdefault(key, []).append(run)

    groups = []
    for group in alike.values():
        # Runs with the same seeds are compared because something else differs, such as their data.
        has_different_seeds = len({frozenset(run.fields.items()) for run in group}) == len(group)
        groups += [group] if has_different_seeds else [[run] for run in group]
    return groups


def _is_seed(path: str) -> bool:
    return path.endswith(".seed")


def _by_name[T](runs: Sequence[Mapping[str, T]], missing: T) -> dict[str, list[T]]:
    """Return the value of each run for each name that any run has. A run that lacks the name gets `missing`."""
    names = dict.fromkeys(name for run in runs for name in run)
    table = {}
    for name in names:
        table[name] = [run.get(name, missing) for run in runs]
    return table


def _differing_settings(groups: Sequence[Sequence[_Run]]) -> dict[str, list[str]]:
    """Return each group's values for the fields in which any runs differ, by the field's path."""
    fields = _by_name([run.fields for group in groups for run in group], missing=_NONE)
    settings = {}
    for path, values in sorted(fields.items()):
        if len(set(values)) > 1:
            settings[printable(path)] = [
                _distinct(_setting_text(path, run.fields.get(path, _NONE)) for run in group) for group in groups
            ]
    return settings


def _setting_text(path: str, value: str) -> str:
    return value if value == _NONE else printable(shown_value(path, value))


def _distinct(texts: Iterable[str]) -> str:
    return ", ".join(dict.fromkeys(texts))


def _spread_text(values: Sequence[float], text: Callable[[float], str]) -> str:
    """Format the mean of some values, with their standard deviation unless they are all shown alike."""
    spread = Spread.of(values)
    if spread.deviation is None or len(set(map(text, values))) == 1:
        return text(spread.mean)
    return f"{text(spread.mean)} ± {text(spread.deviation)}"


def _totals(records: Sequence[RunRecord]) -> dict[str, str]:
    """Return the cells that summarise a group apart from its metrics' values, by row, such as its ending and time."""
    first = records[0]
    documents = [record.document for record in records]
    reasons = _distinct(document.reason for document in documents)
    seconds = [training_time(record.document, record.created_at).total_seconds() for record in records]
    without_end = "Failed" if first.has_failed else "Unfinished"
    totals = {
        "ending": f"{first.document.state}: {reasons}" if first.final else without_end,
        "rounds": _spread_text([each.committed_rounds for each in documents], lambda count: f"{round(count, 1):.10g}"),
        "time": _spread_text(seconds, lambda each: duration(timedelta(seconds=each))),
    }
    if first.simulated_clients:
        totals["time"] += ", simulated"
        totals["simulated clients"] = f"{first.simulated_clients:,}"
    # The document only counts since the last start of the controller.
    traffic = [sum(entry.bytes_sent + entry.bytes_received for entry in record.rounds) for record in records]
    totals["traffic in rounds"] = _spread_text(traffic, lambda count: size(round(count)))
    if privacy := _distinct(str(document.privacy) for document in documents if document.privacy):
        totals["privacy"] = privacy
    warnings = {warning.reason for record in records for warning in record.warnings}
    totals["warnings"] = ", ".join(sorted(warnings)) or "none"
    if len(records) == 1 and first.document.best:
        totals["best"] = best_text(first.document.best)
    elif best_versions := [str(document.best.version) for document in documents if document.best]:
        totals["best"] = f"versions {', '.join(best_versions)}"
    if coverage := ", ".join(coverage_notes(records)):
        totals["incomplete metrics"] = coverage
    if names := {name for document in documents for name in document.named_models or ()}:
        totals["named models"] = listed(sorted(names))
    if notes := [note for note in caveat_notes(records) if note not in totals.get("best", "")]:
        totals["note"] = "; ".join(notes)
    return totals


def _of_seeds(records: Sequence[RunRecord]) -> dict[str, str]:
    """Return the cells that only a group of several runs has, by row."""
    if len(records) == 1:
        return {}
    cells = {"versions": _distinct(str(record.document.result_version) for record in records)}
    if unvaried := same_in_all_seeds(records):
        cells["same in all seeds"] = unvaried
    return cells


def same_in_all_seeds(records: Sequence[RunRecord]) -> str:
    """Say what runs that differ only in their seeds have in common, and their deviation therefore leaves out."""
    if len(records) < 2:
        return ""
    specs = [record.federation.spec for record in records]
    unvaried = []
    if records[0].initial_sha256 and _are_equal([record.initial_sha256 for record in records]):
        unvaried.append("the initial model")
    # A simulation only knows the shares, and only of the clients that have trained.
    sizes = [{site.id: site.train_examples or site.example_share for site in run.document.learners} for run in records]
    are_known = sum(map(bool, sizes[0].values())) > 1
    if are_known and _are_equal(sizes) and _are_equal([(spec.learner, spec.learner_groups) for spec in specs]):
        unvaried.append("the sites' sizes and parameters, and so probably the partition")
    return "; ".join(unvaried)


def _are_equal(values: Sequence[object]) -> bool:
    return all(value == values[0] for value in values)


def coverage_notes(records: Sequence[RunRecord]) -> list[str]:
    """Return the texts that say which held-out examples the metrics of a group's results lack."""
    return list(dict.fromkeys(text for record in records for text in partial_coverage(record.result).values()))


def caveat_notes(records: Sequence[RunRecord]) -> list[str]:
    """Return the caveats of a group's results. One that only some of its runs have says how many."""
    counts = Counter(caveat.text for record in records for caveat in record.caveats)
    runs = len(records)
    return [text if count == runs else f"in {count} of {runs} runs, {text}" for text, count in counts.items()]


def _result_metrics(record: RunRecord) -> dict[str, MetricValue]:
    """Return the result's metrics. Means and pooled metrics of the same name cannot be compared, so both get a row."""
    return {f"{name} ({how_combined(metric)})": metric for name, metric in by_shown_name(record.result).items()}


def _metrics(records: Sequence[RunRecord]) -> dict[str, Spread]:
    """Return the values of each metric in those of a group's runs that have it."""
    by_name = _by_name(list(map(_result_metrics, records)), missing=None)
    return {name: Spread.of([metric.value for metric in metrics if metric]) for name, metrics in by_name.items()}


def mean_intervals(runs: Sequence[Mapping[str, MetricValue]]) -> dict[str, tuple[float, float]]:
    """Return the mean limits of each metric that has an interval in all runs. More seeds do not narrow them."""
    intervals = {}
    for name, metrics in _by_name(runs, missing=None).items():
        limits = [(metric.lower, metric.upper) for metric in metrics if metric and metric.lower is not None]
        if len(limits) == len(runs):
            lower, upper = np.mean(np.array(limits, np.float64), axis=0).tolist()
            intervals[name] = lower, upper
    return intervals


def noise_errors(records: Sequence[RunRecord]) -> dict[str, float]:
    """Return the standard error that noise gives to the mean of each private metric."""
    errors = {}
    for name, metrics in _by_name(list(map(_result_metrics, records)), missing=None).items():
        of_runs = [metric.error or 0 for metric in metrics if metric]
        if any(of_runs):
            errors[name] = math.hypot(*of_runs) / len(of_runs)
    return errors


def _metric_cells(records: Sequence[RunRecord]) -> dict[str, str]:
    """Return the cells with a group's metrics, by row."""
    noise = {name: f" (noise ± {error:.2g})" for name, error in noise_errors(records).items()}
    intervals = mean_intervals(list(map(_result_metrics, records)))
    if len(records) == 1:
        last_model = records[0].document.global_model
        return {
            name: (interval_text(metric.value, *intervals[name]) if name in intervals else number(metric.value))
            + noise.get(name, "")
            + ("" if last_model is None or metric.version == last_model.version else f" (version {metric.version})")
            for name, metric in _result_metrics(records[0]).items()
        }

    cells = {}
    for name, spread in _metrics(records).items():
        cells[name] = number(spread.mean)
        if spread.deviation is not None:
            cells[name] += f" ± {spread.deviation:.2g}"
        if name in intervals:
            cells[name] = spread_with_interval(spread, intervals[name])
        cells[name] += noise.get(name, "")
        if len(spread.values) < len(records):
            cells[name] += f" ({len(spread.values)} of {len(records)} runs)"
    return cells


def mean_curves(records: Sequence[RunRecord]) -> dict[str, list[Point]]:
    """Return the mean curve of each metric that a group's runs have."""
    by_name = _by_name(list(map(_curves, records)), missing=[])
    return {name: _mean_curve([curve for curve in curves if curve]) for name, curves in by_name.items()}


def _mean_curve(curves: Sequence[list[Point]]) -> list[Point]:
    """Return the mean of some curves, for the rounds that all of them span.

    Beyond these, the mean would jump whenever a run ends. A curve is interpolated at versions that only other runs have
    evaluated, as is usual with protocol Asynchronous.
    """
    if len(curves) < 2:
        return curves[0] if curves else []
    first = max(curve[0].round for curve in curves)
    last = min(curve[-1].round for curve in curves)
    rounds = sorted({point.round for curve in curves for point in curve if first <= point.round <= last})

    def at_rounds(field: str) -> NDArray[np.float64]:
        """Return a field of the points, with a row for each round and a column for each curve."""
        columns = [
            np.interp(rounds, [point.round for point in curve], [getattr(point, field) for point in curve])
            for curve in curves
        ]
        return np.column_stack(columns)

    return [
        Point(
            round=round_number,
            seconds=seconds.mean(),
            bytes=round(traffic.mean()),
            value=values.mean(),
            deviation=values.std(ddof=1),
        )
        for round_number, seconds, traffic, values in zip(
            rounds, at_rounds("seconds"), at_rounds("bytes"), at_rounds("value"), strict=True
        )
    ]


def _curves(record: RunRecord) -> dict[str, list[Point]]:
    """Return each metric's values over the rounds, with the time and the traffic that the run had used by then."""
    usage = _usage_by_round(record)
    pooled_names = {metric.name for metric in record.document.metrics if metric.pooled}
    pooled_names |= {f"evaluators_{metric.name}" for metric in record.document.evaluator_metrics if metric.pooled}

    curves = {}
    for name, values in metrics_by_round(record).items():
        points = []
        for round_number, value in sorted(values.items()):
            if round_number in usage:
                seconds, traffic_bytes = usage[round_number]
                points.append(Point(round=round_number, seconds=seconds, bytes=traffic_bytes, value=value))
        title = f"{name} (pooled)" if name in pooled_names else name
        curves[title] = points
    return curves


def _usage_by_round(record: RunRecord) -> dict[int, tuple[float, int]]:
    """Return the seconds and the bytes that the run had used at the end of each round, from round 0."""
    start = record.document.start_time
    usage = {0: (0.0, 0)}
    traffic_bytes = 0
    between_rounds = 0.0
    previous_end = start
    for entry in record.rounds:
        traffic_bytes += entry.bytes_sent + entry.bytes_received
        # Rounds from an archive ended before this run began.
        seconds = max(0.0, (entry.ended_at - start).total_seconds()) if start else 0.0
        if previous_end and entry.ended_at > previous_end:
            between_rounds += max(0.0, (entry.started_at - previous_end).total_seconds())
            previous_end = entry.ended_at
        # The time in which a run was paused or interrupted lies between its rounds.
        inactive = min(between_rounds, record.document.inactive_seconds or 0)
        usage[entry.number] = (seconds - inactive, traffic_bytes)
    return usage


def printable(text: str) -> str:
    """Return the text as one line, with control characters and the surrogates of file names escaped."""
    return "".join(map(_escaped, text))


def _escaped(character: str) -> str:
    return character if character.isprintable() or character in _SPACES_IN_NAMES else ascii(character).strip("'")
