"""What the views of all types of analyses share: titles, tables, and the description of weights. Pure."""

from collections.abc import Iterator, Sequence
from typing import Any

from pydantic import BaseModel

from metisfl.api.analyses import (
    BuiltInResult,
    ColumnLabel,
    RegressionResult,
    SurvivalResult,
    TableResult,
    TreesResult,
)
from metisfl.api.flow import Exclusion
from metisfl.api.views import (
    Block,
    Note,
    TextRow,
    TextTable,
)
from metisfl.text import plural
from metisfl_analyses.digits import HIDDEN, fixed

type Rows = list[dict[str, Any]]
"""A table with all digits, for a CSV file or a data frame. Columns have the names of the fields in results.json."""


def table(
    titles: Sequence[str], rows: Sequence[list[str] | TextRow], *, replaces_figure: bool = False
) -> list[TextTable]:
    """Return a list with the table, or an empty list if it has no rows."""
    if not rows:
        return []
    text_rows = [row if isinstance(row, TextRow) else TextRow(cells=row) for row in rows]
    return [TextTable(titles=list(titles), rows=text_rows, replaces_figure=replaces_figure)]


def excluded_lines(excluded: Sequence[Exclusion]) -> Iterator[str]:
    for exclusion in excluded:
        rows = "fewer than minCount rows" if exclusion.rows is None else plural(exclusion.rows, "row")
        yield f"excluded {rows}: {exclusion.reason}"


def weighting_suffix(result: RegressionResult | SurvivalResult) -> str:
    """Return the words that a heading gets if the analysis is weighted, or an empty string."""
    return "" if result.weighting is None else f", weighted ({result.weighting.estimand})"


def weighting_blocks(result: BuiltInResult) -> Iterator[Block]:
    """Yield a description of the weights, and each column's balance before and after weighting."""
    if (weighting := result.weighting) is None:
        return
    treated = value_label(result, weighting.treatment, weighting.treated_value)
    yield Note(
        text=f"{weighting.estimand} weights for {column_title(result, weighting.treatment)}={treated} "
        f"from {weighting.model}: "
        f"{fixed(weighting.effective_treated, 0)} treated and {fixed(weighting.effective_untreated, 0)} untreated "
        "effective rows; counts are not weighted"
    )
    rows = []
    for balance in weighting.balance:
        title = column_title(result, balance.column)
        if balance.value is not None:
            title += f"={value_label(result, balance.column, balance.value)}"
        rows.append([title, smd_cell(balance.before), smd_cell(balance.after)])
    yield from table(["balance", "SMD before", "SMD after"], rows)


def smd_cell(value: float | None) -> str:
    """Format a standardised mean difference (SMD), which may be hidden."""
    return HIDDEN if value is None else fixed(value, 2)


def feature_title(result: RegressionResult | TreesResult, name: str) -> str:
    """Return the title of a feature. `name` is a column or column=value, and both may contain an equals sign."""
    candidates = [column for column in result.labels if name == column or name.startswith(f"{column}=")]
    column = max(candidates, key=len, default=name)
    if column == name:
        return column_title(result, column)
    value = name.removeprefix(f"{column}=")
    return f"{column_title(result, column)}={value_label(result, column, value)}"


def term_title(result: RegressionResult, name: str) -> str:
    """Return the title of a term. The name of an interaction joins its features with colons."""
    if name in result.labels:
        return column_title(result, name)
    return ":".join(feature_title(result, part) for part in name.split(":"))


def outcome_title(column: str, result: RegressionResult | SurvivalResult | TreesResult) -> str:
    """Return the title of an outcome column. For one with two values, add which is compared against which."""
    title = column_title(result, column)
    if result.event_value is None or result.event_reference is None:
        return title
    event = value_label(result, column, result.event_value)
    return f"{title} = {event} against {value_label(result, column, result.event_reference)}"


def column_title(result: BuiltInResult, column: str) -> str:
    """Return the column's label and unit, as a paper would print them."""
    declared = result.labels.get(column, ColumnLabel())
    label = declared.label or column
    return f"{label} ({declared.unit})" if declared.unit else label


def value_label(result: BuiltInResult, column: str | None, value: str) -> str:
    """Return the label of a value of the column, or the value itself if it has none."""
    return result.labels.get(column or "", ColumnLabel()).value_labels.get(value, value)


def with_counts(what: str, **counts: int | None) -> str:
    """Return `what`, followed by the counts that are known. Each keyword is the singular noun for its count."""
    counts_text = ", ".join(plural(count, noun) for noun, count in counts.items() if count is not None)
    return f"{what}; {counts_text}" if counts_text else what


def heading_of_groups(what: str, result: TableResult | SurvivalResult) -> str:
    """Return `what`, followed by the result's exact or rounded number of rows."""
    if result.rounded_rows is None:
        return with_counts(what, row=result.rows)
    return f"{what}; ≈{plural(result.rounded_rows, 'row')}"


def label_fields(result: RegressionResult | TableResult | SurvivalResult, column: str | None) -> dict[str, Any]:
    """Return the label and the unit of a column, which are None if it declares none."""
    return fields_of(result.labels.get(column or "", ColumnLabel()), "value_labels")


def fields_of(document: BaseModel, *without: str) -> dict[str, Any]:
    """Return a document's fields under their names in JSON, except those named in `without`."""
    return document.model_dump(by_alias=True, exclude=set(without))
