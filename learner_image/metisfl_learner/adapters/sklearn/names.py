"""The input names of an estimator or a pipeline: see `metisfl.wire.input_names`."""

from collections.abc import Iterator
from typing import Any

from sklearn.compose import ColumnTransformer
from sklearn.pipeline import FeatureUnion, Pipeline
from sklearn.preprocessing import FunctionTransformer

from metisfl.wire.input_names import CLASSES, COLUMNS
from metisfl_learner.adapters.columns import check_same_columns, columns_of
from metisfl_learner.learner import Array


def input_names(model: Any, x: Any, classes: Array | None) -> dict[str, list[Any]]:
    """Return the input names of a prepared model and its inputs. Lists that do not apply are left out."""
    named_steps = model.steps[:-1] if isinstance(model, Pipeline) else []
    steps = [step for _, step in named_steps]
    fitted = [part for step in steps for part in _parts(step)]
    names: dict[str, list[Any]] = {
        COLUMNS: _columns_by_position(steps, x),
        CLASSES: [] if classes is None else list(classes),
        "selected columns": [name for part in fitted for name in _selected_columns(part)],
        "categories": [value for part in fitted for values in getattr(part, "categories_", ()) for value in values],
        "vocabulary": [word for part in fitted for word in _vocabulary(part)],
    }
    return {kind: values for kind, values in names.items() if values}


def in_order_of(train: Any, test: Any) -> Any:
    """Return the table `test` with its columns in the order of those of `train`.

    Raises ValueError if the two tables have different columns.
    """
    train_columns = columns_of(train)
    test_columns = columns_of(test)
    if test_columns != train_columns and sorted(test_columns) == sorted(train_columns):
        return test[train_columns]
    check_same_columns(train_columns, test_columns)
    return test


def _columns_by_position(steps: list[Any], x: Any) -> list[str]:
    """Return the columns whose order matters. Leading steps may select them by name from tables that differ between
    sites."""
    for step in steps:
        if isinstance(step, ColumnTransformer):
            return []
        if not isinstance(step, FunctionTransformer):
            break
        selected = step.transform(x)
        if not columns_of(selected):
            break
        x = selected
    return columns_of(x)


def _parts(step: Any) -> Iterator[Any]:
    """Yield a transformer and all that it contains."""
    yield step
    if isinstance(step, ColumnTransformer):
        inner = step.transformers_
    elif isinstance(step, FeatureUnion):
        inner = step.transformer_list
    else:
        inner = step.steps if isinstance(step, Pipeline) else ()
    for _, part, *_ in inner:
        yield from _parts(part)


def _selected_columns(step: Any) -> list[str]:
    """Return the columns that a ColumnTransformer uses, in the order of its output."""
    if not isinstance(step, ColumnTransformer) or not hasattr(step, "feature_names_in_"):
        return []
    indices = step._transformer_to_input_indices
    used_parts = [name for name, part, _ in step.transformers_ if part != "drop"]
    return [step.feature_names_in_[index] for name in used_parts for index in indices[name]]


def _vocabulary(step: Any) -> list[str]:
    positions = getattr(step, "vocabulary_", {})
    return sorted(positions, key=positions.__getitem__)
