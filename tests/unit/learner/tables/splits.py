"""A table of patients, and the rows that a learner holds out of it."""

import numpy as np
import pandas as pd

from metisfl import logs
from metisfl.spec.table import TableSpec
from metisfl_learner.learner import LearnerContext, PartitionPlace
from metisfl_learner.tables.access import TableAccess

N = {"name": "n"}
SEX = {"name": "sex", "type": "Category", "values": ["f", "m"]}
PLAIN = {"scaling": "None", "statistics": "Disabled"}


def patients(rows=400, seed=0):
    chance = np.random.default_rng(seed)
    return pd.DataFrame(
        {
            "n": np.arange(rows),
            "id": [f"Pä{number}" for number in chance.integers(rows // 4, size=rows)],
            "dose": np.where(chance.random(rows) < 0.1, np.nan, chance.lognormal(3, 4, rows).round(3)),
            "costs": chance.integers(-5000, 3_000_000, rows),
            "sex": chance.choice(["f", "m"], rows),
            "smoker": chance.random(rows) < 0.3,
            "day": pd.Timestamp("2020-01-01") + pd.to_timedelta(chance.integers(900, size=rows), unit="D"),
        }
    )


def context_of(columns=(N,), access=None, parameters=None, **fields):
    declared = TableSpec.model_validate({"columns": list(columns), **PLAIN, **fields})
    tables = TableAccess(declared.model_dump_json(by_alias=True), **access or {})
    return LearnerContext("a-0", "f", parameters or {}, PartitionPlace(0, 1), None, logs.logger("test"), tables=tables)


def held_out(source, context=None, **arguments):
    return set((context or context_of()).table(source, **arguments).test.x[:, 0].astype(int).tolist())
