"""Tables from the results of the suite. If a benchmark was not measured or has failed, its row says so."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

from benchmarks.report import words
from benchmarks.report.words import MISSING
from benchmarks.suite import plan
from benchmarks.suite.records import Record, read

Result = dict[str, Any]
Cells = Callable[[Result], list[str]]


def lines(results: Path) -> str:
    head = ["Sites × parameters", "Link", "Limit", "Round", "Round / limit"]

    def cells(result: Result) -> list[str]:
        times = [words.seconds(result["limit_seconds"]), words.seconds(result["round_seconds_median"])]
        return [*times, f"{result['ratio']:.2f}"]

    rows = []
    for row in plan.LINES:
        size = f"{row.sites} × {words.count(row.parameters)}" + (", masked" if row.masked else "")
        rates = " / ".join(f"{mbit:,}" for mbit in row.mbit)
        rows.append(_row([size, f"{rates} Mbit/s, {row.rtt_ms} ms"], read(results, row.name), cells, len(head)))
    return words.table(head, rows, left=2)


def large(results: Path) -> str:
    head = ["Learners × parameters", "Model", "Connections", "Budget", "Memory limit", "Round", "Peak memory"]

    def cells(result: Result) -> list[str]:
        return [
            words.bytes_(result["model_bytes"]),
            _connections(result),
            result["memory_budget"] or "default",
            f"{result['memory_limit'] >> 20}Mi" if result["memory_limit"] else "none",
            words.seconds(result["round_seconds_median"]),
            words.bytes_(1e6 * result["controller_peak_rss_mb"]),
        ]

    rows = [
        _row([f"{learners} × {size}"], read(results, plan.large_name(which)), cells, len(head))
        for which, (learners, size, _, _) in plan.LARGE.items()
    ]
    return words.table(head, rows)


def _connections(result: Result) -> str:
    if result["shared_connection"]:
        return "one for all"
    return "one each, mutual TLS" if result["tls"] else "one each"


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


def fanin(results: Path) -> str:
    record = read(results, "fanin")
    if record is None or record.result is None:
        return _absent(record)
    result = record.result
    everyone = f"{result['connections']:,} learners"
    some = f"{result['participants']:,} learners"
    rows = [
        [f"Time until {everyone} are connected", words.seconds(result["connect_seconds"])],
        ["Controller's memory for an idle connection", words.kib(result["bytes_per_connection_idle"])],
        ["The same after two rounds", words.kib(result["bytes_per_connection_after_round"])],
        [f"First round of {everyone}", words.seconds(result["round_of_all_seconds"])],
        [f"Second round of {everyone}", words.seconds(result["second_round_of_all_seconds"])],
        [f"Round of {some}", words.seconds(result["round_seconds_median"])],
    ]
    return words.table([f"With {words.count(result['parameters'])} parameters", "Result"], rows)


def _absent(record: Record | None) -> str:
    return words.NOT_MEASURED if record is None else f"Did not complete: {record.failed}."


def _row(first: list[str], record: Record | None, cells: Cells, width: int) -> list[str]:
    if record is not None and record.result is not None:
        return [*first, *cells(record.result)]
    row = [*first, _absent(record)]
    return row + [MISSING] * (width - len(row))
