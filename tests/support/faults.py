"""Expects or accepts the faults of a learner."""

from dataclasses import replace

import pytest

from metisfl_learner.exits import FaultError
from metisfl_learner.warnings.pending_warnings import PendingWarnings


def accepting(context, *faults):
    """Return the context of a learner that warns of these faults, and goes on."""
    return replace(context, warnings=PendingWarnings(accept=frozenset(faults)))


def stops(fault, text=""):
    """Expect the block to stop with this fault, and with a message that matches `text`."""
    return pytest.raises(FaultError, match=f"^{fault}: .*{text}")
