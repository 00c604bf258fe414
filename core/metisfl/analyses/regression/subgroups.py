"""The effect of a term within each subgroup, from the model that has their interaction. Pure.

The sites send nothing beyond the sums of that model, so the rules for interactions apply.
"""

from __future__ import annotations

import math
from typing import Any

import numpy as np

from metisfl.analyses.built_in import Floats
from metisfl.analyses.distributions import wald_p
from metisfl.analyses.regression import newton
from metisfl.analyses.regression.coding import ABSENT
from metisfl.analyses.regression.intervals import effect_fields
from metisfl.analyses.regression.model import Estimates, RegressionModel
from metisfl.analyses.regression.stages import Fitting
from metisfl.api.analyses import InteractionTest, SubgroupEffect
from metisfl.spec.analyses import SubgroupsSpec


def fields(model: RegressionModel, stage: Fitting, estimates: Estimates, spec: SubgroupsSpec) -> dict[str, Any]:
    """Return the result's fields `subgroups` and `interaction`. Values that no row has are left out."""
    coding = stage.coding
    fitted = {
        index: parts for index, parts in enumerate(model.design.parts, model.has_intercept) if not coding.dropped[index]
    }
    subgroups = dict(enumerate(model.design.columns[spec.by].values or ()))
    if spec.by in coding.states:
        subgroups = {level: name for level, name in subgroups.items() if coding.states[spec.by][level] != ABSENT}

    effects = []
    for index, parts in fitted.items():
        if parts.keys() != {spec.of}:
            continue
        term = coding.terms[index]
        for level, name in subgroups.items():
            # The effect is the term's coefficient plus that of its interaction, which the reference subgroup lacks.
            contrast = np.zeros(len(coding.terms))
            contrast[[other for other in fitted if fitted[other] in (parts, parts | {spec.by: level})]] = 1
            values = {}
            if _is_estimable(contrast, model, stage, estimates):
                error = math.sqrt(max(float(contrast @ estimates.covariance @ contrast), 0))
                values = effect_fields(
                    float(contrast @ estimates.beta), error, estimates.freedom, has_ratio=model.has_events
                )
            effects.append(
                SubgroupEffect(term=term.name, by=spec.by, subgroup=name, reference=term.reference, **values)
            )

    interactions = [index for index, parts in fitted.items() if parts.keys() == {spec.of, spec.by}]
    return {"subgroups": effects, "interaction": _joint_test(interactions, estimates)}


def _is_estimable(contrast: Floats, model: RegressionModel, stage: Fitting, estimates: Estimates) -> bool:
    """Return whether a sum of coefficients is finite, and does not depend on which collinear term was left out.

    If a subgroup has only one treatment, the remaining coefficients describe other subgroups than their names say.
    """
    relations = newton.relations(estimates.fit, estimates.information)[~stage.coding.dropped]
    scaled = contrast @ model.units(stage)
    is_ambiguous = np.abs(relations @ scaled) > newton.NEGLIGIBLE * np.abs(scaled).max()
    return not (is_ambiguous.any() or contrast[estimates.fit.unbounded].any())


def _joint_test(tested: list[int], estimates: Estimates) -> InteractionTest | None:
    """Return the test of whether the coefficients with these indices are all 0, or None if one has no estimate."""
    fit = estimates.fit
    if not tested or not (fit.kept & ~fit.unbounded)[tested].all():
        return None
    precision = newton.inverse(estimates.covariance[np.ix_(tested, tested)], np.ones(len(tested), np.bool_))
    if precision is None:
        return None
    statistic = float(estimates.beta[tested] @ precision @ estimates.beta[tested])
    p = wald_p(statistic, len(tested), estimates.freedom)
    return InteractionTest(
        chi_square=statistic, degrees_of_freedom=len(tested), p=p, residual_freedom=estimates.freedom
    )
