"""The result of `metisfl bench round` as a table for people."""

from collections.abc import Iterator
from typing import Any

from rich.table import Table

_REFERENCES = {"sockets": "plain sockets", "stream": "plain gRPC streams"}


def table(result: dict[str, Any]) -> Table:
    """Return the figures of `rounds.run` with names and units."""
    title = f"{result['learners']:,} learners, {result['parameters']:,} parameters, {result['rounds']} rounds"
    shown = Table("figure", "value", title=title, title_justify="left", caption="--json has all figures.")
    for section in (_settings, _round, _controller, _comparisons):
        for name, value in section(result):
            shown.add_row(name, value)
        shown.add_section()
    return shown


def _settings(result: dict[str, Any]) -> Iterator[tuple[str, str]]:
    compression = "" if result["compression"] == "None" else f" with {result['compression']}"
    connections = "one for all learners" if result["shared_connection"] else "one for each learner"
    yield "Model", f"{result['model_bytes'] / 1e6:,.2f} MB, sent as {result['codec']}{compression}"
    yield "Connections", connections + (", mutual TLS" if result["tls"] else ", no TLS")
    yield "Transfer processes", str(result["transfer_processes"] or "none")


def _round(result: dict[str, Any]) -> Iterator[tuple[str, str]]:
    yield "Round, median", _time(result["round_seconds_median"])
    yield "  fastest to slowest", f"{_time(result['round_seconds_min'])} to {_time(max(result['round_seconds']))}"
    yield "  until all have the model", _time(result["dispatch_seconds_median"])
    for phase, seconds in result["phase_seconds"].items():
        yield f"  phase {phase}", _time(seconds)
    yield "Sent and received", _rate(result["bytes_per_second"])


def _controller(result: dict[str, Any]) -> Iterator[tuple[str, str]]:
    yield "Controller's CPU time in a round", _time(result["controller_cpu_seconds_mean"])
    if share := result["event_loop_share"]:
        yield "  in the main event loop", f"{share:.0%}, so up to {1 / share:.0f} cores help"
        yield "  loop's time for a learner", _time(result["event_loop_seconds_per_learner"])
        yield "  loop's time for a GB", _time(result["event_loop_seconds_per_gigabyte"])
    yield "Controller's peak memory", f"{result['controller_peak_rss_mb']:,.0f} MB"


def _comparisons(result: dict[str, Any]) -> Iterator[tuple[str, str]]:
    if "clear_text_seconds_median" in result:
        yield "Round without TLS, median", _time(result["clear_text_seconds_median"])
    for key, name in _REFERENCES.items():
        if rate := result.get(f"{key}_bytes_per_second"):
            yield f"The same bytes over {name}", _rate(rate)
        if rate := result.get(f"tls_{key}_bytes_per_second"):
            yield "  with TLS", _rate(rate)


def _time(seconds: float) -> str:
    return f"{seconds:,.2f} s" if seconds >= 1 else f"{1000 * seconds:,.1f} ms"


def _rate(bytes_per_second: float) -> str:
    return f"{bytes_per_second / 1e6:,.1f} MB/s"
