"""`make frameworks` runs these: each framework in a process of its own, Keras once for each backend."""

import pytest

from metisfl_learner import LearnerContext
from tests.unit.learner.conftest import make_context

__all__ = ["make_context"]


@pytest.fixture
def warned(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The reasons of the warnings and faults that learners report during the test. No fault stops them."""
    reasons: list[str] = []
    for method in ("warn", "stop_unless_accepted"):
        monkeypatch.setattr(LearnerContext, method, lambda self, reason, message, private="": reasons.append(reason))
    return reasons
