"""Seeded faults on real processes. The quick seeds have every kind of fault, every protocol, an aggregator,
and a swarm whose controller or merger is killed."""

from pathlib import Path

import pytest

from tests.faults.disk import Disk
from tests.faults.run import play
from tests.faults.scenario import Kind, scenario

SEEDS = 332
QUICK = (*range(len(Kind)), 203, 300, 301)


@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=[] if seed in QUICK else [pytest.mark.slow]) for seed in range(SEEDS)]
)
async def test_every_version_is_what_was_trained(seed: int, tmp_path: Path) -> None:
    one = scenario(seed)
    if one.needs_disk and (why_not := Disk.why_not()):
        pytest.skip(why_not)
    try:
        assert await play(one, tmp_path) == one.versions
    except AssertionError as error:
        pytest.fail(f"{error}\nin {one}\nrepeat it with: python -m tests.faults {seed}", pytrace=False)
