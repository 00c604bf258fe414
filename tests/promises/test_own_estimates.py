"""A site's own estimates leave it only with its consent, whatever a controller asks."""

from unittest.mock import Mock, call

import numpy as np
import pytest

from metisfl.disclosure.sites import KEYS, OWN_PREFIX, key_of
from metisfl.sites.policy import PolicySpec
from metisfl_analyses.sums import Census, CensusOf, Sizes, Step
from metisfl_learner.privacy.analyses import AnalysesGate
from metisfl_learner.privacy.no_policy import NoPolicy
from tests.support.analyses_in_memory import analysis_of, patients, rows_of, run

MODEL = {"type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["arm", "age"], "heterogeneity": True}
POLICIES = {"no policy": NoPolicy(), "objects": PolicySpec(), "consents": PolicySpec(show_own_sums=True)}


def gate_of(site):
    return AnalysesGate(POLICIES[site], Mock(), Mock(), Mock(), Mock(), "site-1", masked=True)


@pytest.fixture(scope="module")
def request_for_estimates():
    run(patients(), min_sites=3, consenting=range(4), log=(log := []), **MODEL)
    return log[-1][0]


@pytest.mark.parametrize("site", POLICIES)
@pytest.mark.parametrize("learners", [["site-0", "site-1", "site-2"], ["site-1"], ["other"]])
def test_the_gate_empties_all_but_the_slot_of_a_consenting_site(request_for_estimates, site, learners):
    frame = patients()
    question = request_for_estimates.replace(
        **{KEYS: list(map(key_of, learners))}, requested_estimates=np.ones((len(learners), 2))
    )
    analysis = analysis_of(frame, **MODEL)
    sums = analysis.contribute(rows_of(frame, analysis.columns), question)
    step = Step.of("it", 9, question, sums)
    gate = gate_of(site)
    sent = step.totals(gate.release_answer(step.to_json(), step.answer(sums, Sizes(900, 900))))
    own_parts = [part for name, part in sent.items() if name.startswith(OWN_PREFIX)]
    expected = [site == "consents" and learner == "site-1" for learner in learners]
    assert [[bool(slot.any()) for slot in part] for part in own_parts] == [expected] * 3
    assert gate.ledger.write.mock_calls == [call("estimates", name="it", terms=2)] * any(expected)


@pytest.mark.parametrize("site", POLICIES)
def test_the_census_of_objecting_sites_has_no_values_and_lacks_only_consenting_sites(site):
    analysis = analysis_of(patients(), **MODEL)
    census = CensusOf([analysis.spec], analysis.table)
    answer = census.answer({name: np.ones(50) for name in analysis.columns}, [True], masked=True)
    sent = gate_of(site).release_answer(Census(objecting=True).to_json(), census.only_presence(answer))
    # A flag for the analysis, and one for each of its three columns.
    assert (answer.counts.sum(), sent.counts.sum()) == (7, 0 if site == "consents" else 4)
