"""What a learner decides on each task, without a connection."""

from typing import Any

import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Layout
from metisfl.wire.limits import MAX_KEPT_RESULTS
from metisfl.wire.sections import Sections
from metisfl_learner.session.task_tracker import Accepted, Answer, Cancel, Forget, Log, Send, Start, Stop, TaskTracker
from metisfl_learner.updates.encoder import Content
from metisfl_learner.updates.results import Result

LAYOUT = Layout.of({"w": np.zeros(2, np.float32)})


def task(kind: str, task_id: str = "t", version: int = 0, reason: str = "") -> pb.Task:
    return pb.Task(task_id=task_id, kind=pb.TaskKind.Value(f"TASK_KIND_{kind}"), model_version=version, reason=reason)


def result(task_id: str = "t", base: int = 0, produces: int | None = None) -> Result:
    return Result(
        task_id=task_id,
        base_version=base,
        produces=base + 1 if produces is None else produces,
        content=Content.of(pb.UPLOAD_KIND_MODEL, Sections.of(Encoding(LAYOUT, Codec.FLOAT32)), LAYOUT.allocate()),
        report=pb.TrainingReport(),
    )


def holding(*results: Result) -> TaskTracker:
    return TaskTracker(kept={r.task_id: r for r in results})


@pytest.mark.parametrize("kind", ["INITIALISE", "TRAIN", "EVALUATE"])
def test_an_idle_learner_starts_a_task(kind: str) -> None:
    tracker, order = TaskTracker(), task(kind)
    assert tracker.receive(order) == [Start(order)]
    assert tracker.ready() == ([], "t")


def test_running_task_is_not_started_twice() -> None:
    tracker = TaskTracker()
    tracker.receive(task("TRAIN"))
    assert tracker.receive(task("TRAIN")) == []


def test_newer_task_replaces_the_running_one() -> None:
    tracker, newer = TaskTracker(), task("TRAIN", "new", 1)
    tracker.receive(task("TRAIN", "old"))
    first, second = tracker.receive(newer)
    assert isinstance(first, Cancel)
    assert first.task_id == "old"
    assert second == Start(newer)


def test_result_is_held_and_sent() -> None:
    tracker, update = TaskTracker(), result()
    tracker.receive(task("TRAIN"))
    assert tracker.trained(update) == [Send(update)]
    assert tracker.ready() == (["t"], "")


def test_held_result_is_sent_instead_of_training_again() -> None:
    update = result()
    assert holding(update).receive(task("TRAIN")) == [Send(update)]


@pytest.mark.parametrize("kind", ["TRAIN", "EVALUATE"])
def test_committed_result_is_forgotten(kind: str) -> None:
    tracker = holding(result("a", base=1), result("b", base=2))
    forgotten, _ = tracker.receive(task(kind, "next", version=2))
    assert isinstance(forgotten, Forget)
    assert forgotten.task_id == "a"
    assert list(tracker.kept) == ["b"]


def test_initial_model_is_forgotten_once_version_0_exists() -> None:
    tracker = holding(result("init", base=0, produces=0))
    tracker.receive(task("TRAIN", "first", version=0))
    assert tracker.kept == {}


def test_resend_uploads_the_held_result() -> None:
    update = result()
    assert holding(update).receive(task("RESEND")) == [Send(update)]


def test_resend_of_the_running_task_changes_nothing() -> None:
    tracker = TaskTracker()
    tracker.receive(task("TRAIN"))
    assert tracker.receive(task("RESEND")) == []


def test_resend_of_a_lost_result_is_answered_with_a_failure() -> None:
    (answer,) = TaskTracker().receive(task("RESEND"))
    assert isinstance(answer, Answer)
    assert answer.message.failure.task_id == "t"


def test_discard_of_the_running_task_cancels_it() -> None:
    tracker = TaskTracker()
    tracker.receive(task("TRAIN"))
    assert tracker.receive(task("DISCARD", reason="the round has closed")) == [Cancel("t", "the round has closed")]
    assert tracker.running is None


def test_discard_of_a_held_result_forgets_it() -> None:
    tracker = holding(result())
    assert tracker.receive(task("DISCARD", reason="committed")) == [Forget("t", "committed")]
    assert tracker.kept == {}


def test_discard_of_something_unknown_changes_nothing() -> None:
    tracker = holding(result())
    assert tracker.receive(task("DISCARD", "other")) == []
    assert list(tracker.kept) == ["t"]


@pytest.mark.parametrize("outcome", [pb.OUTCOME_ACCEPTED, pb.OUTCOME_DUPLICATE])
def test_accepted_result_stays_held(outcome: Any) -> None:
    tracker = holding(result())
    assert tracker.received("t", pb.Receipt(outcome=outcome)) == []
    assert list(tracker.kept) == ["t"]


def test_late_result_is_forgotten() -> None:
    tracker = holding(result())
    assert tracker.received("t", pb.Receipt(outcome=pb.OUTCOME_LATE)) == [Forget("t", "the round had closed")]
    assert tracker.kept == {}


def test_rejection_is_logged_with_the_controllers_reason() -> None:
    tracker = holding(result())
    _, note = tracker.received("t", pb.Receipt(outcome=pb.OUTCOME_REJECTED, message="not finite"))
    assert note == Log("the update was rejected: not finite", warning=True)
    assert tracker.kept == {}


def test_receipt_for_something_forgotten_changes_nothing() -> None:
    assert TaskTracker().received("t", pb.Receipt(outcome=pb.OUTCOME_REJECTED)) == []


def test_the_oldest_result_is_forgotten_when_too_many_are_held() -> None:
    tracker = TaskTracker()
    for number in range(MAX_KEPT_RESULTS):
        tracker.trained(result(str(number)))
    forgotten, sent = tracker.trained(result("last"))
    assert isinstance(forgotten, Forget)
    assert forgotten.task_id == "0"
    assert isinstance(sent, Send)
    assert len(tracker.kept) == MAX_KEPT_RESULTS


def test_evaluation_asked_for_again_is_answered_from_memory() -> None:
    tracker = TaskTracker()
    tracker.receive(task("EVALUATE"))
    evaluation = pb.Evaluation(task_id="t", examples=5)
    tracker.evaluated(evaluation)
    tracker.ended("t")
    assert tracker.receive(task("EVALUATE")) == [Answer(pb.LearnerMessage(evaluation=evaluation))]


def test_end_of_a_replaced_task_leaves_the_new_one_running() -> None:
    tracker = TaskTracker()
    tracker.receive(task("TRAIN", "old"))
    tracker.receive(task("TRAIN", "new", 1))
    tracker.ended("old")
    assert tracker.ready() == ([], "new")


def test_wait_and_stop_pass_on_the_reason() -> None:
    tracker = TaskTracker()
    assert tracker.receive(task("WAIT", reason="two learners are missing")) == [Log("two learners are missing")]
    assert tracker.receive(task("STOP", reason="done")) == [Stop("done")]


def test_a_task_of_unknown_kind_is_ignored_with_a_warning() -> None:
    tracker = TaskTracker()
    (note,) = tracker.receive(pb.Task(task_id="t", kind=99))  # type: ignore[arg-type]
    assert isinstance(note, Log)
    assert note.warning
    assert tracker.running is None


def test_results_are_held_while_the_controller_says_that_they_are_in_no_version() -> None:
    """Without rounds, the version that a result goes into may be later than the one after its base."""
    tracker = holding(result("one"), result("two", base=3))
    order = task("TRAIN", "next", version=4)
    order.uncommitted.append("two")
    accepted, forgotten, _ = tracker.receive(order)
    assert (accepted, forgotten) == (Accepted("two"), Forget("one", "version 4 is committed"))
    assert list(tracker.kept) == ["two"]
    assert tracker.receive(task("TRAIN", "later", version=5))[0] == Forget("two", "version 5 is committed")


@pytest.mark.parametrize("kind", ["TRAIN", "EVALUATE", "DISCARD"])
def test_a_counted_result_is_known_as_accepted_before_it_is_forgotten_and_the_next_task_begins(kind: str) -> None:
    tracker = holding(result("t"), result("lost"))
    order = task(kind, "t" if kind == "DISCARD" else "next", version=1)
    order.counted = "t"
    accepted, forgotten, *_ = tracker.receive(order)
    assert accepted == Accepted("t")
    assert isinstance(forgotten, Forget)
    assert forgotten.task_id == "t"
