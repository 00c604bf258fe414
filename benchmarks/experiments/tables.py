"""Times `context.table` with its statistics against `pandas.read_csv`: python -m benchmarks.experiments.tables ROWS…"""

from __future__ import annotations

import statistics
import sys
import time
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.csv

from metisfl import logs
from metisfl.spec.table import TableSpec
from metisfl.tables.quantiles import QuantileSearch
from metisfl.tables.questions import Histograms, Moments
from metisfl.tables.statistics import statistics_of
from metisfl_learner.learner import LearnerContext, PartitionPlace
from metisfl_learner.tables.access import KeptRows, TableAccess
from metisfl_learner.tables.contribution import StatisticsNeeded

NUMBERS = 45
CATEGORIES = 5
RUNS = 3
VALUES = ["low", "medium", "high"]
TABLE = TableSpec.model_validate(
    {
        "columns": [
            *({"name": f"n{index}"} for index in range(NUMBERS)),
            *({"name": f"c{index}", "type": "Category", "values": VALUES} for index in range(CATEGORIES)),
        ],
        "target": "c0",
    }
)


def write_table(file: Path, rows: int) -> None:
    """Write a random table, in which one in a hundred numbers is missing."""
    chance = np.random.default_rng(0)
    columns = [pa.array(chance.normal(50, 20, rows).round(3), mask=chance.random(rows) < 0.01) for _ in range(NUMBERS)]
    columns += [pa.array(VALUES).take(chance.integers(len(VALUES), size=rows)) for _ in range(CATEGORIES)]
    table = pa.table(columns, names=[column.name for column in TABLE.columns])
    pyarrow.csv.write_csv(table, file, pyarrow.csv.WriteOptions(quoting_style="none"))


def prepare(file: Path) -> None:
    """What a learner does from its start until it has the arrays."""
    kept: KeptRows = {}

    def read(known: str) -> None:
        tables = TableAccess(TABLE.model_dump_json(), known, kept=kept)
        context = LearnerContext(
            "site-0", "bench", {}, PartitionPlace(0, 1), None, logs.logger(__name__), tables=tables
        )
        context.table(file)

    try:
        read("")
    except StatisticsNeeded as needed:
        totals = Moments().totals(TABLE, needed.contribution.answer(Moments().model_dump_json()))
        histograms = Histograms.after(totals)
        cells = histograms.totals(needed.contribution.answer(histograms.model_dump_json()))
        search = QuantileSearch.after(histograms, cells, TABLE.min_count)
        while (ranges := search.question) is not None:
            search.add(ranges, needed.contribution.answer(ranges.to_json()))
        read(statistics_of(TABLE, totals, histograms, cells, search.shared).to_json())


def seconds(work: Callable[[Path], object], file: Path) -> tuple[float, float]:
    """The wall-clock time of the work, and its CPU time on all processors."""
    began = time.perf_counter()
    used = time.process_time()
    work(file)
    return time.perf_counter() - began, time.process_time() - used


def main() -> None:
    for rows in map(int, sys.argv[1:]):
        with TemporaryDirectory() as folder:
            file = Path(folder) / "table.csv"
            write_table(file, rows)
            runs = [(*seconds(pd.read_csv, file), *seconds(prepare, file)) for _ in range(RUNS)]
        theirs, their_cpu, ours, our_cpu = map(statistics.median, zip(*runs, strict=True))
        print(f"{rows} rows: pandas {theirs:.2f} s, context.table {ours:.2f} s, ratio {ours / theirs:.2f}")
        print(f"  CPU time: pandas {their_cpu:.2f} s, context.table {our_cpu:.2f} s, ratio {our_cpu / their_cpu:.2f}")


if __name__ == "__main__":
    main()
