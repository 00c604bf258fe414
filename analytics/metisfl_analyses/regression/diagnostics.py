"""Statistical faults of a fitted model. None of them is a rule on disclosure."""

from collections.abc import Iterator

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.api.analyses import Problem, ProblemReason
from metisfl.disclosure.counts import is_small
from metisfl.extensions.analysis import Arrays, Rows
from metisfl.spec.analyses import Errors
from metisfl_analyses.built_in import (
    Floats,
    effective_rows,
    listed,
    power_sums,
)
from metisfl_analyses.regression import newton, site_effects
from metisfl_analyses.regression.coding import Coding
from metisfl_analyses.regression.model import MOST_DIAGNOSED, Estimates, RegressionModel
from metisfl_analyses.regression.stages import (
    Fitting,
)

_EVENTS_PER_TERM = 10
"""The usual rule of thumb, below which estimates tend to be too large."""

_FEWEST_CLUSTERS = 30
"""With fewer persons, or half as many in a group that a term compares, clustered errors tend to be too small."""

_CLUSTERS = "cluster sizes by "


def pooling_sums(model: RegressionModel, score: Floats, information: Floats, stage: Fitting) -> dict[str, ArrayLike]:
    """Return a site's sums for the test in `confounding`. The first coefficient must be an intercept."""
    with_terms = model.is_small_enough_to_diagnose and not stage.is_only_pooled
    return site_effects.pooling_sums(score, information, with_terms=with_terms)


def confounding(
    model: RegressionModel, coding: Coding, totals: Arrays, fit: newton.Fit, dispersion: float, remedy: str
) -> list[Problem]:
    """Return a problem if differences between the sites confound a pooled model, or else an empty list.

    `fit` includes the hidden coefficients. `remedy` is the advice that the message gives.
    """
    if "site_excess" not in totals:
        return []
    dispersion = _dispersion_of_scores(totals, dispersion)

    if "within_score" not in totals:
        if model.is_small_enough_to_diagnose:
            cause = "a term varies at too few sites"
        else:
            cause = f"the model has more than {MOST_DIAGNOSED} terms"
        message = (
            "the sites' outcomes differ, which may confound the estimates; they were not compared with those "
            f"within the sites, because {cause}"
        )
        outcomes_differ = site_effects.outcomes_differ(totals, dispersion)
        return [Problem(reason=ProblemReason.SITES_CONFOUND, message=message)] if outcomes_differ else []

    would_move, would_vanish = site_effects.confounded(totals, fit, dispersion)
    confounded = (would_move | would_vanish)[model.hidden_coefficients :]
    if not (names := model.names(confounded & ~coding.hidden)):
        return []
    message = (
        f"the estimates of {listed(names)} include differences between the sites: within the sites, they would "
        f"differ by more than half a standard error, or not exist; {remedy} to adjust for the site"
    )
    return [Problem(reason=ProblemReason.SITES_CONFOUND, message=message, terms=names)]


def moved_by_sites(
    model: RegressionModel, coding: Coding, totals: Arrays, fit: newton.Fit, dispersion: float
) -> list[str]:
    """Return the shown terms of a pooled Glm whose estimates site intercepts would move."""
    if "within_score" not in totals:
        return []
    would_move, _ = site_effects.confounded(totals, fit, _dispersion_of_scores(totals, dispersion))
    return model.names(would_move & ~coding.hidden)


def _dispersion_of_scores(totals: Arrays, dispersion: float) -> float:
    """Return the factor on the variance of a site's score, which weights and clusters change."""
    return float(totals["meat"][0] / totals["information"][0]) if "meat" in totals else dispersion


def collinear(
    model: RegressionModel, stage: Fitting, estimates: Estimates, *, is_alone: bool
) -> tuple[NDArray[np.bool_], list[Problem]]:
    """Return a mask of the terms that have no estimate because they are collinear, and the problem that says so.

    If a whole column is dropped, the other terms keep their estimates. If only some values of a category are dropped,
    they merge with its reference. The related terms would then estimate something other than their names say, so they
    get no estimate either.

    With `is_alone`, which is for the fit of a single site, no related term gets an estimate, because it would not be
    comparable with those of the other sites.
    """
    fit = estimates.fit
    relations = newton.relations(fit, estimates.information)
    relations[stage.coding.dropped] = 0
    related = relations != 0
    columns = [term.column or term.entry for term in model.terms]
    if model.has_intercept:
        related[:, 0] = np.abs(relations @ model.units(stage)[0]) > newton.NEGLIGIBLE

    kept_columns = {column for column, is_kept in zip(columns, fit.kept, strict=True) if is_kept}
    affects_related_terms = [is_alone or column in kept_columns for column in columns]
    unknown = ~fit.kept | related[affects_related_terms].any(axis=0)
    # Convert the mask from the declared design to the terms of the result.
    unknown = (stage.coding.change != 0) @ unknown

    shown = ~(stage.coding.dropped | stage.coding.hidden)
    if not (names := model.names(unknown & shown)):
        return unknown, []
    within = " within each site" if model.is_stratified else ""
    message = f"no estimate for {listed(names)}: constant{within}, or a combination of other terms"
    others = [name for name in model.names(related.any(axis=0) & ~unknown & shown) if name != "Intercept"]
    if others:
        message += f"; the estimates of {listed(others)} include the effect of what is left out"
    return unknown, [Problem(reason=ProblemReason.COLLINEAR, message=message, terms=names)]


def faults(model: RegressionModel, coding: Coding, fit: newton.Fit, totals: Arrays) -> Iterator[Problem]:
    """Yield the problems of a fit that has infinite coefficients, too few events for its terms, or too few persons."""
    if names := model.names(fit.unbounded & ~coding.hidden):
        message = (
            f"no estimate for {listed(names)}: the outcome of some rows is predicted perfectly, as in a group "
            "without events, so the coefficient is infinite; merge values, or leave out the term"
        )
        yield Problem(reason=ProblemReason.SEPARATION, message=message, terms=names)

    slope_count = int(fit.kept.sum()) - model.has_intercept
    group_sizes = [*model.outcome_groups(totals), *totals.get("rarer_outcome", ())[:1]]
    if model.has_events and min(group_sizes) < _EVENTS_PER_TERM * slope_count:
        message = (
            f"fewer than {_EVENTS_PER_TERM} rows {model.with_event} for each of the {slope_count} terms; estimates may "
            "be too large, and intervals too narrow"
        )
        yield Problem(reason=ProblemReason.TOO_FEW_EVENTS, message=message)
    if "cluster_sizes" in totals:
        yield from few_clusters(totals)


def cluster_sizes(model: RegressionModel, rows: Rows, persons: NDArray[np.intp], weights: Floats) -> dict[str, Floats]:
    """Return the `power_sums` of the persons' total weights, for all rows and for each group of the design."""

    def sums(chosen: NDArray[np.bool_] | slice) -> Floats:
        return power_sums(np.bincount(persons[chosen], weights[chosen]).astype(np.float64))

    sizes = {"cluster_sizes": sums(slice(None))}
    for name, groups in model.design.groups(lambda name: model.reader.values(rows, name)):
        sizes[_CLUSTERS + name] = np.array([sums(group) for group in groups]).T
    return sizes


def is_too_small_for_sandwich(model: RegressionModel, rows: Rows) -> bool:
    """Whether the robust or clustered errors of this site's own fit tend to be too small."""
    if model.errors is Errors.MODEL:
        return False
    weights = model.reader.weights(rows)
    persons = model.persons(rows)
    sizes = cluster_sizes(model, rows, np.arange(len(weights)) if persons is None else persons, weights)
    return bool(list(few_clusters(sizes)))


def few_clusters(totals: Arrays) -> Iterator[Problem]:
    """Yield the problem if there are too few persons for clustered errors.

    Persons are counted by their effective number, because one with many rows leaves almost no residual.
    """
    names = [
        name.removeprefix(_CLUSTERS)
        for name, sums in totals.items()
        if name.startswith(_CLUSTERS) and is_small(effective_rows(sums), _FEWEST_CLUSTERS // 2).any()
    ]
    if effective_rows(totals["cluster_sizes"]) < _FEWEST_CLUSTERS:
        names = []
        what = f"fewer than {_FEWEST_CLUSTERS} persons have most of the rows"
    elif names:
        what = f"fewer than {_FEWEST_CLUSTERS // 2} persons have most of the rows with a value of {listed(names)}"
    else:
        return
    message = f"{what}, so clustered errors tend to be too small"
    yield Problem(reason=ProblemReason.SMALL_SAMPLE, message=message, terms=names)
