"""Which learners the account reports as left out, for histories that are written down."""

from dataclasses import replace

import numpy as np
import pytest

from metisfl.spec.protocol import AsynchronousSpec
from metisfl_controller.conductor.monitoring.final_version.account import Population, account_of
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.parameters import Buffering
from metisfl_controller.rounds.policies.selection.round_robin import RoundRobin
from metisfl_controller.rounds.values.tasks import Kind, TaskId
from metisfl_controller.rounds.values.training_report import TrainingReport
from metisfl_controller.state.members import Member, Members
from metisfl_controller.state.records import RoundRecord
from metisfl_controller.state.weights import Blend, ModelWeights, Weighing

ROUNDS = Plan(3, 1, 50, 100.0, 1000)
ASYNCHRONOUS = replace(ROUNDS, buffering=Buffering.of(AsynchronousSpec()))
SELECTING = replace(ROUNDS, selection=RoundRobin(1))


def account(history, plan=ROUNDS, blend=Blend.ROUND, *, examples=(100, 100, 100), away=(), lost=(), scale=0.3):
    """`history`: the ordinals of each version's contributors. `lost`: those that have missed the last round."""
    weights = ModelWeights(Weighing(blend, scale=(lambda _: scale) if plan.buffering else None))
    for version, ordinals in enumerate(history, 1):
        contributed = {f"a-{each}": TrainingReport(examples[each]) for each in ordinals}
        tasks = tuple(str(TaskId("uid", 1, Kind.TRAIN, version - 1, name, 1)) for name in contributed)
        missed = tuple(f"a-{each}" for each in lost if version == len(history))
        weights.add(RoundRecord(version, version, 0, 0, 1, 0, 0, 0, 0, 0, contributed, missed, tasks))
    members = Members({f"a-{each}": Member(count, is_away=each in away) for each, count in enumerate(examples)})
    return account_of(plan, weights, members, {}, Population())


def left_out(*arguments, **options):
    entries = account(*arguments, **options).entries
    return sorted(name for name, entry in entries.items() if entry.missing_examples)


def turns(ordinals, times):
    return [[each] for each in ordinals] * times


def test_a_learner_that_is_missing_from_the_last_round_is_left_out_whatever_the_cause():
    assert left_out([[0, 1, 2], [0, 1]]) == ["a-2"]
    assert left_out([[0, 1], [0, 1]]) == ["a-2"]
    assert left_out([[0, 1], [0, 1, 2]], away=[2]) == []


def test_the_selection_and_spare_participants_leave_nobody_out():
    assert left_out(turns([0, 1], 9), SELECTING) == []
    assert left_out([[0, 1]] * 9, replace(ROUNDS, over_select=1), lost=[2]) == []


def test_a_selection_does_not_hide_a_learner_that_has_gone_or_has_missed_its_round():
    assert left_out(turns([2, 0, 1], 2), SELECTING, away=[2]) == []
    assert left_out(turns([2, 0, 1, 0], 1), SELECTING, away=[2]) == ["a-2"]
    assert left_out(turns([0, 2, 1], 2), SELECTING, lost=[2]) == ["a-2"]


def test_another_round_is_not_advised_for_a_site_that_has_left():
    found = account([[0, 1, 2], [0, 1]])
    departed = replace(found, departed=frozenset({"a-2"}))
    assert "continue the run" in found.examples_left_out()
    assert "a-2 (1 of 2 rounds, last in version 1); further rounds cannot include" in departed.examples_left_out()


def test_another_round_is_not_advised_if_training_costs_privacy():
    found = account([[0, 1, 2], [0, 1]], replace(ROUNDS, learners_spend_privacy=True))
    assert found.examples_left_out().endswith("; check whether these learners are away or slow")


def test_a_learner_that_was_removed_is_not_left_out():
    found = account([[0, 1, 2], [0, 1]], replace(ROUNDS, group_sizes={"a": 2}))
    assert (sorted(found.entries), found.members, found.examples_left_out()) == (["a-0", "a-1", "a-2"], 3, "")
    assert (found.entries["a-2"].rounds, found.entries["a-2"].used_examples) == (1, 100)


def test_only_a_learner_that_has_never_contributed_has_no_part_in_the_model():
    assert account([[0, 1, 2], [0, 1]]).without_contribution() == []
    found = account([[0, 1], [0, 1]])
    assert found.without_contribution() == ["a-2"]
    assert (
        "was made without 33.3 % of the training examples (100 of 300), which are at a-2;" in found.examples_left_out()
    )


def test_nobody_has_a_part_in_the_initial_version():
    found = account([])
    assert (found.without_contribution(), found.examples_left_out()) == (["a-0", "a-1", "a-2"], "")


def test_a_site_that_has_never_joined_is_a_member():
    plan = replace(ROUNDS, group_sizes={"a": 3, "b": 5}, external_groups=frozenset({"b"}))
    found = account([[0, 1, 2]], plan)
    assert (found.members, found.without_contribution()) == (4, ["b"])


@pytest.mark.parametrize("blend", [Blend.MIXED, Blend.SUMMED, Blend.LATEST])
def test_an_asynchronous_learner_that_falls_silent_is_left_out(blend):
    found = account(turns([0, 1, 2], 20) + turns([1, 2], 10), ASYNCHRONOUS, blend)
    assert "33.3 % of the training examples (100 of 300), which are at a-0 (" in found.examples_left_out()
    assert "last in version 58" in found.examples_left_out()


@pytest.mark.parametrize("blend", [Blend.MIXED, Blend.SUMMED, Blend.LATEST])
def test_many_punctual_learners_are_not_left_out(blend):
    assert left_out(turns(range(200), 3), ASYNCHRONOUS, blend, examples=[64] * 200) == []


@pytest.mark.parametrize(("blend", "expected"), [(Blend.MIXED, ["a-0"]), (Blend.LATEST, [])])
def test_a_large_slow_site_is_left_out_only_if_its_weight_follows_its_speed(blend, expected):
    history = [[0], *turns([1, 2], 9)] * 5
    assert left_out(history, ASYNCHRONOUS, blend, examples=(1600, 270, 270)) == expected


@pytest.mark.parametrize("scale", [0.05, 0.9, 1.0])
def test_the_shares_of_a_long_mixture_are_those_of_a_plain_loop(scale):
    order = np.random.default_rng(0).integers(3, size=500)
    model = np.zeros(3)
    for learner in order:
        model = (1 - scale) * model + scale * np.eye(3)[learner]
    entries = account(turns(order, 1), ASYNCHRONOUS, Blend.MIXED, scale=scale).entries
    assert [entries[f"a-{each}"].weight_share for each in range(3)] == pytest.approx(model)
