"""Secure aggregation on real processes: whoever is lost at whichever step, every version is what was trained."""

from pathlib import Path

import pytest

from tests.faults.run import play
from tests.faults.scenario import WITH_MASKS, Kind, Moment, masked, packed, with_ckks, with_shared_noise

FAULTS = [(kind, moment) for kind in Kind if not kind.needs_disk for moment in WITH_MASKS]
QUICK = {
    (Kind.KILL_CONTROLLER, Moment.SUMMED),
    (Kind.KILL_CONTROLLER, Moment.TRAINED),
    (Kind.KILL_LEARNER, Moment.SUMMED),
}


@pytest.mark.parametrize(
    ("kind", "moment"),
    [pytest.param(*fault, marks=[] if fault in QUICK else [pytest.mark.slow]) for fault in FAULTS],
)
async def test_every_version_is_what_was_trained(kind: Kind, moment: Moment, tmp_path: Path) -> None:
    one = masked(kind, moment)
    assert await play(one, tmp_path) == one.versions


@pytest.mark.parametrize(
    ("kind", "moment"),
    [
        pytest.param(*fault, marks=[] if fault == (Kind.KILL_CONTROLLER, Moment.SUMMED) else [pytest.mark.slow])
        for fault in FAULTS
    ],
)
async def test_the_same_with_sixteen_bits(kind: Kind, moment: Moment, tmp_path: Path) -> None:
    one = packed(kind, moment)
    assert await play(one, tmp_path) == one.versions


@pytest.mark.parametrize(
    ("kind", "moment"),
    [
        pytest.param(*fault, marks=[] if fault == (Kind.KILL_CONTROLLER, Moment.ACCEPTED) else [pytest.mark.slow])
        for fault in FAULTS
        if fault[1] is not Moment.SUMMED
    ],
)
async def test_the_same_with_ckks(kind: Kind, moment: Moment, tmp_path: Path) -> None:
    one = with_ckks(kind, moment)
    assert await play(one, tmp_path) == one.versions


@pytest.mark.parametrize(
    ("kind", "moment"),
    [
        pytest.param(*fault, marks=[] if fault == (Kind.KILL_CONTROLLER, Moment.ACCEPTED) else [pytest.mark.slow])
        for fault in FAULTS
    ],
)
@pytest.mark.parametrize("codec", [pytest.param("Float32", marks=pytest.mark.slow), "Int4"])
async def test_the_same_with_shared_noise(kind: Kind, moment: Moment, codec: str, tmp_path: Path) -> None:
    one = with_shared_noise(kind, moment, codec)
    assert await play(one, tmp_path) == one.versions
