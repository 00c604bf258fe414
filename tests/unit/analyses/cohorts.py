"""A cohort, and the generalised and weighted models that are fitted to it."""

import numpy as np
import pandas as pd
import pytest
import statsmodels.api as sm
import statsmodels.formula.api as smf
from scipy.special import expit

from tests.support.analyses_in_memory import patients

GLM = {
    "Binomial": {"type": "Glm", "family": "Binomial", "outcome": "ill"},
    "Poisson": {"type": "Glm", "family": "Poisson", "outcome": "falls", "exposure": "days"},
    "Gaussian": {"type": "Glm", "family": "Gaussian", "outcome": "pressure"},
}
PROPENSITY = {"type": "Glm", "family": "Binomial", "outcome": "arm", "terms": ["age", "stage"]}


def cohort(count=1200, sites=4):
    """Age and stage decide the treatment, and no times are tied."""
    frame, random = patients(count, sites=sites), np.random.default_rng(1)
    treated = random.random(count) < expit(0.05 * (frame.age - 60) + 0.4 * frame.stage.cat.codes - 0.3)
    arm = pd.Categorical.from_codes(1 * treated, ["placebo", "drug"])
    return frame.assign(arm=arm, drug=1.0 * treated, time=frame.time + random.random(count))


def weights_of(frame, estimand="ATE", terms="age + stage"):
    p = smf.logit(f"drug ~ {terms}", frame).fit(disp=0, tol=1e-12).predict()
    return {"ATE": 1, "ATT": p, "Overlap": p * (1 - p)}[estimand] / np.where(frame.drug, p, 1 - p)


def glm(frame, family, terms, weights=None, **errors):
    formula, exposure = f"{GLM[family]['outcome']} ~ {terms}", frame.days if family == "Poisson" else None
    if family == "Gaussian":
        return smf.wls(formula, frame, weights=1.0 if weights is None else weights).fit(**errors)
    model = smf.glm(formula, frame, family=getattr(sm.families, family)(), exposure=exposure, var_weights=weights)
    return model.fit(start_params=model.fit().params, **errors)


def assert_terms(result, estimates, errors):
    """The last terms of the oracle."""
    count = len(result.terms)
    assert count
    assert [term.estimate for term in result.terms] == pytest.approx(list(estimates)[-count:], abs=1e-6)
    assert [term.standard_error for term in result.terms] == pytest.approx(list(errors)[-count:], abs=1e-6)
