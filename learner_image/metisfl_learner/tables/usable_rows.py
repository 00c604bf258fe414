"""Counts the rows of a table that can be trained on or held out. Like `access`, this module imports neither pandas nor
pydantic until a table is read."""

from typing import TYPE_CHECKING, NamedTuple

import numpy as np

if TYPE_CHECKING:
    from metisfl.spec.table import TableSpec
    from metisfl_reader.reading import TableRows


class Taken(NamedTuple):
    """Says that a learner's code was handed `rows` of `usable` rows. `without_target` further ones may be reported."""

    rows: int = 0
    usable: int = 0
    without_target: int = 0

    def plus(self, rows: int, usable: int, without_target: int = 0) -> Taken:
        return Taken(self.rows + rows, self.usable + usable, self.without_target + without_target)


def count_usable(rows: TableRows, spec: TableSpec) -> int:
    """Return how many rows of a whole file meet `spec.where` and have all `required_columns`."""
    from metisfl.spec.derived import recipe_of
    from metisfl.tables.preparation import is_missing
    from metisfl_learner.tables.split import required_columns
    from metisfl_reader.derivation import Derivation

    # `clips` keeps an invalid value from raising here. The learner whose partition has that row reports it.
    derivation = Derivation(rows, recipe_of(spec), clips=True)
    is_usable = derivation.selection.kept
    for name in required_columns(spec):
        is_usable = is_usable & ~is_missing(derivation.evaluation.column(name))
    return int(np.count_nonzero(is_usable))


def varies(rows: TableRows, spec: TableSpec, column: str) -> bool:
    """Return whether a column has different values in the rows of a whole file that meet `spec.where`."""
    from metisfl.spec.derived import recipe_of
    from metisfl.tables.preparation import is_missing
    from metisfl_reader.derivation import Derivation

    recipe = recipe_of(spec)
    if column in rows.columns and not recipe.where:  # A derivation takes long if the table is wide.
        values = rows.columns[column]
    else:
        derivation = Derivation(rows, recipe, clips=True)
        values = derivation.evaluation.column(column)[derivation.selection.kept]
    return len(np.unique(values[~is_missing(values)])) > 1
