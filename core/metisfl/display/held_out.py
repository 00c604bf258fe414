"""Says how the rows of a table are held out. Pure."""

from metisfl.spec import FederationSpec
from metisfl.spec.table import ColumnType


def held_out_text(spec: FederationSpec) -> str | None:
    """Return words such as "by person"; None if the federation does not divide a table to test a model."""
    table = spec.table
    if table is None or not spec.kind.facts.has_model:
        return None
    if table.time is not None:
        period = f"from {table.time.held_out_from} on"
        return f"by person and {period}" if table.person else period
    if spec.evaluates_only:
        return None
    how = "by person" if table.person else "at random"
    if any(column.type is ColumnType.DATE for column in table.columns):
        return (
            f"{how}, from the same period as the training rows, so the metrics do not describe a later period; for "
            "that, set table.time, or use `metisfl new --time COLUMN`"
        )
    return how
