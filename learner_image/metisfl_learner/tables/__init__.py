"""This module reads a site's table as `spec.table` declares it (docs/tables/columns.md). Use `read_inputs` to read new
rows for prediction.
"""

# `metisfl_reader` reads the file, `split` divides its rows, and `table` builds the model's inputs. They need the
# optional dependencies of the pip extra `tables`, so they are imported on first use.

from typing import TYPE_CHECKING, Any

from metisfl.host.extras import TABLES, lacking

if TYPE_CHECKING:
    from metisfl_learner.tables.new_rows import NewRows
    from metisfl_learner.tables.prediction import read_inputs, read_new_rows
    from metisfl_learner.tables.table import Examples, Table
    from metisfl_reader.texts import HashedText, RawText

__all__ = ["Examples", "HashedText", "NewRows", "RawText", "Table", "read_inputs", "read_new_rows"]


def __getattr__(name: str) -> Any:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    if problem := lacking("tables", *TABLES):
        raise ImportError(f"{name} {problem}")
    from metisfl_learner.tables import prediction, table
    from metisfl_reader import texts

    return next(getattr(module, name) for module in (table, texts, prediction) if hasattr(module, name))
