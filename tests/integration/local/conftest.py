"""A starter for each test."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.coordinator import study  # noqa: F401 - a fixture
from tests.support.local_runs import FAKES, FEDERATION, REAL_FEDERATION, Starter


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Starter]:
    """Runs with stand-ins for controller and learners."""
    starter = Starter(tmp_path, FEDERATION, str(FAKES), forked=True)
    yield starter
    starter.end()


@pytest.fixture
def start_real(tmp_path: Path) -> Iterator[Starter]:
    """Runs of a small NumPy learner, which lies beside its federation.yaml as users have it."""
    shutil.copy(Path(__file__).parent / "line_learner.py", tmp_path)
    starter = Starter(tmp_path, REAL_FEDERATION, "", forked=True)
    yield starter
    starter.end()
