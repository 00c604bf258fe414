"""The names of columns, for adapters that take data frames and use their columns by position."""

from collections.abc import Mapping
from typing import Any

from metisfl.wire.input_names import COLUMNS, NameList


def columns_of(x: Any) -> list[str]:
    """Return the names of a table's columns; empty for other inputs. As in scikit-learn, only strings are names."""
    columns = list(getattr(x, "columns", ()))
    return columns if all(isinstance(name, str) for name in columns) else []


def check_same_columns(train: list[str], test: list[str]) -> None:
    """Raise ValueError if the training and the test data both have column names, and the names or their order
    differ."""
    if train and test and train != test:
        difference = NameList.of(train, as_text=True).difference(NameList.of(test, as_text=True))
        raise ValueError(f"test has other columns than train: {difference}")


def column_names(train: Any, test: Any) -> dict[str, list[str]]:
    """Return the column names of the examples' tables, in the form of `Learner.input_names`.

    The examples are a tuple, list or dictionary of tables and arrays. Raises ValueError if the held-out tables have
    other columns than the training tables.
    """
    train_columns = _columns_of_all_tables(train)
    test_columns = _columns_of_all_tables(test)
    check_same_columns(train_columns, test_columns)
    names = train_columns or test_columns
    return {COLUMNS: names} if names else {}


def _columns_of_all_tables(examples: Any) -> list[str]:
    """Return the names of the columns of all tables with several columns in a tuple, list or dictionary."""
    if isinstance(examples, Mapping):
        examples = [examples[key] for key in sorted(examples)]
    tables = map(columns_of, examples) if isinstance(examples, tuple | list) else ()
    # A single column, such as the targets, cannot be in the wrong place.
    return [name for columns in tables if len(columns) > 1 for name in columns]
