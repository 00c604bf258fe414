"""The same bytes over bare TCP sockets: what a round takes where nothing else is done with the models."""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import Any

from benchmarks.compare.children import CompareError
from benchmarks.compare.systems.main import main
from benchmarks.compare.times import seconds_of_rounds
from benchmarks.compare.work import Work
from metisfl_bench.certificates import for_references, prepared
from metisfl_bench.processes import BenchError
from metisfl_bench.references import Exchange, measure

_GROUP = "sockets"


def aggregation(work: Work) -> list[dict[str, Any]]:
    raise CompareError("sockets do not aggregate")


def rounds(work: Work, *options: str) -> dict[str, Any]:
    with tempfile.TemporaryDirectory(prefix="compare-sockets-") as name:
        tls = for_references(prepared(Path(name), _GROUP), _GROUP) if "--tls" in options else None
        exchange = Exchange(work.learners, work.model_bytes, work.repetitions + 1, tls=tls)
        try:
            measured = measure("sockets", exchange, Path(name), work.seconds)
        except BenchError as error:
            raise CompareError(str(error)) from error
    return seconds_of_rounds(measured[1:])


if __name__ == "__main__":
    main(aggregation, rounds)
