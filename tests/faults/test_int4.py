"""Codec Int4 on real processes: whatever fails, all learners hold the same model, and versions are what was trained."""

from dataclasses import replace
from pathlib import Path

import pytest

from tests.faults.disk import Disk
from tests.faults.run import play
from tests.faults.scenario import Kind, Moment, overlapping, with_int4

QUICK = (0,)


@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=[] if seed in QUICK else [pytest.mark.slow]) for seed in range(4 * len(Kind))]
)
async def test_every_learner_holds_the_same_model(seed: int, tmp_path: Path) -> None:
    one = with_int4(seed)
    if one.needs_disk and (why_not := Disk.why_not()):
        pytest.skip(why_not)
    print(one)
    assert await play(one, tmp_path) == one.versions


@pytest.mark.slow
@pytest.mark.parametrize("kind", [kind for kind in Kind if not kind.ends_controller and not kind.needs_disk])
async def test_the_same_with_overlap(kind: Kind, tmp_path: Path) -> None:
    """The oracle of overlap follows one chain of held models. Restarts are in the combinations."""
    one = overlapping(kind, Moment.TRAINED, masks=False)
    one = replace(one, spec=one.spec | {"transport": {"codec": "Int4"}})
    assert await play(one, tmp_path) == one.versions
