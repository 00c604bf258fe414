"""Overlap on real processes: whatever fails, every version is what was trained, from the models that were due."""

from pathlib import Path

import pytest

from tests.faults.run import play
from tests.faults.scenario import WITH_MASKS, Kind, Moment, overlapping

FAULTS = [
    (kind, moment, masks)
    for kind in Kind
    for moment in WITH_MASKS
    for masks in (False, True)
    if not kind.needs_disk and (masks or moment is not Moment.SUMMED)
]
QUICK = {(Kind.KILL_CONTROLLER, Moment.SUMMED, True), (Kind.KILL_LEARNER, Moment.TRAINED, False)}


@pytest.mark.parametrize(
    ("kind", "moment", "masks"),
    [
        pytest.param(
            *fault,
            marks=[] if fault in QUICK else [pytest.mark.slow],
            id=f"{fault[0].name}-{fault[1].name}-{'masks' if fault[2] else 'clear'}",
        )
        for fault in FAULTS
    ],
)
async def test_every_version_is_what_was_trained(kind: Kind, moment: Moment, masks: bool, tmp_path: Path) -> None:
    one = overlapping(kind, moment, masks=masks)
    assert await play(one, tmp_path) == one.versions
