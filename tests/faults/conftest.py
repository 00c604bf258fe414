"""A disk for each test that wants one."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.faults.disk import Disk


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Disk]:
    if why_not := Disk.why_not():
        pytest.skip(why_not)
    disk = Disk(tmp_path)
    yield disk
    disk.close()
