"""Balanced step sizes, for learners that deliver at their own pace."""

import heapq

import numpy as np
import pytest

from metisfl_controller.rounds.training.asynchronous.balance import Balance, EqualTurns

pytestmark = pytest.mark.extended


def steps(weights, seconds, until, *, announced=True):
    """The step sizes of each learner's updates. `seconds`: the time that each learner needs for one."""
    balance, found = Balance(), [[] for _ in weights]
    for learner, weight in enumerate(weights):
        balance.expect(str(learner), weight if announced else 0, now=0)
    due = sorted((time, learner) for learner, time in enumerate(seconds))
    while due[0][0] <= until:
        now, learner = heapq.heappop(due)
        found[learner].append(balance.step(str(learner), weights[learner], now))
        heapq.heappush(due, (now + seconds[learner], learner))
    return found


@pytest.mark.parametrize("announced", [True, False])
@pytest.mark.parametrize("seed", range(10))
def test_a_learners_share_of_all_steps_is_its_share_of_the_weight(seed, announced):
    random = np.random.default_rng(seed)
    learners = random.integers(2, 9)
    weights, seconds = random.integers(10, 2000, learners), random.uniform(1, 20, learners)
    found = steps(weights.tolist(), seconds, until=100 * seconds.max(), announced=announced)
    totals = np.array([sum(each) for each in found])
    assert totals / totals.sum() == pytest.approx(weights / weights.sum(), abs=0.02)
    assert all(0 < step <= 1 for each in found for step in each)
    assert totals.sum() > 99, "Synchronous would have made 100 rounds in this time"


@pytest.mark.parametrize("weights", [[5], [1, 1, 1, 1], [1600, 270, 270, 270]])
def test_equally_fast_learners_take_the_steps_of_a_synchronous_round(weights):
    found = steps(weights, [1] * len(weights), until=30)
    assert [each[-1] for each in found] == pytest.approx(np.divide(weights, sum(weights)))


def test_the_slower_half_of_2000_learners_makes_half_of_the_model():
    seconds = np.sort(np.random.default_rng(0).lognormal(sigma=1, size=2000))
    totals = [sum(each) for each in steps([1] * 2000, seconds, until=20)]
    assert sum(totals[1000:]) / sum(totals) == pytest.approx(0.5, abs=0.05)


def test_devices_that_connect_for_one_update_count_by_their_weight_alone():
    balance = Balance()
    balance.expect("slow", 30, now=0)
    for device in range(100):
        balance.expect(str(device), 10, now=device)
        assert balance.step(str(device), 10, now=device + 1) == 0.25
        balance.release(str(device))
    balance.expect("last", 10, now=100)
    assert balance.step("slow", 30, now=100) == 0.75


def test_the_update_of_a_learner_that_has_left_reserves_no_share():
    balance = Balance()
    balance.expect("stays", 10, now=0)
    assert balance.step("left", 30, now=1) == 0.75
    assert balance.step("stays", 10, now=2) == 1


def steps_with_holding(balance, weights, seconds, until):
    """Like `steps`, but a learner that is held begins its next training when it is resumed."""
    found = [[] for _ in weights]
    for learner, weight in enumerate(weights):
        balance.expect(str(learner), weight, now=0)
    due = sorted((time, learner) for learner, time in enumerate(seconds))
    while due[0][0] <= until:  # This fails if nobody trains.
        now, learner = heapq.heappop(due)
        found[learner].append(balance.step(str(learner), weights[learner], now, may_rest=True))
        continuing = [] if str(learner) in balance.resting else [learner]
        for each in [*continuing, *map(int, balance.resume(now))]:
            heapq.heappush(due, (now + seconds[each], each))
    return found


@pytest.mark.parametrize("seed", range(20))
def test_holding_keeps_the_shares_and_leaves_hardly_any_tiny_update(seed):
    random = np.random.default_rng(seed)
    learners = random.integers(2, 9)
    weights, seconds = random.integers(10, 2000, learners), random.lognormal(sigma=1.5, size=learners)
    found = steps_with_holding(Balance(), weights.tolist(), seconds, until=100 * seconds.max())
    shares, totals = weights / weights.sum(), np.array([sum(each) for each in found])
    assert totals / totals.sum() == pytest.approx(shares, abs=0.02)
    assert totals.sum() > 99, "Synchronous would have made 100 rounds in this time"
    rounds = np.concatenate([np.divide(each, share) for each, share in zip(found, shares, strict=True)])
    assert np.mean(rounds < 0.1) < 0.05


def test_many_learners_of_similar_speed_lose_no_time_by_holding():
    seconds = np.random.default_rng(0).uniform(1, 2, size=100)
    held = steps_with_holding(Balance(), [1] * 100, seconds, until=40)
    assert sum(map(sum, held)) > 0.98 * sum(map(sum, steps([1] * 100, seconds, until=40)))


def test_with_equal_turns_every_update_has_the_step_of_a_synchronous_round():
    found = steps_with_holding(EqualTurns(), [10, 30, 60], [1, 2, 8], until=80)
    assert found == [pytest.approx([share] * 10) for share in (0.1, 0.3, 0.6)]


def test_learners_that_keep_arriving_do_not_prolong_a_turn():
    turns = EqualTurns()
    for learner in ("fast", "slow"):
        turns.expect(learner, 10, now=0)
    turns.step("fast", 10, now=1, may_rest=True)
    turns.expect("new", 10, now=2)
    assert turns.resume(now=2) == []
    turns.step("slow", 10, now=3, may_rest=True)
    assert turns.resume(now=3) == ["fast", "slow"]
