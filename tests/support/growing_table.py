"""A noisy table that grows and drifts from month to month, and the loss of a model on its held-out rows."""

from pathlib import Path

import numpy as np
import pandas as pd

import metisfl
from metisfl.spec import load_federation
from metisfl_learner.tables.split import TableSplit
from metisfl_learner.tables.splitting import Share
from metisfl_reader.digests import row_digests
from metisfl_reader.options import FileOptions
from metisfl_reader.reading import read_rows

MONTHS = {"january": 600, "february": 800, "march": 1600}


def write_month(file: Path, rows: int) -> None:
    random = np.random.default_rng(0)
    most = max(MONTHS.values())
    table = pd.DataFrame(random.normal(size=(most, 12)) + np.linspace(0, 1, most)[:, None]).round(3).add_prefix("lab")
    table["relapse"] = np.where(table.lab0 - table.lab1 + random.normal(0, 1.7, most) > 0, "yes", "no")
    table[:rows].to_csv(file, index=False)


def held_out_loss(model: Path, project: Path, file: Path) -> float:
    """Return the log loss of the model's predictions for the rows of `file` that learners hold out."""
    table = load_federation(project / "federation.yaml").spec.table
    rows = read_rows(file, table.columns, FileOptions(), print, identify=lambda *cells: row_digests(*cells, None))
    answers = file.with_name("answers.csv")
    metisfl.predict(model, file, answers, project=project)
    risks = pd.read_csv(answers)["probability of yes"]
    losses = -np.log(np.where(pd.read_csv(file).relapse == "yes", risks, 1 - risks))
    return losses[TableSplit.of(rows, table, Share(0, 0.2)).test].mean()
