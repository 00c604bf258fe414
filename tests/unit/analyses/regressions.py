"""Regression models, and their fits on pooled rows."""

import pandas as pd
import pytest
import statsmodels.api as sm
from lifelines import CoxPHFitter

TERMS = ["age", "arm", "stage", "dose"]
LOGISTIC = {"type": "Glm", "family": "Binomial", "outcome": "ill", "terms": TERMS}
POISSON = {"type": "Glm", "family": "Poisson", "outcome": "falls", "exposure": "days", "terms": TERMS}
LINEAR = {"type": "Glm", "family": "Gaussian", "outcome": "pressure", "terms": TERMS}
COX = {"type": "Cox", "time": "time", "event": "died", "terms": TERMS}
MODELS = pytest.mark.parametrize(
    "entry", [LOGISTIC, POISSON, LINEAR, COX], ids=["logistic", "poisson", "linear", "cox"]
)


def design(frame, terms):
    return pd.get_dummies(frame[terms], prefix_sep="=", drop_first=True, dtype=float)


def pooled(frame, entry):
    """The oracle's table of coefficients, and its log-likelihood."""
    x = design(frame, entry["terms"])
    if entry["type"] == "Cox":
        options = {"precision": 1e-12, "r_precision": 1e-16}
        rows = x.join(frame[["time", "died", "site"]])
        fit = CoxPHFitter().fit(rows, "time", "died", strata=["site"], fit_options=options)
        columns = ["coef", "se(coef)", "p", "coef lower 95%", "coef upper 95%"]
        return fit.summary[columns], fit.log_likelihood_
    x.insert(0, "Intercept", 1.0)
    errors, y = "HC0" if entry.get("errors") == "Robust" else "nonrobust", frame[entry["outcome"]]
    if entry["family"] == "Gaussian":
        fit = sm.OLS(y, x).fit(cov_type=errors)
    else:
        exposure = frame[entry["exposure"]] if "exposure" in entry else None
        model = sm.GLM(y, x, getattr(sm.families, entry["family"])(), exposure=exposure)
        fit = model.fit(start_params=model.fit().params, cov_type=errors)
    return pd.concat([fit.params, fit.bse, fit.pvalues, fit.conf_int()], axis=1), fit.llf
