"""A watch that fell behind is noticed."""

from typing import Any

import kopf
import pytest

from metisfl_operator.main import watch_lag
from metisfl_operator.watching.object_cache import ObjectCache
from metisfl_operator.watching.queue import Key
from metisfl_operator.watching.resync import STALE_SECONDS, Resync, WatchedFederation, watched

A = ("ns", "a")


class World:
    def __init__(self) -> None:
        self.now = 1000.0
        self.index: dict[Key, WatchedFederation] = {}
        self.resync = Resync(
            lambda: self.index,
            cache=ObjectCache(server=None),  # type: ignore[arg-type]
            monotonic=lambda: self.now,
        )


def listed(key: Key, generation: int) -> dict[str, Any]:
    return {"metadata": {"namespace": key[0], "name": key[1], "generation": generation}}


@pytest.mark.parametrize("generation", [2, 3])
def test_a_watch_that_is_up_to_date_does_not_lag(generation: int) -> None:
    world = World()
    world.index = {A: WatchedFederation(3)}
    world.resync.audit([listed(A, generation)])
    world.now += 500
    assert world.resync.lag_seconds() == 0


@pytest.mark.parametrize("index", [{}, {A: WatchedFederation(2)}], ids=["unseen", "outdated"])
def test_a_watch_that_missed_something_lags_until_it_catches_up(index: dict[Key, WatchedFederation]) -> None:
    world = World()
    world.index = index
    world.resync.audit([listed(A, 3)])
    world.now += 60
    world.resync.audit([listed(A, 3)])
    world.now += 60
    assert world.resync.lag_seconds() == 120
    world.index = {A: WatchedFederation(3)}
    world.resync.audit([listed(A, 3)])
    assert world.resync.lag_seconds() == 0


def test_the_probe_fails_when_the_watch_is_stale() -> None:
    world = World()
    memo = kopf.Memo(runtime=kopf.Memo(resync=world.resync))
    assert watch_lag(memo=memo) == 0
    world.resync.audit([listed(A, 1)])
    world.now += STALE_SECONDS + 1
    with pytest.raises(kopf.PermanentError, match="behind the API server for 181 seconds"):
        watch_lag(memo=memo)


@pytest.mark.parametrize(
    ("conditions", "state"),
    [
        ([], "waiting"),
        ([("Complete", "False", "InProgress", 2)], "waiting"),
        ([("Complete", "True", "MaxRoundsReached", 2)], "complete"),
        ([("Complete", "True", "MaxRoundsReached", 1)], "complete"),
        ([("Failed", "True", "QuorumNotReached", 2)], "failed"),
        ([("Suspended", "True", "Suspended", 2)], "suspended"),
        ([("Progressing", "False", "InvalidSpec", 2)], "waiting"),
        ([("Progressing", "True", "Training", 2)], "progressing"),
    ],
)
def test_the_state_follows_the_conditions(conditions: list[tuple[str, str, str, int]], state: str) -> None:
    status = {
        "conditions": [
            {
                "type": kind,
                "status": holds,
                "reason": reason,
                "observedGeneration": generation,
                "lastTransitionTime": "2024-05-01T10:00:00Z",
                "message": "words",
            }
            for kind, holds, reason, generation in conditions
        ]
    }
    found = watched({"metadata": {"generation": 2}, "status": status})
    assert (found.generation, found.state, found.queued) == (2, state, "")


def test_a_federation_of_another_manager_has_no_state_in_the_metrics() -> None:
    queued = {"type": "Queued", "status": "True", "reason": "Pending", "message": "It waits", "observedGeneration": 1}
    status = {"conditions": [{**queued, "lastTransitionTime": "2024-05-01T10:00:00Z"}]}
    foreign = {"metadata": {"generation": 1}, "spec": {"managedBy": "example.org/other"}, "status": status}
    assert watched(foreign) == WatchedFederation(1, state="")
