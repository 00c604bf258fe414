"""What overlap is refused with, and what a controller asks of learners with it."""

import pytest

from metisfl.federation.terms import is_plain_mean
from metisfl.spec import SpecError, parse_federation
from metisfl_controller.conductor.learners.task_messages import task_message
from metisfl_controller.rounds.messages import Dispatch
from metisfl_controller.rounds.values.tasks import TaskId


def spec_with(synchronous=None, **parts):
    spec = {
        "learner": {"entrypoint": "mine:Mine"},
        "learnerGroups": [{"name": "site", "replicas": 3}],
        "termination": {"maxRounds": 3},
        "protocol": {"synchronous": {"overlap": True, **(synchronous or {})}},
    }
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "slow"}}
    return parse_federation(head | {"spec": spec | parts}).spec


@pytest.mark.parametrize(
    ("parts", "named"),
    [
        ({"selection": {"type": "RoundRobin", "roundRobin": {"learners": 2}}}, "selection.type All"),
        ({"synchronous": {"lateUpdates": "NextRound"}}, "lateUpdates Drop"),
        ({"aggregation": {"rule": "Scaffold"}}, "Scaffold"),
        ({"aggregation": {"serverOptimizer": {"type": "Momentum"}}}, "serverOptimizer.type None"),
        ({"topology": {"type": "Swarm"}}, "topology Central"),
        ({"parent": {"federation": "whole", "group": "north"}}, "without parent"),
        ({"learnerGroups": [{"name": "site", "aggregator": {"learners": 2}}]}, "aggregator requires"),
    ],
)
def test_what_cannot_overlap_is_refused_by_name(parts, named):
    with pytest.raises(SpecError) as raised:
        spec_with(**parts)
    assert named in str(raised.value)
    assert "protocol.synchronous.overlap" in str(raised.value)


def test_buffers_must_not_count_as_trained():
    assert not is_plain_mean(spec_with())


def test_each_task_but_the_last_announces_the_next():
    def task(round_, spec):
        return task_message(Dispatch(TaskId.parse(f"slow/1/train/{round_ - 1}/site-0/1"), round_), spec, 0)

    first, second, last = (task(round_, spec_with()) for round_ in (1, 2, 3))
    assert (first.next_training, second.next_training) == (second.training, last.training)
    assert not last.HasField("next_training")
    assert not task(1, spec_with({"overlap": False})).HasField("next_training")
