"""The falling rate of the server optimiser depends on the noise in the mean gradient."""

import pytest

from metisfl.spec import FederationSpec
from metisfl_controller.aggregation.optimizers.schedule import rate_factor


def spec_with(**privacy):
    fields = {"learner": {"entrypoint": "a:B"}, "learnerGroups": [{"name": "site", "replicas": 4}]}
    return FederationSpec.model_validate({**fields, "termination": {"maxRounds": 10}, "privacy": privacy})


def test_without_noise_the_rate_falls_in_a_straight_line():
    factors = [rate_factor(spec_with(), version, [5] * 4, 100) for version in (0, 5, 9, 12)]
    assert factors == pytest.approx([1, 0.5, 0.1, 0])


def test_shared_noise_counts_like_fewer_sites_and_few_examples_lower_the_rate():
    own = spec_with(differentialPrivacy={"epsilon": "3"})
    shared = spec_with(differentialPrivacy={"epsilon": "3", "sharedNoise": {}}, secureAggregation={})
    assert rate_factor(shared, 0, [500] * 4, 100) == pytest.approx(rate_factor(own, 0, [1000] * 2, 100))
    assert rate_factor(own, 0, [10] * 4, 100) < 0.05
    assert rate_factor(own, 0, [10**6] * 4, 100) > 0.99
