"""The coordinator is told which sites still need the final model."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

from metisfl.api import FederationState
from metisfl_controller.conductor.handover import Handover
from metisfl_controller.state.members import Member, Members
from metisfl_controller.state.parts.stored_warnings import StoredWarnings


async def test_a_site_that_has_left_for_good_is_not_owed_the_final_model():
    learners = {name: Mock(id=name, wants_model=True, has_model=False) for name in ("away-0", "left-0")}
    warnings = StoredWarnings(AsyncMock(), Mock())
    handover = Handover(
        spec=lambda: SimpleNamespace(learner=Mock(withhold_model=False), parent=None),
        registry=Mock(learners=learners, present=list),
        results=Mock(
            outcome=Mock(state=FederationState.COMPLETE),
            published_version=Mock(published=Mock(bytes=1)),
            best_version=None,
        ),
        checkpoints=Mock(),
        members=Members({"away-0": Member(is_away=True), "left-0": Member(is_away=True, has_left=True)}),
        warnings=warnings,
        allocate_mapped=Mock(),
        own_model=Mock(),
        initial_model_is_given=Mock(),
    )
    await handover.finish(Mock())
    (warning,) = warnings
    assert warning.message == "the final model has not reached away-0: send them the file"
