"""Tables from the results of the suite. If a benchmark was not measured or has failed, its row says so."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

from benchmarks.report import words
from benchmarks.report.words import MISSING
from benchmarks.suite import plan
from benchmarks.suite.records import Record, read

Result = dict[str, Any]
Cells = Callable[[Result], list[str]]


def limits(results: Path) -> str:
    """What the controller's event loop costs, and the rates at which it would be busy all the time."""
    head = ["Size", "Round", "Loop per learner", "Loop per GB", "Share", "Ceiling, learners/s", "Ceiling, GB/s"]

    def cells(result: Result) -> list[str]:
        per_learner = result["event_loop_seconds_per_learner"]
        per_gigabyte = result["event_loop_seconds_per_gigabyte"]
        times = map(words.seconds, (result["round_seconds_median"], per_learner, per_gigabyte))
        return [*times, words.percent(result["event_loop_share"]), f"{1 / per_learner:,.0f}", f"{1 / per_gigabyte:.2f}"]

    rows = []
    for row in plan.LIMITS:
        size = _size(row) + (", TLS" if "--tls" in row.options else "")
        rows.append(_row([size], read(results, row.name), cells, len(head)))
    return words.table(head, rows)


def lines(results: Path) -> str:
    head = ["Sites × parameters", "Link", "Limit", "Round", "Round / limit"]

    def cells(result: Result) -> list[str]:
        times = [words.seconds(result["limit_seconds"]), words.seconds(result["round_seconds_median"])]
        return [*times, f"{result['ratio']:.2f}"]

    rows = []
    for row in plan.LINES:
        size = f"{row.sites} × {words.count(row.parameters)}" + (", masked" if row.masked else "")
        rows.append(_row([size, f"{row.mbit:,} Mbit/s, {row.rtt_ms} ms"], read(results, row.name), cells, len(head)))
    return words.table(head, rows, left=2)


def large(results: Path) -> str:
    head = ["Learners × parameters", "Model", "Connections", "Budget", "Memory limit", "Round", "Peak memory"]

    def cells(result: Result) -> list[str]:
        return [
            words.bytes_(result["model_bytes"]),
            "one for all" if result["shared_connection"] else "one each",
            result["memory_budget"] or "default",
            f"{result['memory_limit'] >> 20}Mi" if result["memory_limit"] else "none",
            words.seconds(result["round_seconds_median"]),
            words.bytes_(1e6 * result["controller_peak_rss_mb"]),
        ]

    return words.table(head, [_row([_size(row)], read(results, row.name), cells, len(head)) for row in plan.LARGE])


def codecs(results: Path) -> str:
    record = read(results, "codecs")
    if record is None or record.result is None:
        return _absent(record)
    rows = [
        [
            name,
            words.rate(figures["learner_encode_bytes_per_second"]),
            words.rate(figures["learner_decode_bytes_per_second"]),
            words.optional_seconds(figures.get("shaped_round_seconds_median")),
        ]
        for name, figures in record.result["codecs"].items()
    ]
    return words.table(["Codec", "Learner encodes", "Learner decodes", "Round"], rows)


def _size(row: plan.Rounds) -> str:
    return f"{row.learners:,} × {row.size}"


def _absent(record: Record | None) -> str:
    return words.NOT_MEASURED if record is None else f"Did not complete: {record.failed}."


def _row(first: list[str], record: Record | None, cells: Cells, width: int) -> list[str]:
    if record is not None and record.result is not None:
        return [*first, *cells(record.result)]
    row = [*first, _absent(record)]
    return row + [MISSING] * (width - len(row))
