"""Intervals for the metrics of which a result has only bounds. Pure.

The limits of an ordinary interval would give the hidden count. These hold for every count within the bounds instead.
"""

import math
from collections.abc import Mapping, Sequence

from metisfl.api.documents import Estimate, ValidationDocument
from metisfl.metrics.bounds import AT_LEAST, AT_MOST, Cells, bounded_names, without_needless_bounds
from metisfl.metrics.intervals import OF_COUNTS, student_quantile

type Limits = tuple[float, float]


def widened(
    document: ValidationDocument, metrics: Mapping[str, float], extremes: Sequence[Cells]
) -> ValidationDocument:
    """Return the validation with the bounds among the result's `metrics` in the place of the exact estimates.

    Both bounds of a metric get the same interval. `extremes` are the result of `extreme_cells`.
    """
    overall = document.overall
    if overall is None:
        return document
    replaced = OF_COUNTS if extremes else bounded_names(metrics).union(document.revealing)
    # A person's examples count as one, because how alike they are could give a count too.
    weight = (document.persons or overall.examples) / overall.examples

    estimates = {name: each for name, each in overall.metrics.items() if name not in replaced}
    for name in sorted(replaced & overall.metrics.keys()):
        shown = _shown(name, metrics, extremes)
        if not shown:
            continue
        least, most = min(shown.values()), max(shown.values())
        if name == "accuracy":
            persons = weight * overall.examples
            lower, upper = _wilson(least, persons)[0], _wilson(most, persons)[1]
        elif extremes:
            worst, best = extremes
            lower, upper = _limits(name, worst, weight)[0], _limits(name, best, weight)[1]
        else:
            lower, upper = _rounded_outwards(overall.metrics[name], least, most)
        for label, value in without_needless_bounds(shown).items():
            estimates[label] = Estimate(value=value, lower=min(lower, least), upper=max(upper, most), error=0.0)

    subgroups = [
        row.model_copy(update={"metrics": {name: each for name, each in row.metrics.items() if name not in replaced}})
        for row in document.subgroups
    ]
    fields = {
        "overall": overall.model_copy(update={"metrics": estimates}),
        "subgroups": subgroups,
        "revealing": sorted(name for name in estimates if name in replaced or name not in overall.metrics),
    }
    note = "the exact numbers of right and wrong answers would give a small count, so their metrics have bounds or are "
    return document.model_copy(update=fields).with_note(note + "rounded, and their intervals are widened to match")


def _shown(name: str, metrics: Mapping[str, float], extremes: Sequence[Cells]) -> dict[str, float]:
    """Return what may be shown of a metric: its value, its bounds, or both."""
    shown = {label: metrics[label] for label in (name, name + AT_LEAST, name + AT_MOST) if label in metrics}
    if shown or not extremes or name == "accuracy":
        return shown
    least, most = (cells.metrics[name] for cells in extremes)
    return {name: least} if least == most else {name + AT_LEAST: least, name + AT_MOST: most}


def _limits(name: str, cells: Cells, weight: float) -> Limits:
    """Return the interval that a metric would have with these cells."""
    if name == "f1":
        # F1 rises with the share of the detected examples among all that are not cleared.
        total = sum(cells) - cells.cleared
        lower, upper = (2 * share / (1 + share) for share in _wilson(cells.detected / total, weight * total))
        return lower, upper
    part, total = cells.shares[name]
    return _wilson(part / total, weight * total) if total else (0.0, 1.0)


def _wilson(share: float, count: float) -> Limits:
    """Return the score interval of Wilson (JASA 22:209, 1927) for a share of `count` independent examples."""
    prior = student_quantile(math.inf) ** 2 / count
    centre = (share + prior / 2) / (1 + prior)
    margin = math.sqrt(prior * share * (1 - share) + prior**2 / 4) / (1 + prior)
    return max(centre - margin, 0.0), min(centre + margin, 1.0)


def _rounded_outwards(exact: Estimate, least: float, most: float) -> Limits:
    """Return the limits of a mean over classes, which are no finer than its bounds."""
    steps = round(1 / (most - least)) if most > least else 10
    return math.floor(exact.lower * steps) / steps, math.ceil(exact.upper * steps) / steps
