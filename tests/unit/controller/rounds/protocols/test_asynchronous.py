"""The Asynchronous protocol in every scene, one update a version and buffered; see `plays`. mixing is 0.6."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from metisfl.spec.protocol import AsynchronousSpec, StalenessSpec, StalenessType
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.phases import Resumed
from metisfl_controller.rounds.plan import Target
from metisfl_controller.rounds.policies.parameters import Buffering
from metisfl_controller.rounds.policies.staleness import hinge, polynomial, weight_of
from metisfl_controller.rounds.values.tasks import Kind, TaskId
from tests.unit.controller.rounds.protocols.plays import SCENES, Play


def buffering(size: int = 1, max_staleness: int = 20) -> dict[str, Any]:
    """1, 1/2, 1/3 … of an update counts."""
    return {"buffering": Buffering(size, 0.6, polynomial(1.0), max_staleness)}


EACH: dict[str, str] = {
    "normal": """
        at first                  | begin 1, a-0 trains and evaluates 0, a-1 trains and evaluates 0,
                                  | b-0 trains and evaluates 0
        a-0 delivers              | fold a-0 x10 · 0.6, commit 1 of a-0
        1 is committed            | begin 2, a-0 trains 1
        a-0 delivers              | fold a-0 x10 · 0.6, commit 2 of a-0
        2 is committed            | begin 3, a-0 trains 2
        """,
    "late": """
        a-0 delivers              | fold a-0 x10 · 0.6, commit 1 of a-0
        1 is committed            | begin 2, a-0 trains 1
        a-0 delivers              | fold a-0 x10 · 0.6, commit 2 of a-0
        2 is committed            | begin 3, a-0 trains 2
        b-0 delivers              | fold b-0 x10 · 0.2, commit 3 of b-0
        3 is committed            | begin 4, b-0 trains 3
        """,
    "what comes while a version is written is for the next": """
        a-0 delivers              | fold a-0 x10 · 0.6, commit 1 of a-0
        a-1 b-0 deliver           |
        1 is committed            | begin 2, fold a-1 x10 · 0.3, commit 2 of a-1
        2 is committed            | begin 3, fold b-0 x10 · 0.2, commit 3 of b-0
        3 is committed            | begin 4, a-0 trains 3, a-1 trains 3, b-0 trains 3
        """,
    "dead": """
        b-0 is lost               |
        a-0 delivers              | fold a-0 x10 · 0.6, commit 1 of a-0
        1 is committed            | begin 2, a-0 trains 1
        b-0 appears               | b-0 evaluates 0
        b-0 finds 0 is 0.5        | b-0 trains 1
        """,
    "leaving": """
        a-0 is gone               |
        b-0 is gone               |
        a-1 delivers              | fold a-1 x10 · 0.6, commit 1 of a-1
        1 is committed            | begin 2, a-1 trains 1
        """,
    "an upload after the loss still counts": """
        a-0 is lost               |
        a-0 delivers              | fold a-0 x10 · 0.6, commit 1 of a-0
        1 is committed            | begin 2
        """,
    "joining": """
        c-0 appears               | c-0 trains 0
        c-0 delivers              | fold c-0 x10 · 0.6, commit 1 of c-0
        d-0 appears               | d-0 waits
        1 is committed            | begin 2, c-0 trains 1, d-0 trains 1
        """,
    "all dead": """
        a-0 a-1 b-0 are lost      |
        100 seconds pass          |
        100 seconds pass          |
        100 seconds pass          | Failed: NoUpdates at 0
        """,
    "all hang": """
        100 seconds pass          |
        100 seconds pass          |
        99 seconds pass           |
        a-0 delivers              | fold a-0 x10 · 0.6, commit 1 of a-0
        1 is committed            | begin 2, a-0 trains 1
        100 seconds pass          |
        100 seconds pass          |
        100 seconds pass          | a-0 discards 1, a-1 discards 0, b-0 discards 0, Failed: NoUpdates at 1
        """,
    "controller restart": """
        a-0 delivers              | fold a-0 x10 · 0.6, commit 1 of a-0
        1 is committed            | begin 2, a-0 trains 1
        a-1 delivers              | fold a-1 x10 · 0.3, commit 2 of a-1
        the controller restarts   |
        a-0 returns at work       |
        a-1 returns holding its result | a-1 resends 0
        b-0 appears               | b-0 waits, begin 2, b-0 trains 1
        a-1 delivers              | fold a-1 x10 · 0.3, commit 2 of a-1
        2 is committed            | begin 3, a-1 trains 2
        a-0 delivers              | fold a-0 x10 · 0.3, commit 3 of a-0
        """,
    "what is in a version is not counted again after a restart": """
        a-0 delivers              | fold a-0 x10 · 0.6, commit 1 of a-0
        1 is committed            | begin 2, a-0 trains 1
        a-0 delivers              | fold a-0 x10 · 0.6, commit 2 of a-0
        2 is committed            | begin 3, a-0 trains 2
        the controller restarts   |
        a-1 b-0 appear            | a-1 waits, b-0 waits
        15 seconds pass           | begin 3, a-1 trains 2, b-0 trains 2
        a-0 returns at work       |
        """,
    "a learner that fails is asked again when something has changed": """
        a-0 fails                 |
        a-1 delivers              | fold a-1 x10 · 0.6, commit 1 of a-1
        1 is committed            | begin 2, a-0 trains 1, a-1 trains 1
        a-0 is refused            |
        100 seconds pass          | a-0 trains 1
        """,
}

BUFFERED: dict[str, str] = {
    "normal": """
        a-0 delivers              | fold a-0 x10 · 0.6, a-0 trains 0
        a-1 delivers              | fold a-1 x10 · 0.6, commit 1 of a-0 a-1
        1 is committed            | begin 2, a-1 trains 1
        """,
    "a fast learner has several parts in a version": """
        a-0 delivers              | fold a-0 x10 · 0.6, a-0 trains 0
        a-0 delivers              | fold a-0 x10 · 0.6, commit 1 of a-0
        1 is committed            | begin 2, a-0 trains 1
        """,
    "late": """
        a-0 delivers              | fold a-0 x10 · 0.6, a-0 trains 0
        a-0 delivers              | fold a-0 x10 · 0.6, commit 1 of a-0
        1 is committed            | begin 2, a-0 trains 1
        b-0 delivers              | fold b-0 x10 · 0.3, b-0 trains 1
        a-1 delivers              | fold a-1 x10 · 0.3, commit 2 of a-1 b-0
        """,
    "dead": """
        a-0 delivers              | fold a-0 x10 · 0.6, a-0 trains 0
        a-0 is lost               |
        a-1 delivers              | fold a-1 x10 · 0.6, commit 1 of a-0 a-1
        """,
    "leaving": """
        a-0 is gone               |
        a-1 delivers              | fold a-1 x10 · 0.6, a-1 trains 0
        b-0 delivers              | fold b-0 x10 · 0.6, commit 1 of a-1 b-0
        1 is committed            | begin 2, b-0 trains 1
        """,
    "joining": """
        c-0 appears               | c-0 trains 0
        c-0 a-0 deliver           | fold c-0 x10 · 0.6, c-0 trains 0, fold a-0 x10 · 0.6, commit 1 of a-0 c-0
        """,
    "all dead": """
        a-0 delivers              | fold a-0 x10 · 0.6, a-0 trains 0
        a-0 a-1 b-0 are lost      |
        100 seconds pass          |
        100 seconds pass          |
        100 seconds pass          | Failed: NoUpdates at 0
        """,
    "controller restart": """
        a-0 delivers              | fold a-0 x10 · 0.6, a-0 trains 0
        the controller restarts   |
        a-0 returns at work       |
        a-1 returns at work       |
        b-0 returns at work       | begin 1
        a-0 delivers              | fold a-0 x10 · 0.6, a-0 trains 0
        a-1 delivers              | fold a-1 x10 · 0.6, commit 1 of a-0 a-1
        """,
}


@pytest.mark.parametrize("scene", EACH)
def test_each_scene_gives_the_expected_commands(script: Callable[..., Any], scene: str) -> None:
    Play(script, **buffering()).act(EACH[scene])


@pytest.mark.parametrize("scene", BUFFERED)
def test_each_buffered_scene_gives_the_expected_commands(script: Callable[..., Any], scene: str) -> None:
    Play(script, **buffering(size=2)).act(BUFFERED[scene])


def test_every_scene_is_played() -> None:
    assert EACH.keys() >= SCENES
    assert BUFFERED.keys() >= SCENES


# ---- staleness

DROPPED = (
    "remark: its work was dropped because it was more than 1 version old; raise protocol.asynchronous.maxStaleness"
)


def test_a_too_stale_task_is_cancelled_and_its_receipt_says_why(script: Callable[..., Any]) -> None:
    play = Play(script, **buffering(max_staleness=1))
    stale = play.f.tasks["b-0"]
    play.act(f"""
        a-1 finds 0 is 0.5        |
        b-0 finds 0 is 0.5        |
        a-0 delivers              | fold a-0 x10 · 0.6, metrics 0 accuracy=0.5/20, commit 1 of a-0
        1 is committed            | begin 2, a-0 trains 1
        a-0 delivers              | fold a-0 x10 · 0.6, commit 2 of a-0
        2 is committed            | begin 3, a-1 discards 0, {DROPPED}, b-0 discards 0, {DROPPED},
                                  | a-0 trains 2, a-1 trains 2, b-0 trains 2
    """)
    assert not play.f.machine.expects(stale)
    assert play.f.machine.why_late(stale) == (
        "it was trained from version 0 and the newest is 2: the difference exceeds maxStaleness 1"
    )
    assert play.f.do(m.UpdateVerified(stale, m.TrainingReport(10, 1, 1.0))) == []


def test_an_update_that_becomes_too_stale_in_the_queue_is_dropped(script: Callable[..., Any]) -> None:
    play = Play(script, **buffering(max_staleness=1))
    play.act(f"""
        a-0 delivers              | fold a-0 x10 · 0.6, commit 1 of a-0
        a-1 b-0 deliver           |
        1 is committed            | begin 2, fold a-1 x10 · 0.3, commit 2 of a-1
        2 is committed            | begin 3, drop b-0, {DROPPED}, a-0 trains 2, a-1 trains 2, b-0 trains 2
    """)


def test_versions_are_served_while_a_task_refers_to_them(script: Callable[..., Any]) -> None:
    f = script(learners=2, min_learners=1, max_rounds=10, **buffering())
    f.started("a-0", "a-1")
    for version in (1, 2):
        f.uploads("a-0")
        f.committed(version)
    assert f.machine.versions == {0, 2}, "a-1 is still at work from version 0"
    f.uploads("a-1")
    f.committed(3)
    assert f.machine.versions == {2, 3}


@given(st.integers(0, 1000), st.floats(0.0, 5.0))
def test_polynomial_weights_are_the_papers(staleness: int, exponent: float) -> None:
    assert polynomial(exponent)(staleness) == pytest.approx((staleness + 1.0) ** (-exponent), rel=1e-12)


@pytest.mark.parametrize(("staleness", "weight"), [(0, 1), (4, 1), (5, 1 / 11), (6, 1 / 21), (14, 1 / 101)])
def test_hinge_weights_are_the_papers(staleness: int, weight: float) -> None:
    assert hinge(10.0, 4)(staleness) == pytest.approx(weight, rel=1e-12)


@given(st.sampled_from(StalenessType), st.integers(0, 999))
def test_staler_updates_never_count_for_more(kind: StalenessType, staleness: int) -> None:
    weight = weight_of(StalenessSpec(type=kind))
    assert weight(0) == 1
    assert 0 < weight(staleness + 1) <= weight(staleness)


# ---- the defaults


def with_defaults(script: Callable[..., Any], *, holds: bool = False, size: int = 1, **plan: Any) -> Any:
    """Two learners with balanced steps. Without `holds`, one can get arbitrarily far ahead."""
    defaults = replace(Buffering.of(AsynchronousSpec(buffer_size=size), balanced=True), holds_learners=holds)
    f = script(learners=2, min_learners=1, max_rounds=1000, buffering=defaults, **plan)
    for learner in ("a-0", "a-1"):
        f.do(m.LearnerReady(learner, examples=10))
    f.uploads("a-0")
    f.committed(0)
    return f


def steps_of(f: Any, learner: str, count: int, seconds: float = 0.0) -> list[float]:
    """The step sizes of a learner's next updates, for each of which it needs this time."""
    steps = []
    for _ in range(count):
        f.now += seconds
        f.uploads(learner)
        steps.append(f.folds[-1].scale)
        f.committed(f.machine.version + 1)
    return steps


def test_no_update_is_too_stale_by_default(script: Callable[..., Any]) -> None:
    f = with_defaults(script)
    steps_of(f, "a-0", 100)
    assert steps_of(f, "a-1", 1) == [0.5]


@pytest.mark.parametrize("absence", ["lost", "fails"])
def test_an_absent_learner_does_not_hold_back_the_others(script: Callable[..., Any], absence: str) -> None:
    f = with_defaults(script)
    assert steps_of(f, "a-0", 20)[-1] < 0.01
    getattr(f, absence)("a-1")
    assert steps_of(f, "a-0", 1) == [pytest.approx(1)]


def test_a_learner_that_hangs_holds_back_the_others_for_three_deadlines(script: Callable[..., Any]) -> None:
    f = with_defaults(script)
    steps = steps_of(f, "a-0", 5, seconds=90)
    assert steps[3] < 0.5
    assert steps[4] == pytest.approx(1)
    assert f.machine.expects(f.tasks["a-1"])


def test_the_version_of_a_lost_learner_is_kept_for_three_deadlines_and_its_result_for_ever(
    script: Callable[..., Any],
) -> None:
    f = with_defaults(script)
    held = f.tasks["a-1"]
    f.lost("a-1")
    steps_of(f, "a-0", 3, seconds=90)
    assert 0 in f.machine.versions
    steps_of(f, "a-0", 1, seconds=90)
    assert 0 not in f.machine.versions
    assert f.ready("a-1", kept=(str(held),)) == ["a-1 resends 0"]


@pytest.mark.parametrize("later_updates", [1, 100])
def test_without_a_limit_no_update_counts_twice(script: Callable[..., Any], later_updates: int) -> None:
    f = with_defaults(script)
    first = f.tasks["a-0"]
    steps_of(f, "a-0", 1 + later_updates)
    f.ready("a-0", kept=(str(first),))
    assert not f.machine.expects(first)


# ---- a learner that is ahead is held


def with_a_held_learner(script: Callable[..., Any], **settings: Any) -> Any:
    """a-0 has trained until it was told to wait, and a-1 is still at work on its first task."""
    f = with_defaults(script, holds=True, **{"evaluate_every": 1000} | settings)
    for _ in range(5):
        said = f.uploads("a-0")
        if said[-1].startswith("commit"):
            said = f.committed(f.machine.version + 1)
        if "a-0 waits" in said:
            return f
    raise AssertionError("a-0 is not held")


def trains(said: list[str]) -> list[str]:
    return [line.split()[0] for line in said if " trains " in line]


HELD = pytest.mark.parametrize("settings", [{}, {"size": 10}, {"learners_spend_privacy": True}], ids=str)


@HELD
@pytest.mark.parametrize("event", ["uploads", "lost", "fails", "is_rejected"])
def test_a_held_learner_trains_once_the_slow_one_delivers_or_is_out(script, settings, event) -> None:
    f = with_a_held_learner(script, **settings)
    said = getattr(f, event)("a-1")
    if said[-1].startswith("commit"):
        said = f.committed(f.machine.version + 1)
    assert "a-0" in trains(said)


@HELD
def test_a_learner_that_hangs_makes_the_others_wait_for_three_deadlines_and_the_run_goes_on(script, settings) -> None:
    f = with_a_held_learner(script, **settings)
    assert [line for _ in range(3) for line in f.after(100)] == []
    assert trains(f.after(1)) == ["a-0"]
    assert f.after(100) + f.after(100) + f.after(99) == [], "it has three deadlines for its training"
    assert f.uploads("a-0")[0].startswith("fold a-0")
    assert f.machine.expects(f.tasks["a-1"])


def test_a_held_learner_evaluates_without_training(script: Callable[..., Any]) -> None:
    f = with_defaults(script, holds=True, learners_spend_privacy=True)
    f.evaluates(0, a_0=0.5, a_1=0.5)
    f.uploads("a-0")
    assert f.committed(1) == ["begin 2", "a-0 evaluates 1"]
    assert f.evaluates(1, a_0=0.5) == ["a-0 waits"]


def test_a_held_learner_is_asked_for_its_metrics_when_an_evaluation_begins(script: Callable[..., Any]) -> None:
    defaults = Buffering.of(AsynchronousSpec(), balanced=True)
    f = script(learners=3, max_rounds=9, buffering=defaults, learners_spend_privacy=True, evaluate_every=2)
    f.started("a-0", "a-1", "a-2")
    f.evaluates(0, a_0=0.5, a_1=0.5, a_2=0.5)
    f.uploads("a-0")
    assert f.committed(1) == ["begin 2", "a-0 waits"]
    f.uploads("a-1")
    assert f.committed(2) == ["begin 3", "a-0 evaluates 2", "a-1 evaluates 2"]


def test_a_private_learner_gets_no_second_turn_by_reconnecting(script: Callable[..., Any]) -> None:
    f = with_a_held_learner(script, learners_spend_privacy=True)
    f.lost("a-0")
    assert f.ready("a-0") == ["a-0 waits"]


@pytest.mark.parametrize("is_private", [False, True])
def test_a_single_learner_is_never_held(script: Callable[..., Any], is_private: bool) -> None:
    defaults = Buffering.of(AsynchronousSpec(), balanced=True)
    f = script(learners=1, max_rounds=99, buffering=defaults, learners_spend_privacy=is_private)
    f.started("a-0")
    assert steps_of(f, "a-0", 10) == pytest.approx([1] * 10)


@pytest.mark.parametrize("settings", [{}, {"mixing": "1"}], ids=str)
@pytest.mark.parametrize("size", [2, 10])
def test_a_private_version_has_one_update_of_each_learner(script, settings, size) -> None:
    buffering = Buffering.of(AsynchronousSpec(buffer_size=size, **settings), balanced=not settings)
    f = script(learners=2, learners_spend_privacy=True, buffering=buffering, group_sizes={"a": 2})
    remarks = [line for line in f.started("a-0", "a-1") if line.startswith("remark")]
    assert ["bufferSize is 10" in line for line in remarks] == [True] * (size == 10)

    assert trains(f.uploads("a-0")) == []
    assert f.uploads("a-1")[-1].startswith("commit")
    assert [fold.scale for fold in f.folds] == pytest.approx([1, 1])


# ---- evaluation: one version at a time


SURVEYS = """
at first                  | begin 1, a-0 trains and evaluates 0, a-1 trains and evaluates 0, b-0 trains and evaluates 0
a-0 finds 0 is 0.25       |
a-1 finds 0 is 0.5        |
a-0 delivers              | fold a-0 x10 · 0.6, commit 1 of a-0
1 is committed            | begin 2, a-0 trains 1
b-0 finds 0 is 0.75       | metrics 0 accuracy=0.5/30
a-0 delivers              | fold a-0 x10 · 0.6, commit 2 of a-0
2 is committed            | begin 3, a-0 trains and evaluates 2
a-0 finds 2 is 0.6        |
a-1 delivers              | fold a-1 x10 · 0.2, commit 3 of a-1
3 is committed            | begin 4, a-1 evaluates 2
a-1 finds 2 is 0.7        | a-1 trains 3
b-0 is lost               | metrics 2 accuracy=0.65/20
"""


def test_one_version_at_a_time_is_evaluated_by_everybody(script: Callable[..., Any]) -> None:
    Play(script, **buffering() | {"evaluate_every": 1}).act(SURVEYS)


def test_a_version_that_reaches_the_target_is_published_though_there_are_newer_ones(script: Callable[..., Any]) -> None:
    target = Target("accuracy", at_least=0.6)
    play = Play(script, **buffering() | {"evaluate_every": 1, "target": target})
    play.act(SURVEYS.partition("b-0 is lost")[0])
    said = play.f.evaluates(2, b_0=0.65)
    assert {"a-0 discards 2", "a-1 discards 3", "Complete: TargetMetricReached at 2"} <= set(said)
    assert play.f.end.published == 2


def test_a_version_that_a_lost_learner_has_not_evaluated_does_not_reach_the_target(script: Callable[..., Any]) -> None:
    play = Play(script, **buffering() | {"evaluate_every": 1, "target": Target("accuracy", at_least=0.6)})
    play.act(SURVEYS)
    assert play.f.end is None


def test_an_evaluation_ends_at_its_deadline(script: Callable[..., Any]) -> None:
    play = Play(script, **buffering() | {"evaluate_every": 1})
    play.act("""
        a-0 finds 0 is 0.25       |
        a-0 delivers              | fold a-0 x10 · 0.6, commit 1 of a-0
        1 is committed            | begin 2, a-0 trains 1
        99 seconds pass           |
        1 seconds pass            | metrics 0 accuracy=0.25/10
    """)


# ---- the end


def test_all_versions_are_made_and_the_last_is_evaluated(script: Callable[..., Any]) -> None:
    play = Play(script, **buffering() | {"max_rounds": 2})
    play.act("""
        a-0 delivers              | fold a-0 x10 · 0.6, commit 1 of a-0
        1 is committed            | begin 2, a-0 trains 1
        a-1 delivers              | fold a-1 x10 · 0.3, commit 2 of a-1
        2 is committed            | a-0 discards 1, b-0 discards 0, a-0 evaluates 2, a-1 evaluates 2, b-0 evaluates 2
        a-0 finds 2 is 0.5        |
        a-1 finds 2 is 0.5        |
        b-0 finds 2 is 0.5        | metrics 2 accuracy=0.5/30, Complete: MaxRoundsReached at 2
    """)


def test_tasks_from_one_version_are_told_apart_and_shuffle_differently(script: Callable[..., Any]) -> None:
    f = script(learners=1, max_rounds=10, **buffering(size=3))
    f.started("a-0")
    f.uploads("a-0")
    f.uploads("a-0")
    orders = f.dispatched[-3:]
    assert len({order.task for order in orders}) == len({order.seed for order in orders}) == 3
    assert {order.task.base_version for order in orders} == {0}


# ---- nothing counts twice


def seeds(f: Any, since: int = 0) -> list[int | None]:
    """Of the tasks that were given out, in their order."""
    return [dispatch.seed for dispatch in f.dispatched[since:]]


def restarted(script: Callable[..., Any], incarnation: int, **resumed: Any) -> Any:
    """A controller that finds version 0, or what `resumed` says, with one learner and buffers of four."""
    found = Resumed(**{"version": 0, "started_at": 1000.0} | resumed)
    return script(learners=1, max_rounds=10, resumed=found, incarnation=incarnation, **buffering(size=4))


def test_a_restarted_controller_gives_other_seeds_than_those_of_the_results_that_a_learner_holds(
    script: Callable[..., Any],
) -> None:
    """Two restarts while one buffer fills: what was accepted is handed in again, and new work goes on from there."""
    f = script(learners=1, max_rounds=10, **buffering(size=4))
    f.started("a-0")
    held, given = [], seeds(f, since=1)
    for incarnation in (2, 3):
        held.append(str(f.tasks["a-0"]))
        f.uploads("a-0")
        running = f.tasks["a-0"]
        f = restarted(script, incarnation)
        assert f.ready("a-0", kept=tuple(held), running=str(running)) == ["a-0 resends 0"] * len(held) + ["begin 1"]
        for order in f.dispatched.copy():
            f.do(m.UpdateVerified(order.task, m.TrainingReport(10)))
        f.tasks["a-0"] = running
    f.uploads("a-0")
    given = [TaskId.parse(text).attempt for text in held] + [running.attempt, f.tasks["a-0"].attempt]
    assert given == [1, 2, 3, 4]
    assert f.uploads("a-0")[-1] == "commit 1 of a-0"


def test_of_two_processes_of_one_learner_the_same_work_counts_once(script: Callable[..., Any]) -> None:
    """One is cut off with its result while another replaces it; the controller that knew of the first is gone."""
    f = script(learners=1, max_rounds=10, **buffering(size=4))
    f.started("a-0")
    first = f.tasks["a-0"]
    f = restarted(script, incarnation=2)
    f.ready("a-0")
    second = f.tasks["a-0"]
    assert (second.attempt, second != first) == (first.attempt, True)
    f.uploads("a-0")
    f.ready("a-0", kept=(str(first),))
    assert not f.machine.expects(first)
    assert f.machine.why_late(first) == "this update was already accepted"


def test_what_learners_of_earlier_releases_hold_twice_counts_once(script: Callable[..., Any]) -> None:
    """Controllers of those gave the same work out again after a restart."""
    f = restarted(script, incarnation=3)
    twice = [TaskId("uid", incarnation, Kind.TRAIN, 0, "a-0", 1) for incarnation in (1, 2)]
    said = f.ready("a-0", kept=tuple(map(str, twice)))
    assert said == ["a-0 resends 0", "a-0 discards 0", "begin 1"]
    assert [f.machine.expects(task) for task in twice] == [True, False]


def test_a_too_stale_update_stays_so_when_max_staleness_is_raised(script: Callable[..., Any]) -> None:
    """What is in versions is remembered no longer than it could count."""
    f = script(learners=2, min_learners=1, max_rounds=10, **buffering(max_staleness=1))
    f.started("a-0", "a-1")
    first = f.tasks["a-0"]
    for version in (1, 2, 3):
        f.uploads("a-0")
        f.committed(version)
    f.changes(**buffering(max_staleness=5))
    f.uploads("a-0")
    f.committed(4)
    f.ready("a-0", kept=(str(first),))
    assert not f.machine.expects(first)


def test_a_restarted_controller_refuses_updates_older_than_its_record(script: Callable[..., Any]) -> None:
    """It is told what is in versions only as far back as that could count when it started."""
    resumed = Resumed(10, started_at=1000.0)
    f = script(learners=2, min_learners=2, max_rounds=20, resumed=resumed, incarnation=2, **buffering(max_staleness=1))
    f.changes(**buffering(max_staleness=20))
    old = TaskId("uid", 1, Kind.TRAIN, 3, "a-0", 1)
    assert f.ready("a-0", kept=(str(old),))[0] == "a-0 discards 3"
    f.ready("a-1")
    assert not f.machine.expects(old)


def test_seeds_fit_into_32_bits_however_many_versions_there_are(script: Callable[..., Any]) -> None:
    """NumPy's RandomState and scikit-learn take no larger ones."""
    f = script(learners=1, max_rounds=10**6, resumed=Resumed(5000, started_at=1000.0), **buffering(size=3))
    f.ready("a-0")
    f.uploads("a-0")
    assert all(0 <= seed < 2**32 for seed in seeds(f))
    assert len(set(seeds(f))) == 2


def test_if_all_learners_fail_they_are_asked_again_until_the_last_attempt(script: Callable[..., Any]) -> None:
    f = script(learners=2, max_rounds=10, **buffering())
    f.started("a-0", "a-1")
    f.uploads("a-0")
    f.committed(1)
    for _ in range(2):
        f.fails("a-0")
        assert f.fails("a-1") == ["a-0 trains 1", "a-1 trains 1"]
    f.fails("a-0")
    assert f.fails("a-1") == ["Failed: NoUpdates at 1"]


def test_the_run_fails_at_once_if_all_learners_fail_before_any_update(script: Callable[..., Any]) -> None:
    f = script(learners=2, max_rounds=10, **buffering())
    f.started("a-0", "a-1")
    assert f.fails("a-0", "train() raised KeyError: 'ward'") == []
    assert f.fails("a-1", "likewise") == ["Failed: LearnersFailed at 0"]
    assert f.end.message.endswith("arrived: a-0: train() raised KeyError: 'ward'; a-1: likewise")
