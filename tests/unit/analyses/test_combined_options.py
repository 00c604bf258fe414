"""Every combination of a Glm's options, against statsmodels on the pooled rows."""

from itertools import product

import pytest

from tests.support.analyses_in_memory import run
from tests.unit.analyses.cohorts import GLM, PROPENSITY, assert_terms, cohort, glm, weights_of

pytestmark = pytest.mark.extended

TERMS = {"arm + age": ["arm", "age"], "arm * age": ["arm", "age", "arm:age"]}
COMBINATIONS = list(product(GLM, ["Pooled", "Intercepts"], ["Robust", "Clustered"], [None, "ATE", "ATT"]))


@pytest.mark.filterwarnings("ignore:cov_type not fully supported")
@pytest.mark.parametrize(("family", "sites", "errors", "estimand"), COMBINATIONS)
def test_options_combine(family, sites, errors, estimand):
    """Masks, interactions, heterogeneity and restarts take turns."""
    turn = COMBINATIONS.index((family, sites, errors, estimand))
    masked, formula, heterogeneity = turn % 2 == 0, list(TERMS)[turn // 2 % 2], turn % 5 == 0
    frame, options = cohort(), {"cov_type": "HC0"}
    if errors == "Clustered":
        frame["person"] = 1000 * frame.site + frame.index // 8
        options = {"cov_type": "cluster", "cov_kwds": {"groups": frame.person, "use_correction": False}}
    entry = GLM[family] | {"terms": TERMS[formula], "sites": sites, "errors": errors, "heterogeneity": heterogeneity}
    if estimand:
        entry |= {
            "weights": {"from": "propensity", "estimand": estimand},
            "propensity": PROPENSITY | {"errors": errors},
        }
    result = run(frame, masked=masked, min_sites=3 if masked else 1, restarts=turn % 7 == 0, **entry)
    weights = weights_of(frame, estimand) if estimand else None
    fit = glm(frame, family, "C(site) + " * (sites == "Intercepts") + formula, weights, **options)
    assert_terms(result, fit.params, fit.bse)
    assert [each.sites for each in result.heterogeneity] == [4] * len(TERMS[formula]) * heterogeneity
