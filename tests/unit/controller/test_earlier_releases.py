"""Warnings about learners whose release does not train as the spec says."""

import pytest

from metisfl.logs import logger
from metisfl.spec import FederationSpec
from metisfl.wire.capabilities import announced
from metisfl_controller.conductor.learners.earlier_releases import warn_of_release
from metisfl_controller.state.warnings import WarningList

SPEC = {"learner": {"entrypoint": "any:Class"}, "learnerGroups": [{"name": "a"}], "termination": {"maxRounds": 1}}


@pytest.mark.parametrize(
    ("setting", "reason"),
    [({"aggregation": {"rule": "Scaffold"}}, "CorrectionInGradients"), ({"training": {"seed": 0}}, "SeedNotApplied")],
)
def test_only_an_earlier_release_with_the_setting_causes_a_warning(setting, reason):
    def warning(capabilities, spec):
        warnings = WarningList(logger("test"))
        warn_of_release("a-0", capabilities, FederationSpec.model_validate(spec), warnings)
        return warnings.get(reason, "a-0")

    assert "upgrade" in warning([], SPEC | setting).message
    assert warning(announced(), SPEC | setting) is None
    assert warning([], SPEC) is None
