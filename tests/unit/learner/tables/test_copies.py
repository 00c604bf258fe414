"""With `table.copiesTogether`, the declared columns decide which rows are held out."""

import numpy as np
import pandas as pd
import pytest

from metisfl_learner.tables.splitting import Splitting
from tests.unit.learner.tables.splits import SEX, N, context_of, held_out, patients

OPTIONAL = {"name": "weight", "optional": True, "min": "0", "max": "1"}


def oversampled():
    """Return 400 patients, each three times, with a number for each record."""
    rows = pd.concat([patients()] * 3, ignore_index=True)
    return rows.assign(record=np.arange(len(rows)))


@pytest.mark.parametrize("columns", [[N, SEX], [N, SEX, OPTIONAL]])
def test_copies_with_their_own_identifiers_stay_on_one_side(columns):
    table = context_of(columns, copiesTogether=True).table(oversampled())
    assert not set(table.train.x[:, 0]) & set(table.test.x[:, 0])
    assert 0.15 < len(table.test.x) / 1200 < 0.25


def test_columns_that_are_not_declared_move_no_row():
    def together(rows):
        return held_out(rows, context_of([N, SEX], copiesTogether=True))

    declared = patients()[["n", "sex"]]
    assert together(patients().assign(exported="july")) == together(declared) == held_out(declared)


def test_a_site_that_protects_its_training_rows_keeps_its_split():
    context = context_of([N, SEX], {"splitting": Splitting(by_all_cells=True)}, copiesTogether=True)
    rows = pd.concat([patients()] * 2)
    assert held_out(rows, context) == held_out(rows)
