"""The data and the federations of the compared jobs. They use only fields that 0.7.0 has."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

SITES = ("a", "b", "c")

_COLUMNS = {
    "arm": {"type": "Category", "values": ["control", "treated"]},
    "age": {"min": "18", "max": "100"},
    "stage": {"type": "Category", "values": ["I", "II", "III"]},
    "relapse": {"type": "Category", "values": ["0", "1"]},
    "days": {"max": "70"},
    "died": {},
}
_LOGISTIC = {"type": "Glm", "family": "Binomial", "outcome": "relapse", "terms": ["arm", "age"]}
_SURVIVAL = {"time": "days", "event": "died"}
_ANALYSES = {
    "analyses": [
        {"name": "baseline", "type": "Table", "by": "arm", "columns": ["age"]},
        {"name": "odds", **_LOGISTIC},
        {"name": "curves", "type": "KaplanMeier", "by": "arm", "timeStep": "7", **_SURVIVAL},
        {"name": "hazards", "type": "Cox", "terms": ["arm", "age"], **_SURVIVAL},
        {"name": "risk", "type": "BoostedTrees", "outcome": "relapse", "terms": ["arm", "age"], "trees": 1},
    ],
    "performance": [{"name": "scored", **_LOGISTIC, "performance": True}],
    "subgroups": [{"name": "by-stage", **_LOGISTIC, "subgroups": {"of": "arm", "by": "stage"}}],
}
"""A site refuses a study as a whole, so what policies often refuse has a study of its own."""

_SMALL_COUNTS = {"name": "stages", "type": "Table", "by": "arm", "columns": ["stage"]}
MASKS = {"secureAggregation": {"type": "Masks"}}


def write_tables(folder: Path) -> None:
    """Write a file for each site. Stage III has one patient at site `a`, and is a small count in all."""
    for number, site in enumerate(SITES):
        random, rows = np.random.default_rng(number), 200 + 20 * number
        treated, age = random.integers(0, 2, rows), random.integers(30, 80, rows)
        risk = (age - 55) / 15 - 0.6 * treated
        days = np.ceil(random.exponential(40 * np.exp(-risk / 2))).astype(int)
        table = {
            "patient": [f"{site}{row}" for row in range(rows)],
            "arm": np.where(treated, "treated", "control"),
            "age": age,
            "stage": ["III" if site == "a" else "I", *random.choice(["I", "II"], rows - 1)],
            "relapse": (random.logistic(size=rows) < risk).astype(int),
            "days": np.minimum(days, 70),
            "died": (days < 70).astype(int),
        }
        pd.DataFrame(table).to_csv(folder / f"{site}.csv", index=False)


def _federation(columns: list[str], table: dict[str, Any], **spec: Any) -> dict[str, Any]:
    table = {"columns": [{"name": name, **_COLUMNS[name]} for name in columns], "minCount": 11, **table}
    groups = [{"name": site, "parameters": {"data": f"{site}.csv"}} for site in SITES]
    spec = {"table": table, "learnerGroups": groups, "selection": {"minLearners": len(SITES)}, **spec}
    return {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "trial"}, "spec": spec}


def training(table: dict[str, Any] | None = None, **spec: Any) -> dict[str, Any]:
    return _federation(
        ["age", "stage", "relapse"],
        {"target": "relapse", **(table or {})},
        learner={"entrypoint": "learner:HospitalLearner"},
        training={"batchSize": 16, "seed": 1},
        termination={"maxRounds": 2},
        **spec,
    )


def analyses(entries: list[dict[str, Any]] | None = None, **spec: Any) -> dict[str, Any]:
    """A study that declares only the columns that its analyses name. By default, it has all analyses."""
    entries = entries or [*(entry for each in _ANALYSES.values() for entry in each), _SMALL_COUNTS]
    return _federation([name for name in _COLUMNS if repr(name) in repr(entries)], {}, analyses=entries, **spec)


def studies_for(policy: dict[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the names and federations of the studies that have the protection and the types that a policy names."""
    if budget := policy.get("differentialPrivacy"):
        table = {"statistics": "Private"} | ({"person": "patient"} if "unit" in budget else {})
        noise = {"epsilon": "3", "metrics": "Private"} | ({"unit": budget["unit"]} if "unit" in budget else {})
        yield "private training", training(table, privacy={"differentialPrivacy": noise})
        return
    protections = {"with masks": {"privacy": MASKS}}
    if "secureAggregation" not in policy:
        protections["without masks"] = {}
    for protection, spec in protections.items():
        yield f"training {protection}", training(**spec)
        for name, entries in _ANALYSES.items():
            if allowed := [entry for entry in entries if entry["type"] in policy.get("analyses", ())]:
                yield f"{name} {protection}", analyses(allowed, **spec)
