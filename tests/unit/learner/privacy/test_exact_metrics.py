"""The log of a site that requires masks says that its own metrics leave without them."""

from unittest.mock import Mock

import pytest

from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl_learner.privacy.gate import Gate
from tests.unit.learner.privacy.policy_terms import terms


@pytest.mark.parametrize(
    ("policy", "is_logged"),
    [({"secureAggregation": {}}, True), ({"secureAggregation": {}, "metrics": []}, False), ({}, False)],
)
def test_the_line_comes_exactly_if_masks_are_required_and_metrics_leave(policy, is_logged):
    log = Mock()
    Gate(SiteSettings(PolicySpec.model_validate(policy))).accept(terms(contributors=3), log)
    assert ("own metrics leave without them" in str(log.info.call_args_list)) == is_logged
