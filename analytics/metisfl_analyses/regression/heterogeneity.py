"""How much the sites' own estimates differ, by DerSimonian and Laird (Controlled Clinical Trials 7:177, 1986). Pure.

Three sums follow the model's: the sites that have an estimate, the moments of the estimates, and those with the weights
of the random-effects model. The question's `heterogeneity` names the stage. A site sends its own estimates only with
its consent (`site_estimates`).

Cochran's Q treats the sites' variances as known. In a linear model, a small site whose residuals happen to be small
would get a huge weight, and Q would find differences where there are none. So if a site is small, one more sum gives
all sites a common residual variance, and Q becomes the F test of the term's interaction with the site.
"""

import math
from collections.abc import Iterator
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.api.analyses import Heterogeneity, Problem, ProblemReason, RegressionResult, Term
from metisfl.disclosure import sites
from metisfl.extensions.analysis import Arrays, Question
from metisfl.spec.analyses import Errors, Family
from metisfl_analyses.built_in import MIN_SITES, counts_sites, listed, presence
from metisfl_analyses.distributions import wald_p
from metisfl_analyses.regression import site_estimates
from metisfl_analyses.regression.fit import OwnFit
from metisfl_analyses.regression.intervals import interval_fields

_SITES, _MOMENTS, _RANDOM, _RESIDUALS = range(4)
"""The stages. Their numbers are part of the protocol. `_RESIDUALS` comes second, although it has the last number."""

_ENOUGH_FREEDOM = 100
"""The residual degrees of freedom from which a site's own variance counts as known.

Such sites keep their own variances, because a common one would be wrong if their outcomes vary by different amounts.
"""

LEAST_SITES = 4
"""The fewest sites whose estimates may be compared.

The sums give six equations, from which the estimates and the standard errors of three sites could be solved.
"""


def contribute(own: OwnFit, question: Question, *, may_be_shown: NDArray[np.bool_] | bool) -> dict[str, ArrayLike]:
    """Return a site's sums. `may_be_shown` marks its own estimates that reveal nothing about a few persons."""
    shape = own.values.shape[1:]
    estimates, errors = own.values / question.checked("error_units", shape, 1e-100)
    has_estimate = (errors > 1e-12) & (errors < 1e12) & (np.abs(estimates) < 1e15)
    sums: dict[str, ArrayLike] = {"estimates": has_estimate, **presence(question, estimates=has_estimate)}
    if "variance" in question and own.squares:
        errors = errors * math.sqrt(question.checked("variance", (), 1e-100) * own.freedom / own.squares)
    sums |= site_estimates.contribute(np.array([estimates, errors]), has_estimate & may_be_shown, question)

    stage = int(question.checked("heterogeneity", (), _SITES, _RESIDUALS))
    if stage == _SITES:
        if sites.KEYS in question:
            sums["uncertain_variances"] = bool(has_estimate.any()) and 0 < own.freedom < _ENOUGH_FREEDOM
        return sums
    has_estimate = has_estimate & (question.checked("compared", shape, 0, 1) != 0)
    if stage == _RESIDUALS:
        return sums | {"residuals": np.array([own.squares, own.freedom]) * has_estimate.any()}

    # With the inverse variances w and the estimates b, the sums are Σw, Σwb, Σwb² and Σw².
    b = np.where(has_estimate, estimates, 0)
    variances = np.where(has_estimate, errors**2, np.inf)
    w = 1 / variances
    sums["fixed"] = np.array([w, w * b, w * b * b, w * w])
    if stage == _RANDOM:
        w = 1 / (variances + question.checked("tau_squared", shape, 0))
        sums["random"] = np.array([w, w * b])
    return sums


def advance(question: Question, totals: Arrays, result: RegressionResult) -> Question | RegressionResult:
    """Return the next question, or `result` with the heterogeneity of its terms."""
    terms = [term for term in result.terms if term.column or term.entry]
    if "heterogeneity" not in question:
        units = [2.0 ** round(math.log2(max(term.standard_error or 1, 1e-90))) for term in terms]
        return question.replace(heterogeneity=_SITES, error_units=units)

    site_counts = totals["estimates"]
    at_few_sites = np.zeros(len(terms), np.bool_)
    if counts_sites(question):
        at_few_sites = sites.are_few(totals[f"{sites.PREFIX}estimates"], _least(question))
    estimated = np.array([term.estimate is not None for term in terms])
    compared = estimated & (site_counts > 1) & ~at_few_sites
    if compared.any() and question["heterogeneity"] == _SITES:
        stage = _RESIDUALS if totals.get("uncertain_variances") else _MOMENTS
        return question.replace(heterogeneity=stage, compared=compared)
    if question["heterogeneity"] == _RESIDUALS:
        squares, freedom = totals["residuals"]
        return question.replace(heterogeneity=_MOMENTS, variance=squares / freedom, residual_freedom=round(freedom))

    # Compute Cochran's Q and the variance τ² between the sites. Terms that are not compared get placeholders of 1.
    # The four sums are Σw, Σwb, Σwb² and Σw², as in `contribute`.
    w, wb, wbb, ww = np.where(compared, totals.get("fixed", np.ones((4, 1))), 1.0)
    q = np.maximum(wbb - wb**2 / w, 0)
    tau_squared = variance_between(q, site_counts, w, ww) * compared
    if compared.any() and question["heterogeneity"] == _MOMENTS:
        shown = site_estimates.request(question, totals, compared, _least(question))
        return question.replace(heterogeneity=_RANDOM, tau_squared=tau_squared, **shown)

    residual_freedom = int(question["residual_freedom"]) if "residual_freedom" in question else None
    heterogeneity = []
    for index in np.flatnonzero(compared):
        unit = question["error_units"][index]
        freedom = int(site_counts[index]) - 1
        weight_sum, weighted_sum = totals["random"][:, index]
        random_effects = interval_fields(
            unit * weighted_sum / weight_sum, unit / math.sqrt(weight_sum), has_ratio=bool(result.ratio_name)
        )
        heterogeneity.append(
            Heterogeneity(
                term=terms[index].name,
                sites=freedom + 1,
                q=q[index],
                p=wald_p(q[index], freedom, residual_freedom),
                i_squared=100 * (1 - freedom / max(q[index], freedom)),
                tau_squared=tau_squared[index] * unit**2,
                fixed_estimate=unit * wb[index] / w[index],
                fixed_standard_error=unit / math.sqrt(w[index]),
                residual_freedom=residual_freedom,
                **random_effects,
            )
        )

    problems = [*result.problems, *_problems(question, totals, terms, at_few_sites)]
    site_effects = []
    if heterogeneity:
        site_effects = site_estimates.effects(question, totals, terms, has_ratio=bool(result.ratio_name))
        problems += _small_site_problems(question, totals, result)
        problems += site_estimates.problems(totals, heterogeneity, site_effects, _least(question))
    if result.small_cells is not None:
        can_be_solved = compared & (site_counts < LEAST_SITES) & (totals["estimates_of_small_cells"] > 0)
        names = [f"the heterogeneity of {terms[index].name}" for index in np.flatnonzero(can_be_solved)]
        result = result.model_copy(update={"small_cells": [*result.small_cells, *names]})
    return result.model_copy(
        update={"heterogeneity": heterogeneity, "site_effects": site_effects, "problems": problems}
    )


def variance_between(q: Any, site_count: Any, w: Any, ww: Any) -> Any:
    """Return τ², given Cochran's Q, and the sums of the sites' inverse variances and of their squares."""
    return np.maximum(q - (site_count - 1), 0) / np.maximum(w - ww / w, 1e-50)


def _problems(question: Question, totals: Arrays, terms: list[Term], few: NDArray[np.bool_]) -> Iterator[Problem]:
    """Yield what limits the comparison. `few` marks the terms that too few sites have estimated."""
    counts = totals["estimates"]
    estimated = np.array([term.estimate is not None for term in terms])

    is_withheld = estimated & few & (counts > 1)
    names = [terms[index].name for index in np.flatnonzero(is_withheld)]
    if names:
        message = (
            f"no heterogeneity for {listed(names)}: fewer than {_least(question)} sites have an estimate, so their "
            "estimates could be solved from the sums; ask these sites to set showOwnSums"
        )
        yield Problem(reason=ProblemReason.FEW_SITES, message=message, terms=names)

    leaves_out_sites = estimated & (counts < max(totals["sites_with_rows"], 2))
    names = [terms[index].name for index in np.flatnonzero(leaves_out_sites)]
    if names:
        message = (
            f"the heterogeneity of {listed(names)} leaves out sites without an estimate of their own, and needs two "
            "that have one; such a site has too few rows, a constant term, or only one outcome"
        )
        yield Problem(reason=ProblemReason.SITES_WITHOUT_ESTIMATE, message=message, terms=names)


def _small_site_problems(question: Question, totals: Arrays, result: RegressionResult) -> Iterator[Problem]:
    """Yield the problem that the sites' own standard errors are too uncertain to compare their estimates."""
    lacks_common_variance = (result.family, result.errors) == (
        Family.GAUSSIAN,
        Errors.MODEL,
    ) and sites.KEYS not in question
    if lacks_common_variance and totals["rows"] < _ENOUGH_FREEDOM * totals["sites_with_rows"]:
        message = (
            "the sites are too small to estimate their own residual variances, so I² and τ² tend to be too large, and "
            "the p-values of heterogeneity too small; a common variance needs a study without aggregators"
        )
        yield Problem(reason=ProblemReason.SMALL_SAMPLE, message=message)
    if totals["small_sites"]:
        message = (
            "some sites have so few persons, in all or in a group, that their own robust errors tend to be too small; "
            "I² and τ² then tend to be too large, and the p-values of heterogeneity too small"
        )
        yield Problem(reason=ProblemReason.SMALL_SAMPLE, message=message)


def _least(question: Question) -> int:
    """Return the number of sites that must have an estimate of a term before their estimates are compared."""
    return max(int(question[MIN_SITES]), LEAST_SITES)
