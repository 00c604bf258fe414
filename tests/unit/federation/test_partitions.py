"""Shares of the data never move: whatever is done to the groups, in whatever order."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from metisfl.federation.partitions import PartitionPlan, PlanError
from metisfl.spec import LearnerGroup

groups = st.lists(
    st.builds(
        lambda name, replicas: LearnerGroup(name=name, replicas=replicas), st.sampled_from("abcde"), st.integers(0, 6)
    ),
    min_size=1,
    max_size=5,
    unique_by=lambda group: group.name,
)


def undivided(count: int) -> PartitionPlan:
    return PartitionPlan(count=count, offsets={}, sizes={})


def as_the_controller_reads(plan: PartitionPlan) -> PartitionPlan:
    return PartitionPlan.of_controller(json.dumps(plan.for_controller()))


@pytest.mark.extended
@given(st.integers(1, 20), st.lists(groups, min_size=1, max_size=6))
def test_shares_are_never_moved_nor_given_twice(count: int, history: list[list[LearnerGroup]]) -> None:
    plan = undivided(count)
    shares: dict[int, str] = {}
    for wanted in history:
        plan = plan.extended(wanted)
        for group in wanted:
            for ordinal in range(min(group.replicas, plan.room(group.name))):
                share = plan.index(group.name, ordinal)
                assert 0 <= share < count
                assert share == as_the_controller_reads(plan).index(group.name, ordinal)
                assert shares.setdefault(share, f"{group.name}-{ordinal}") == f"{group.name}-{ordinal}"
        assert PartitionPlan.parse(plan.text()) == plan
        assert plan.extended(wanted) == plan
        for group in wanted:
            assert plan.room(group.name) >= group.replicas or len(shares) == count, (
                "there is room while shares are left"
            )


@given(groups, st.integers(0, 5))
def test_a_new_federation_divides_as_the_controller_alone_would(wanted: list[LearnerGroup], spare: int) -> None:
    """The same file gives each learner the same data on a laptop and in a cluster."""
    total = sum(group.replicas for group in wanted)
    plan = undivided(total + spare).extended(wanted) if total else None
    offset = 0
    for group in wanted if plan else []:
        if group.replicas:
            assert plan is not None
            assert plan.offsets[group.name] == offset
            assert plan.room(group.name) >= group.replicas
        offset += group.replicas


def test_an_external_group_has_a_share_for_each_learner_that_may_join() -> None:
    groups = [
        LearnerGroup(name="a", replicas=2),
        LearnerGroup(name="hospital", external=True, max_learners=4),
        LearnerGroup(name="b"),
    ]
    assert undivided(7).extended(groups).offsets == {"a": 0, "hospital": 2, "b": 6}


def test_a_group_that_was_scaled_down_keeps_its_shares() -> None:
    def group(name: str, replicas: int) -> LearnerGroup:
        return LearnerGroup(name=name, replicas=replicas)

    plan = undivided(6).extended([group("a", 4)]).extended([group("a", 1), group("b", 1)])
    assert plan.offsets == {"a": 0, "b": 4}
    assert plan.room("a") == 4


def test_every_group_can_grow_into_what_is_left() -> None:
    groups = [LearnerGroup(name="a", replicas=2), LearnerGroup(name="b")]
    plan = undivided(6).extended(groups)
    assert plan.for_controller() == {"count": 6, "offsets": {"a": 0, "b": 2}}
    plan = plan.extended([LearnerGroup(name="a", replicas=3), LearnerGroup(name="b", replicas=3)])
    assert [plan.index("a", ordinal) for ordinal in range(3)] == [0, 1, 3]
    assert [plan.index("b", ordinal) for ordinal in range(3)] == [2, 4, 5]
    for group in ("a", "b"):
        with pytest.raises(ValueError, match=f"no share of the data is left for learner 3 of group '{group}'"):
            plan.index(group, 3)
    stored = json.dumps(plan.for_controller() | {"further_blocks": True})
    assert PartitionPlan.of_controller(stored).offsets == plan.offsets


def test_a_group_for_which_nothing_is_left_has_no_room() -> None:
    plan = undivided(2).extended([LearnerGroup(name="a", replicas=2), LearnerGroup(name="b", replicas=1)])
    assert plan.room("b") == 0
    assert "b" not in plan.offsets


@pytest.mark.parametrize(
    "text",
    ["", "{", "[]", '{"count": 0, "offsets": {}, "sizes": {}}', '{"count": 2, "offsets": {"a": 0}, "sizes": {}}'],
)
def test_a_damaged_plan_is_not_guessed(text: Any) -> None:
    with pytest.raises(PlanError, match="no readable partition plan"):
        PartitionPlan.parse(text)
