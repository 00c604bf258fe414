"""Prepares new rows for a trained model exactly as its learners prepared theirs."""

import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl import logs
from metisfl.spec.derived import Recipe, input_columns, recipe_of
from metisfl.tables.preparation import Preparation
from metisfl.wire.model_files import PREPARATION_FILE, read_preparation
from metisfl_learner.tables.new_rows import NewRows
from metisfl_reader.clipping import CLIPPED, read_clipped
from metisfl_reader.derivation import Derivation
from metisfl_reader.errors import TableError
from metisfl_reader.options import PREFIX, FileOptions
from metisfl_reader.reading import TableRows, read_rows


def read_inputs(
    model: str | os.PathLike[str],
    source: Any,
    *,
    parameters: Mapping[str, str] | None = None,
    strict: bool = True,
    **options: Any,
) -> NDArray[np.float32]:
    """Read a table, and return the inputs for a trained model. The result is an array of shape (rows, features), with
    one row for each row of `source` that is not empty. `model` is a safetensors file, or the folder that
    `metisfl model export` or `metisfl run` has written. With columns of type Text, the result is a list, as in
    `Examples.x`.

    `source` and `options` have the same meaning as in `LearnerContext.table`. `parameters` takes the learner parameters
    that say how to parse the file, such as `{"table.missing.chol": "0"}`. If you set such parameters for training, pass
    them again here, because they are not stored with the model. The target column is not needed. The function computes
    the columns of `spec.derived`, but does not apply the row filter `spec.where`.

    With `strict=False`, an undeclared value in a categorical column is treated as missing, and a number outside its
    column's `min` and `max` is clipped to that range. A warning gives the number of such values in each column.

    Raises OSError if a file cannot be read. Raises ValueError if the model was not trained on a table, or if `source`
    does not match the `spec.table` with which the model was trained.
    """
    inputs: NDArray[np.float32] = _prepare_new_rows(
        model, source, parameters, options, strict=strict, keep_unused=False
    ).x
    return inputs


def read_new_rows(
    model: str | os.PathLike[str],
    source: Any,
    *,
    parameters: Mapping[str, str] | None = None,
    strict: bool = True,
    **options: Any,
) -> NewRows:
    """This function works like `read_inputs`, but returns `NewRows`. Besides the inputs, they have what is needed to
    build the model, and to write its predictions to a file."""
    return _prepare_new_rows(model, source, parameters, options, strict=strict, keep_unused=True)


def _prepare_new_rows(
    model: str | os.PathLike[str],
    source: Any,
    parameters: Mapping[str, str] | None,
    options: Mapping[str, Any],
    *,
    strict: bool,
    keep_unused: bool,
) -> NewRows:
    """Read `source` and prepare it with the model's stored preparation, as `read_inputs` describes."""
    stored = _stored_preparation(Path(model))
    if not stored:
        raise ValueError(f"{model} was not trained with spec.table, so it does not say how to prepare a table")
    preparation = Preparation.model_validate_json(stored)
    table = preparation.table

    log = logs.logger(__name__).warning
    file_options = FileOptions(**options).overridden_by(parameters or {})
    training_recipe = recipe_of(table)
    recipe = Recipe(table=training_recipe.table, derived=training_recipe.derived)  # It lacks `spec.where`.
    inputs = input_columns(table)
    needed = recipe.behind(inputs)
    sources = [column for column in recipe.table.columns if column.name in needed]
    clips = table.is_private or not strict

    try:
        read: Callable[..., TableRows] = read_clipped if clips else read_rows
        rows = read(source, sources, file_options, log, others=[*recipe.columns, table.person], keep_unused=keep_unused)
    except TableError as error:
        if f"parameter {PREFIX}" in str(error).replace("'", ""):
            error.add_note("Give parameters as in read_inputs(model, source, parameters={'table.NAME': 'VALUE'}).")
        raise
    for _, message, private in rows.warnings:
        if message == CLIPPED:  # The reader has logged the others.
            log(f"{message} ({private})")
    return NewRows(Derivation(rows, recipe, clips=clips).table(inputs), preparation)


def _stored_preparation(model: Path) -> str:
    """Return the preparation that is stored with a model, as JSON; empty if there is none. `model` can also be an
    export's folder, or any file in it."""
    exported = (model if model.is_dir() else model.parent) / PREPARATION_FILE
    file = model / "model.safetensors" if model.is_dir() else model
    # A model's own preparation comes first, as it may have been copied into the folder of another one's export.
    own_preparation = read_preparation(file) if file.suffix == ".safetensors" and file.is_file() else ""
    if own_preparation:
        return own_preparation
    if model.exists() and exported.is_file():
        return exported.read_text(encoding="utf-8")
    return "" if model.is_dir() else read_preparation(file)
