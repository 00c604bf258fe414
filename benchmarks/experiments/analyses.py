"""Times analyses of four sites against the libraries on the pooled rows: python -m benchmarks.experiments.analyses

Each run is a real federation on this machine. Its times are those in the controller's log, from the first question of
an analysis to its result, so they exclude reading. The libraries get arrays, and run after each federation has ended.
"""

import argparse
import json
import re
import statistics
import time
from collections import defaultdict
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
import pandas as pd
import statsmodels.api as sm
import xgboost
from sklearn.metrics import roc_auc_score

import metisfl

SITES = 4
COLUMNS = 20
TREES = 50
DEPTH = 4
TERMS = [f"x{index}" for index in range(COLUMNS)]


def table(rows: int) -> pd.DataFrame:
    random = np.random.default_rng(0)
    x = random.normal(size=(rows, COLUMNS))
    logits = x @ random.normal(0, 0.3, COLUMNS) + x[:, 0] * x[:, 1] - 1
    return pd.DataFrame(x, columns=TERMS).assign(ill=(random.logistic(size=rows) < logits).astype(int))


def federation(folder: Path, *, masks: bool) -> dict[str, Any]:
    spec = {
        "table": {"columns": [{"name": name} for name in (*TERMS, "ill")]},
        "analyses": [
            {"name": "odds", "type": "Glm", "family": "Binomial", "outcome": "ill", "terms": TERMS},
            {"name": "trees", "type": "BoostedTrees", "family": "Binomial", "outcome": "ill"}
            | {"trees": TREES, "maxDepth": DEPTH},
        ],
        "learnerGroups": [
            {"name": f"site{site}", "parameters": {"data": str(folder / f"{site}.parquet")}} for site in range(SITES)
        ],
    }
    if masks:
        spec["privacy"] = {"secureAggregation": {}}
    return {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "timed"}, "spec": spec}


def pooled(rows: pd.DataFrame, results: dict[str, Any]) -> dict[str, float]:
    """The libraries' seconds. Like the sites, XGBoost trains on four fifths of the rows."""
    x = rows[TERMS].to_numpy()
    y = rows["ill"].to_numpy()
    train = len(rows) * 4 // 5
    design = sm.add_constant(x)
    began = time.perf_counter()
    fit = sm.Logit(y, design).fit(disp=False)
    fitted = time.perf_counter()
    trees = xgboost.train(
        {"objective": "binary:logistic", "max_depth": DEPTH}, xgboost.DMatrix(x[:train], y[:train]), TREES
    )
    seconds = {"odds": fitted - began, "trees": time.perf_counter() - fitted}
    error = np.abs(fit.params - [term["estimate"] for term in results["odds"]["terms"]]).max()
    auc = roc_auc_score(y[train:], trees.predict(xgboost.DMatrix(x[train:])))
    print(f"  coefficients differ by {error:.1g}; AUC {results['trees']['metrics']['auc']:.4f} against {auc:.4f}")
    return seconds


def measure(count: int, runs: int, *, masks: bool) -> None:
    rows = table(count)
    ours = defaultdict(list)
    theirs = defaultdict(list)
    with TemporaryDirectory() as name:
        folder = Path(name)
        for site in range(SITES):
            rows.iloc[site::SITES].to_parquet(folder / f"{site}.parquet", index=False)
        for run in range(runs):
            output = metisfl.run(federation(folder, masks=masks), output=folder / f"run{run}", progress=False).folder
            log = (output / "logs/controller.log").read_text()
            for analysis, seconds in re.findall(r"analysis (\w+) has its result after .* in ([\d.]+) s", log):
                ours[analysis].append(float(seconds))
            for analysis, taken in pooled(rows, json.loads((output / "results.json").read_text())).items():
                theirs[analysis].append(taken)
    for analysis, library in (("odds", "statsmodels"), ("trees", "XGBoost")):
        own = statistics.median(ours[analysis])
        other = statistics.median(theirs[analysis])
        print(f"{count:>9,} rows  {analysis:<6} {own:6.2f} s  {library:<12} {other:6.2f} s  ratio {own / other:.2f}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="*", type=int, default=[100_000, 1_000_000])
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--masks", action="store_true")
    arguments = parser.parse_args()
    for size in arguments.rows:
        measure(size, arguments.runs, masks=arguments.masks)
