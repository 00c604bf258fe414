"""The own estimates of the sites that consent, for the forest plot of `heterogeneity`. Pure.

Sites first say which estimates they offer. These are then asked for only if the estimates of the remaining sites could
not be solved from them and the sums of all. The site's gate empties every part of a site that has not consented
(`metisfl.disclosure.sites`).
"""

from collections.abc import Iterator, Mapping

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.api.analyses import Heterogeneity, Problem, ProblemReason, RegressionResult, SiteEffect, Term
from metisfl.disclosure.sites import KEYS, OWN_ESTIMATES, OWN_PREFIX, key_of
from metisfl.extensions.analysis import Arrays, Question
from metisfl_analyses.built_in import COUNTS_CELLS, Floats, listed
from metisfl_analyses.regression.intervals import effect_fields

_CONSENTS = f"{OWN_PREFIX}consents"
_OFFERED = f"{OWN_PREFIX}offered"
_REQUESTED = "requested_estimates"

_MOST_ESTIMATES = 10_000
"""The most estimates of all sites together, so that they fit into an answer beside the model's sums."""


def contribute(values: Floats, offered: NDArray[np.bool_], question: Question) -> dict[str, ArrayLike]:
    """Return a site's own parts. `values` has its estimates and standard errors, with the shape (2, terms)."""
    slots = np.size(question.get(KEYS, ()))
    if not 0 < slots * len(offered) <= _MOST_ESTIMATES:
        return {}
    parts: dict[str, ArrayLike] = {_CONSENTS: np.ones(slots, np.bool_), _OFFERED: np.array([offered] * slots)}
    if _REQUESTED in question:
        is_sent = offered & _requested(question, len(offered))
        parts[OWN_ESTIMATES] = np.where(is_sent[:, None], values, 0.0)
    return parts


def request(question: Question, totals: Arrays, compared: NDArray[np.bool_], least: int) -> dict[str, ArrayLike]:
    """Return the array that asks for offered estimates, so that either none or `least` of a term's remain unknown.

    If too few sites withhold theirs, the last of the other sites are not asked either.
    """
    if _OFFERED not in totals:
        return {}
    offered = totals[_OFFERED] > 0
    offers = offered.sum(axis=0)
    most = np.where(offers == totals["estimates"], offers, totals["estimates"] - least)
    if COUNTS_CELLS in question:
        requested = compared & offered & (offered.cumsum(axis=0) <= most)
    else:  # The question then has one flag for each term, which asks all sites together.
        requested = compared & (offers > 0) & (offers <= most)
    return {_REQUESTED: requested} if requested.any() else {}


def _requested(question: Question, terms: int) -> NDArray[np.bool_]:
    """Return a mask of shape (sites, terms) for the estimates that a question asks for."""
    shape = (question[KEYS].size, terms)
    requested = question.checked(_REQUESTED, shape if COUNTS_CELLS in question else (terms,), 0, 1)
    return np.broadcast_to(requested != 0, shape)


def effects(question: Question, totals: Arrays, terms: list[Term], *, has_ratio: bool) -> list[SiteEffect]:
    """Return the estimates that the sites have sent. Each names its site by its key; see `with_site_names`."""
    if _REQUESTED not in question:
        return []
    site_effects = []
    for index, is_sent in enumerate((totals[_OFFERED] * _requested(question, len(terms))).T):
        unit = float(question["error_units"][index])
        for slot in np.flatnonzero(is_sent):
            estimate, error = totals[OWN_ESTIMATES][slot, :, index].tolist()
            weight = 1 / (error**2 + question["tau_squared"][index])
            site_effects.append(
                SiteEffect(
                    term=terms[index].name,
                    site=str(question[KEYS][slot]),
                    weight=100 * weight / totals["random"][0, index],
                    **effect_fields(unit * estimate, unit * error, has_ratio=has_ratio),
                )
            )
    return site_effects


def problems(totals: Arrays, compared: list[Heterogeneity], shown: list[SiteEffect], least: int) -> Iterator[Problem]:
    """Yield the problem that says why a term has no site's estimate, although some site has consented."""
    shown_terms = {effect.term for effect in shown}
    names = [each.term for each in compared if each.term not in shown_terms]
    if names and np.any(totals.get(_CONSENTS, False)):
        message = (
            f"no site's own estimate of {listed(names)} is shown: a site needs showOwnSums, and enough rows and events "
            f"for minCount in each compared group; if one site lacks this, at least {least} must withhold their "
            "estimates, because its estimate could otherwise be solved from the others"
        )
        yield Problem(reason=ProblemReason.FEW_SITES, message=message, terms=names)


def with_site_names(result: RegressionResult, sites: Mapping[str, str]) -> RegressionResult:
    """Return the result with the name of each site in place of its key. `sites` has the names by learner."""
    names = {str(key_of(learner)): name for learner, name in sites.items()}
    named = [effect.model_copy(update={"site": names[effect.site]}) for effect in result.site_effects]
    return result.model_copy(update={"site_effects": named})
