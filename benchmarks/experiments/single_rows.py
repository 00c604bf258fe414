"""The time to predict one row from Python.

python -m benchmarks.experiments.single_rows RUN TABLE.csv
"""

import io
import sys
import warnings
from collections.abc import Callable, Sequence
from contextlib import redirect_stderr
from functools import partial
from statistics import median
from time import perf_counter
from typing import Any

import pandas as pd

import metisfl

CALLS = 100


def milliseconds(predict: Callable[[Any], object], rows: Sequence[Any]) -> float:
    """Return the median time of a call."""
    times = []
    for row in rows:
        start = perf_counter()
        predict(row)
        times.append(perf_counter() - start)
    return 1000 * median(times)


def main(run: str, file: str) -> None:
    table = pd.read_csv(file)[:CALLS]
    frames = [table[row : row + 1] for row in range(len(table))]
    with redirect_stderr(io.StringIO()):
        each_time = milliseconds(partial(metisfl.predict, run), frames)
    print(f"metisfl.predict, DataFrame: {each_time:.1f} ms")
    with metisfl.load(run) as model, warnings.catch_warnings(action="ignore"):
        for name, rows in (("DataFrame", frames), ("record", table.to_dict("records"))):
            loaded = milliseconds(model.predict, rows)
            print(f"loaded model, {name}: {loaded:.1f} ms, {each_time / loaded:.1f} times as fast")


if __name__ == "__main__":
    main(*sys.argv[1:])
