"""How much the sites' own estimates differ, by DerSimonian and Laird (Controlled Clinical Trials 7:177, 1986). Pure.

No site sends its estimates. Three sums follow the model's: the sites that have an estimate, the moments of the
estimates, and those with the weights of the random-effects model. The question's `heterogeneity` counts them.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.analyses.built_in import MIN_SITES, Floats, counts_sites, listed, presence
from metisfl.analyses.distributions import Z95, chi_square_p
from metisfl.analyses.interface import Arrays, Question
from metisfl.api.analyses import Heterogeneity, Problem, ProblemReason, RegressionResult, Term
from metisfl.disclosure import sites

_SITES, _MOMENTS, _RANDOM = range(3)

_LARGEST_EXPONENT = 709
"""About the largest number whose exponential fits into a float."""

LEAST_SITES = 4
"""The fewest sites whose estimates may be compared.

The sums give six equations, from which the estimates and the standard errors of three sites could be solved.
"""


def contribute(own: Floats, question: Question) -> dict[str, ArrayLike]:
    """Return a site's sums. `own` has its estimates and standard errors, with shape (2, terms) and NaN for none."""
    shape = own.shape[1:]
    estimates, errors = own / question.checked("error_units", shape, 1e-100)
    has_estimate = (errors > 1e-12) & (errors < 1e12) & (np.abs(estimates) < 1e15)
    sums: dict[str, ArrayLike] = {"estimates": has_estimate, **presence(question, estimates=has_estimate)}
    stage = int(question.checked("heterogeneity", (), _SITES, _RANDOM))
    if stage == _SITES:
        return sums

    # With the inverse variances w and the estimates b, the sums are Σw, Σwb, Σwb² and Σw².
    has_estimate = has_estimate & (question.checked("compared", shape, 0, 1) != 0)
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
        return question.replace(heterogeneity=_MOMENTS, compared=compared)

    # Compute Cochran's Q and the variance τ² between the sites. Terms that are not compared get placeholders of 1.
    # The four sums are Σw, Σwb, Σwb² and Σw², as in `contribute`.
    w, wb, wbb, ww = np.where(compared, totals.get("fixed", np.ones((4, 1))), 1.0)
    q = np.maximum(wbb - wb**2 / w, 0)
    tau_squared = np.maximum(q - (site_counts - 1), 0) / np.maximum(w - ww / w, 1e-50) * compared
    if compared.any() and question["heterogeneity"] == _MOMENTS:
        return question.replace(heterogeneity=_RANDOM, tau_squared=tau_squared)

    heterogeneity = []
    for index in np.flatnonzero(compared):
        unit = question["error_units"][index]
        freedom = int(site_counts[index]) - 1
        weight_sum, weighted_sum = totals["random"][:, index]
        estimate = unit * weighted_sum / weight_sum
        error = unit / math.sqrt(weight_sum)
        values = {"estimate": estimate, "lower": estimate - Z95 * error, "upper": estimate + Z95 * error}
        ratios = zip(("ratio", "ratio_lower", "ratio_upper"), values.values(), strict=True)
        fields = {
            "q": q[index],
            "p": chi_square_p(q[index], freedom),
            "i_squared": 100 * (1 - freedom / max(q[index], freedom)),
            "tau_squared": tau_squared[index] * unit**2,
            "fixed_estimate": unit * wb[index] / w[index],
            "fixed_standard_error": unit / math.sqrt(w[index]),
            "standard_error": error,
            **values,
            **{name: math.exp(value) for name, value in ratios if result.ratio_name and value < _LARGEST_EXPONENT},
        }
        heterogeneity.append(Heterogeneity(term=terms[index].name, sites=freedom + 1, **fields))

    has_small_sites = bool(heterogeneity and totals["small_sites"])
    problems = [*result.problems, *_problems(question, totals, terms, at_few_sites, has_small_sites=has_small_sites)]
    return result.model_copy(update={"heterogeneity": heterogeneity, "problems": problems})


def _problems(
    question: Question, totals: Arrays, terms: list[Term], few: NDArray[np.bool_], *, has_small_sites: bool
) -> Iterator[Problem]:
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
            "that have one; such a site has too few rows, a constant term, or only one outcome; a site of release "
            "0.4.0 is also left out for few events, which tends to make the effect and I² too small"
        )
        yield Problem(reason=ProblemReason.SITES_WITHOUT_ESTIMATE, message=message, terms=names)

    if has_small_sites:
        message = (
            "some sites have so few persons, in all or in a group, that their own robust errors tend to be too small; "
            "I² and τ² then tend to be too large, and the p-values of heterogeneity too small"
        )
        yield Problem(reason=ProblemReason.SMALL_SAMPLE, message=message)


def _least(question: Question) -> int:
    """Return the number of sites that must have an estimate of a term before their estimates are compared."""
    return max(int(question[MIN_SITES]), LEAST_SITES)
