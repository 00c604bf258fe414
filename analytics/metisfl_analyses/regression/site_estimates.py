"""The own estimates of the sites that consent, for the forest plot of `heterogeneity`. Pure.

Sites first say which estimates they offer. These are then asked for only if the estimates of the remaining sites could
not be solved from them and the sums of all. The site's gate empties every part of a site that has not consented
(`metisfl.disclosure.sites`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.api.analyses import Heterogeneity, Problem, ProblemReason, RegressionResult, SiteEffect, Term
from metisfl.disclosure.sites import KEYS, OWN_PREFIX, key_of
from metisfl.extensions.analysis import Arrays, Question
from metisfl_analyses.built_in import Floats, listed
from metisfl_analyses.regression.intervals import effect_fields

_CONSENTS = f"{OWN_PREFIX}consents"
_OFFERED = f"{OWN_PREFIX}offered"
_VALUES = f"{OWN_PREFIX}estimates"
_REQUESTED = "requested_estimates"

_MOST_ESTIMATES = 10_000
"""The most estimates of all sites together, so that they fit into an answer beside the model's sums."""


def contribute(values: Floats, offered: NDArray[np.bool_], question: Question) -> dict[str, ArrayLike]:
    """Return a site's own parts. `values` has its estimates and standard errors, with the shape (2, terms)."""
    slots = np.size(question.get(KEYS, ()))
    if not 0 < slots * len(offered) <= _MOST_ESTIMATES:
        return {}
    parts: dict[str, ArrayLike] = {_CONSENTS: True, _OFFERED: offered}
    if _REQUESTED in question:
        is_requested = question.checked(_REQUESTED, offered.shape, 0, 1) != 0
        parts[_VALUES] = np.where(offered & is_requested, values, 0.0)
    return {name: np.array([part] * slots) for name, part in parts.items()}


def request(totals: Arrays, compared: NDArray[np.bool_], least: int) -> dict[str, ArrayLike]:
    """Return the array that asks for the offered estimates of each term that no other site has, or at least `least`."""
    if _OFFERED not in totals:
        return {}
    offers = totals[_OFFERED].sum(axis=0)
    withheld = totals["estimates"] - offers
    requested = compared & (offers > 0) & ((withheld == 0) | (withheld >= least))
    return {_REQUESTED: requested} if requested.any() else {}


def effects(question: Question, totals: Arrays, terms: list[Term], *, has_ratio: bool) -> list[SiteEffect]:
    """Return the estimates that the sites have sent. Each names its site by its key; see `with_site_names`."""
    site_effects = []
    for index in np.flatnonzero(question.get(_REQUESTED, ())):
        unit = float(question["error_units"][index])
        for slot in np.flatnonzero(totals[_OFFERED][:, index]):
            estimate, error = totals[_VALUES][slot, :, index].tolist()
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
            f"of its own for minCount; if fewer than {least} sites lack this, the others' estimates would reveal theirs"
        )
        yield Problem(reason=ProblemReason.FEW_SITES, message=message, terms=names)


def with_site_names(result: RegressionResult, learners: Iterable[str]) -> RegressionResult:
    """Return the result with the name of each site in place of its key."""
    names = {str(key_of(learner)): learner for learner in learners}
    named = [effect.model_copy(update={"site": names[effect.site]}) for effect in result.site_effects]
    return result.model_copy(update={"site_effects": named})
