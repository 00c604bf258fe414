"""The metrics and the most important features of boosted trees. Pure."""

from collections.abc import Iterator

from metisfl.api.analyses import (
    TreesResult,
)
from metisfl.api.views import (
    Bar,
    BarChart,
    Block,
    Note,
)
from metisfl.text import plural
from metisfl_analyses.digits import digits_of, fixed
from metisfl_analyses.presenting import (
    Rows,
    feature_title,
    outcome_title,
    table,
    with_counts,
)

_MAX_ROWS = 10
_MAX_BARS = 20


def heading(result: TreesResult) -> str:
    counts = {"training row": result.rows, "held-out row": result.held_out_rows}
    return with_counts(
        f"{plural(result.trees, 'boosted tree')}; outcome {outcome_title(result.outcome, result)}", **counts
    )


def blocks(result: TreesResult) -> Iterator[Block]:
    """Yield the held-out metrics, and the most important features as a table and as bars."""
    if result.metrics:
        metrics = [f"{name} {digits_of(result).coefficient(value)}" for name, value in result.metrics.items()]
        yield Note(text=f"on the held-out rows: {', '.join(metrics)}")

    features = sorted(result.importance.items(), key=lambda name_and_share: -name_and_share[1])
    bars = [
        Bar(label=feature_title(result, name), value=share, text=f"{fixed(100 * share, 1)} %")
        for name, share in features
    ]
    rows = [[bar.label, bar.text] for bar in bars[:_MAX_ROWS]]
    yield from table(["feature", "share of the gain"], rows, replaces_figure=True)
    if len(bars) > _MAX_ROWS:
        yield Note(
            text=f"the {_MAX_ROWS} most important of {len(bars)} features; the CSV file has all", replaces_figure=True
        )
    if bars:
        which = f"The {_MAX_BARS} most important of {len(bars)} features" if len(bars) > _MAX_BARS else "The features"
        yield BarChart(bars=bars[:_MAX_BARS], caption=f"{which}, by their share of the gain of all splits.")


def files(result: TreesResult) -> Iterator[tuple[str, Rows]]:
    yield "", [{"feature": name, "importance": share} for name, share in result.importance.items()]
    yield "metrics", [{"metric": name, "value": value} for name, value in result.metrics.items()]
