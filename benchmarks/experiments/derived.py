"""Times a model with a criterion, three derived columns and site intercepts: python -m benchmarks.experiments.derived

Each run is a real federation of four sites on this machine. Sites derive their columns while they read, which is before
the first question. So the time is that in the controller's log, plus that of the four derivations one after the other.
statsmodels gets the pooled rows in memory, and the same columns from NumPy. Neither time includes reading the files.
"""

from __future__ import annotations

import argparse
import json
import re
import statistics
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
import pandas as pd
import statsmodels.api as sm

import metisfl
from metisfl.spec import parse_federation
from metisfl_learner.tables.derivation import Derivation
from metisfl_learner.tables.options import FileOptions
from metisfl_learner.tables.reading import read_rows

SITES = 4
TERMS = ["treated", "age", "bmi", "old", "days"]


def table(rows: int) -> pd.DataFrame:
    random = np.random.default_rng(0)
    site = np.arange(rows) % SITES
    age = random.uniform(10, 90, rows)
    treated = random.integers(2, size=rows)
    entered = np.datetime64("2015-01-01") + random.integers(2000, size=rows)
    columns = {"site": site, "age": age, "treated": treated, "entered": entered}
    columns |= {"seen": entered + random.integers(3000, size=rows)}
    columns |= {"weight": random.uniform(50, 110, rows), "height": random.uniform(1.5, 2, rows)}
    return pd.DataFrame(columns).assign(ill=1 * (random.logistic(size=rows) < 0.02 * age - 0.5 * treated - 0.3 * site))


def federation(folder: Path, *, masks: bool) -> dict[str, Any]:
    numbers = [{"name": name} for name in ("age", "treated", "weight", "height", "ill")]
    derived = {"bmi": "weight / height ** 2", "old": "age >= 65", "days": "min(seen - entered, 1826)"}
    model = {"type": "Glm", "family": "Binomial", "outcome": "ill", "terms": TERMS, "sites": "Intercepts"}
    spec = {
        "table": {"columns": [*numbers, *({"name": name, "type": "Date"} for name in ("entered", "seen"))]},
        "derived": [{"name": name, "value": value} for name, value in derived.items()],
        "where": "age >= 18",
        "analyses": [{"name": "odds", **model}],
        "learnerGroups": [
            {"name": f"site{site}", "parameters": {"data": str(folder / f"{site}.parquet")}} for site in range(SITES)
        ],
    }
    if masks:
        spec["privacy"] = {"secureAggregation": {}}
    return {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "timed"}, "spec": spec}


def deriving(document: dict[str, Any]) -> float:
    """The seconds of all sites together."""
    spec = parse_federation(document).spec
    seconds = 0.0
    recipe = spec.recipe
    assert recipe is not None
    for group in spec.learner_groups:
        rows = read_rows(group.parameters["data"], recipe.table.columns, FileOptions(), print)
        began = time.perf_counter()
        Derivation(rows, recipe).table(TERMS)
        seconds += time.perf_counter() - began
    return seconds


def pooled(rows: pd.DataFrame) -> tuple[float, Any]:
    """The seconds, and the coefficients of TERMS."""
    began = time.perf_counter()
    rows = rows[rows.age >= 18]
    derived = (rows.weight / rows.height**2, rows.age >= 65, np.minimum((rows.seen - rows.entered).dt.days, 1826))
    design = np.column_stack([rows.treated, rows.age, *derived, *(rows.site == site for site in range(SITES))])
    fit = sm.Logit(rows.ill.to_numpy(), design).fit(disp=False)
    return time.perf_counter() - began, fit.params[: len(TERMS)]


def measure(count: int, runs: int, *, masks: bool) -> None:
    rows = table(count)
    ours = []
    theirs = []
    with TemporaryDirectory() as name:
        folder = Path(name)
        for site, own in rows.groupby("site"):
            own.drop(columns="site").to_parquet(folder / f"{site}.parquet", index=False)
        for run in range(runs):
            document = federation(folder, masks=masks)
            output = metisfl.run(document, output=folder / f"run{run}", progress=False).folder
            log = (output / "logs/controller.log").read_text()
            (fitting,) = re.findall(r"has its result after .* in ([\d.]+) s", log)
            ours.append(float(fitting) + deriving(document))
            seconds, expected = pooled(rows)
            theirs.append(seconds)
            terms = json.loads((output / "results.json").read_text())["odds"]["terms"]
            print(f"  coefficients differ by {np.abs(expected - [term['estimate'] for term in terms]).max():.1g}")
    own = statistics.median(ours)
    other = statistics.median(theirs)
    print(f"{count:>9,} rows  {own:6.2f} s  statsmodels {other:6.2f} s  ratio {own / other:.2f}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="*", type=int, default=[1_000_000])
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--masks", action="store_true")
    arguments = parser.parse_args()
    for size in arguments.rows:
        measure(size, arguments.runs, masks=arguments.masks)
