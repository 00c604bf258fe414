"""Prepares new rows for a trained model exactly as its learners prepared theirs."""

from __future__ import annotations

import os
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl import logs
from metisfl.tables.preparation import Preparation
from metisfl.wire.model_files import read_preparation
from metisfl_learner.tables.options import FileOptions
from metisfl_learner.tables.reading import read_rows


def read_inputs(model: str | os.PathLike[str], source: Any, **options: Any) -> NDArray[np.float32]:
    """The inputs for the model in the safetensors file `model`: an array of shape (rows, features), with one row for
    each row of `source` that is not empty.

    `source` and `options` are those of `LearnerContext.table`. The target column is not needed. Raises OSError, and
    ValueError if the model was not trained on a table, or the table does not match its declaration.
    """
    stored = read_preparation(model)
    if not stored:
        raise ValueError(f"{model} was not trained with spec.table, so it does not say how to prepare a table")
    preparation = Preparation.model_validate_json(stored)
    rows = read_rows(source, preparation.table.inputs, FileOptions(**options), logs.logger(__name__).info)
    return rows.inputs(preparation, np.arange(len(rows.numbers)))
