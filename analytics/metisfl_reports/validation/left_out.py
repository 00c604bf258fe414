"""Pools the metrics of sites that were each left out of a training (internal-external cross-validation). Pure.

The random-effects mean has the interval of Hartung and Knapp (Statistics in Medicine 20:1771, 2001), which is never
made narrower than the sites' own errors allow. The range at a new site is that of Higgins, Thompson and Spiegelhalter
(Journal of the Royal Statistical Society A 172:137, 2009).
"""

import math
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

from metisfl.api.documents import Estimate, ValidationRow
from metisfl.api.views import Block, Note, ResultView
from metisfl.metrics.intervals import scale_of
from metisfl.text import listed, plural
from metisfl_analyses.distributions import critical_value
from metisfl_analyses.regression.heterogeneity import variance_between
from metisfl_reports.validation.view import estimates_table, forest_plot, metric_names

SITES_FOR_RANGE = 5
_POOLED = ("auc", "calibration_slope", "observed_expected", "rmse", "r2")
"""The metrics that depend on no threshold, and so reveal no count."""


class Pooled(NamedTuple):
    mean: Estimate
    new_site: Estimate | None
    """The range of the true value at a new site, from SITES_FOR_RANGE sites on."""


def pooled(name: str, estimates: Sequence[Estimate]) -> Pooled | None:
    """Return the random-effects estimate of a metric, or None for fewer than two sites."""
    if len(estimates) < 2:
        return None
    scale = scale_of(name)
    values, variances = np.transpose([_on_scale(name, each) for each in estimates])
    sites = len(values)
    weights = 1 / variances
    q = weights @ (values - np.average(values, weights=weights)) ** 2
    between = float(variance_between(q, sites, weights.sum(), weights @ weights))

    weights = 1 / (variances + between)
    mean = float(np.average(values, weights=weights))
    variance = max(1.0, weights @ (values - mean) ** 2 / (sites - 1)) / weights.sum()

    def estimate(error: float, freedom: int) -> Estimate:
        lower, upper = (scale.back(mean + sign * critical_value(freedom) * error) for sign in (-1, 1))
        return Estimate(value=scale.back(mean), lower=lower, upper=upper, error=error)

    # The variance between a few sites is often estimated as 0, so the range takes one that they cannot rule out.
    largest_between = max(between, float(values.var(ddof=1) - variances.min()))
    new_site = estimate(math.sqrt(largest_between + variance), sites - 2) if sites >= SITES_FOR_RANGE else None
    return Pooled(estimate(math.sqrt(variance), sites - 1), new_site)


def _on_scale(name: str, estimate: Estimate) -> tuple[float, float]:
    """Return an estimate and its variance on the metric's scale.

    A share of 0 or 1 has no logit, and leaving it out would bias the mean. It counts as if half an example differed.
    """
    if estimate.error:
        value, lower, upper = estimate.numbers
        if value in (lower, upper):  # A site has rounded it, possibly to an end of the scale.
            value += ((lower + upper) / 2 - value) / 50
        return scale_of(name).forward(value), estimate.error**2
    examples = math.log(0.025) / math.log(1 - (estimate.upper - estimate.lower))
    return math.copysign(math.log(2 * examples + 1), estimate.value - 0.5), 2 + 1 / (examples + 0.5)


def pooled_names(sites: Sequence[ValidationRow]) -> list[str]:
    names = metric_names(sites)
    return [name for name in names if name in _POOLED] or [name for name in names if name == "accuracy"]


def pooled_rows(sites: Sequence[ValidationRow]) -> list[ValidationRow]:
    """Return the row of the pooled estimates, and that of the ranges at a new site, as far as there are any."""
    found = {
        name: pooled(name, [row.metrics[name] for row in sites if name in row.metrics]) for name in pooled_names(sites)
    }
    means = {name: each.mean for name, each in found.items() if each}
    ranges = {name: each.new_site for name, each in found.items() if each and each.new_site}
    examples = sum(row.examples for row in sites if row.metrics)
    rows = {"pooled": means, "at a new site": ranges}
    return [
        ValidationRow(label=label, examples=examples, events=None, metrics=rows[label]) for label in rows if rows[label]
    ]


def left_out_view(sites: Sequence[ValidationRow]) -> ResultView:
    """Return the table and the forest plots of these left-out sites."""
    heading = f"each of {plural(len(sites), 'site')}, with a model that was trained without it"
    return ResultView(heading=heading, blocks=list(_blocks(sites)))


def left_out_methods(sites: Sequence[ValidationRow]) -> str:
    """Return the paragraph on the method for a paper."""
    sentences = [
        f"In an internal-external cross-validation, each of {plural(len(sites), 'site')} was left out of the training "
        "in turn, and evaluated the model of the others."
    ]
    if withheld := [row.label for row in sites if not row.metrics]:
        sentences.append(f"Estimates were withheld at {listed(withheld, len(withheld))}.")
    rows = pooled_rows(sites)
    if rows:
        sentences.append(
            f"The estimates of {len(sites) - len(withheld)} sites were pooled on the scales of their intervals with "
            "random effects (DerSimonian and Laird), and the modified Hartung-Knapp interval."
        )
    if len(rows) > 1:
        sentences.append(
            "The range at a new site is a 95 % prediction interval with Student's t. Its variance between sites is the "
            "larger of that estimate and the sample variance of the sites' values less their smallest own variance."
        )
    return " ".join(sentences) + "\n"


def _blocks(sites: Sequence[ValidationRow]) -> Iterator[Block]:
    names, summaries = pooled_names(sites), pooled_rows(sites)
    yield from estimates_table("site", [*sites, *summaries], names)
    caption = "Each site with a model trained without it. Pooled: random effects, with the Hartung-Knapp interval."
    if len(summaries) > 1:
        caption += " At a new site: the prediction interval."
    yield from (forest_plot(name, sites, summaries, name, caption) for name in names)
    if withheld := [row.label for row in sites if not row.metrics]:
        yield Note(text=f"not pooled, because of too few events or no permission for intervals: {listed(withheld)}")
    if len(summaries) < 2:
        yield Note(text=f"the range to expect at a new site needs {SITES_FOR_RANGE} sites with an interval")
