"""The file of a data set's record that says with which sites each model's metrics may be added up.

A study that starts from another one's result evaluates the same model on the same rows. If it had one site more or
less, the difference of the two totals would be that site's own metrics.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from metisfl.sites.budget_file import read_checked, write_checked

KEY = "models"


class TotalledModel(NamedTuple):
    sites: list[str]
    """The aliases of the sites in the totals of the first federation that has evaluated the model."""

    is_trained: bool
    """Whether that federation has trained it. Unrelated studies can have the same initial model."""


def models_of(stored: Any) -> dict[str, TotalledModel]:
    """Parse a file's JSON. Raises ValueError, TypeError and AttributeError."""
    return {digest: TotalledModel(list(map(str, sites)), bool(trained)) for digest, (sites, trained) in stored.items()}


def read_models(file: Path) -> dict[str, TotalledModel]:
    """Return the models by their digests. Raises RecordError."""
    return read_checked(file, KEY, models_of) or {}


def add_models(file: Path, models: Mapping[str, TotalledModel]) -> None:
    """Add the models that the file lacks. The caller holds the record's lock. Raises RecordError."""
    write_checked(file, KEY, {**models, **read_models(file)})
