"""What is shown while a run goes on."""

import io
import math
from dataclasses import replace
from datetime import timedelta

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st
from rich.console import Console

from metisfl.api import FederationDocument, FederationState, LearnerDocument
from metisfl.api.documents import WorkDocument
from metisfl.display.estimate import time_left
from metisfl.display.formatting import duration, goal, shape, size
from metisfl.spec import Federation, parse_federation
from metisfl.text import number
from metisfl_driver.display.interface import Snapshot
from metisfl_driver.display.live import LiveDisplay, frame
from metisfl_driver.display.plain import PlainDisplay, QuietDisplay
from metisfl_driver.display.trends import Trend, sparkline, trends
from tests.support.local_samples import START, YAML, federation_document, learner, round_document, rounds


def federation() -> Federation:
    return parse_federation(yaml.safe_load(YAML))


def snapshot(count: int, state: FederationState = FederationState.TRAINING, **changes: object) -> Snapshot:
    done = rounds(count)
    document = federation_document(done, state).model_copy(update=changes)
    return Snapshot(document, done, {"silo-a-0": 2}, START + timedelta(seconds=2 * count))


def text_of(shown: Snapshot, width: int = 100, height: int = 40) -> str:
    console = Console(file=io.StringIO(), width=width, height=height, force_terminal=False)
    console.print(frame(federation(), shown, width, height))
    file = console.file
    assert isinstance(file, io.StringIO)
    return file.getvalue()


@pytest.mark.parametrize(
    ("seconds", "expected"),
    [
        (0, "0 s"),
        (0.04, "0 s"),
        (0.42, "0.4 s"),
        (28.4, "28 s"),
        (60, "1 min"),
        (200, "3 min 20 s"),
        (7500, "2 h 5 min"),
        (-3, "0 s"),
    ],
)
def test_durations_as_people_say_them(seconds: float, expected: str) -> None:
    assert duration(timedelta(seconds=seconds)) == expected


@pytest.mark.parametrize(
    ("count", "expected"), [(0, "0 B"), (1023, "1023 B"), (1536, "1.5 KiB"), (3 << 30, "3.0 GiB"), (5 << 40, "5.0 TiB")]
)
def test_sizes_as_people_say_them(count: int, expected: str) -> None:
    assert size(count) == expected


@pytest.mark.parametrize(
    ("transport", "said"),
    [
        ({}, ""),
        ({"codec": "Int8", "compression": {"type": "Zstd"}}, ", Int8 with Zstd"),
        ({"codec": "TopK", "topK": {"fraction": "0.05"}}, ", TopK of 0.05"),
        ({"compression": {"type": "Zstd"}}, ", Float32 with Zstd"),
    ],
)
def test_the_shape_names_how_models_travel(transport: dict[str, object], said: str) -> None:
    document = yaml.safe_load(YAML)
    document["spec"]["transport"] = transport
    expected = f"4 learners in 2 groups, Synchronous, FedAvg{said}"
    assert shape(parse_federation(document)) == expected


def test_the_goal_names_every_limit() -> None:
    assert goal(federation()) == "at most 20 rounds, until accuracy ≥ 0.97"


def test_time_left_is_the_pace_of_recent_rounds_times_those_still_allowed() -> None:
    shown = snapshot(5)
    assert time_left(shown.document, shown.rounds, None, shown.now) == timedelta(seconds=30)


def test_a_round_that_has_waited_for_a_paused_site_does_not_count_for_the_pace() -> None:
    shown, pause = snapshot(5), timedelta(hours=1)
    delayed = [each.model_copy(update={"ended_at": each.ended_at + pause}) for each in shown.rounds[3:]]
    assert time_left(shown.document, [*shown.rounds[:3], *delayed], None, shown.now + pause) == timedelta(seconds=30)


def test_the_time_before_a_resume_does_not_count_after_only_two_rounds() -> None:
    shown, pause = snapshot(2), timedelta(hours=1)
    rounds = [shown.rounds[0], shown.rounds[1].model_copy(update={"ended_at": shown.rounds[1].ended_at + pause})]
    assert time_left(shown.document, rounds, None, shown.now + pause) == timedelta(seconds=36)


def test_time_left_never_exceeds_the_time_allowed() -> None:
    shown = snapshot(5)
    assert time_left(shown.document, shown.rounds, 12, shown.now) == timedelta(seconds=2)
    assert time_left(shown.document, shown.rounds, 5, shown.now) == timedelta()


def test_time_left_is_unknown_while_the_run_is_stalled() -> None:
    shown = snapshot(5)
    assert time_left(shown.document, shown.rounds, None, shown.now + timedelta(minutes=1)) is None
    waiting = shown.document.model_copy(update={"state": FederationState.WAITING_FOR_LEARNERS, "round": None})
    assert time_left(waiting, shown.rounds, None, shown.now) is None


def test_time_left_is_unknown_before_the_first_round() -> None:
    shown = snapshot(0)
    assert time_left(shown.document, [], None, shown.now) is None


def test_trends_hold_every_metric_oldest_first() -> None:
    done = [
        round_document(1, {"accuracy": 0.5}, {"train_loss": 2.0}),
        round_document(2, {"accuracy": 0.75}, {"train_loss": 1.0}),
        round_document(3, {}, {"train_loss": 0.5}),
    ]
    assert trends(federation_document(done), done) == {
        "training loss": Trend(3, [2.0, 1.0, 0.5]),
        "accuracy": Trend(2, [0.5, 0.75]),
    }


def test_a_sparkline_rises_with_its_values() -> None:
    assert sparkline([0, 1, 2, 3, 4, 5, 6, 7], 8) == "▁▂▃▄▅▆▇█"
    assert sparkline([3, 3], 8) == "▅▅"
    assert sparkline([0, math.nan, 1], 8) == "▁ █"
    assert sparkline([1.7e308, -1.7e308], 8) == "█▁"


@given(st.lists(st.floats(), max_size=40), st.integers(min_value=1, max_value=30))
def test_a_sparkline_fits_and_orders_like_its_values(values: list[float], width: int) -> None:
    bars = sparkline(values, width)
    shown = values[-width:]
    assert len(bars) == len(shown)
    ordered = [bar for _, bar in sorted((v, b) for v, b in zip(shown, bars, strict=True) if math.isfinite(v))]
    assert ordered == sorted(ordered)


def test_the_frame_shows_rounds_learners_metrics_and_bytes() -> None:
    text = text_of(snapshot(5))
    for part in (
        "digits",
        "until accuracy ≥ 0.97",
        "5/20 rounds",
        "about 30 s left",
        "silo-b-1",
        "359 + 90 held out",
    ):
        assert part in text
    assert f"accuracy  {' ' * 5}{number(1 - 0.6 / 5.5)}  version 5  " in text
    assert "sent 708.0 KiB, received 703.1 KiB" in text


def test_the_frame_fits_the_terminal_and_shows_who_is_in_trouble() -> None:
    many = [learner(f"silo-a-{n}", "Training", progress=0.5) for n in range(200)]
    many[150] = learner("silo-a-150", "Lost", "its lease ended")
    text = text_of(snapshot(5, learners=many), height=24)
    assert len(text.splitlines()) <= 24
    assert "its lease ended" in text
    assert "more: " in text
    assert "training" in text


def test_learners_that_left_a_complete_federation_are_not_shown_as_lost() -> None:
    left = [learner("silo-a-0", "Left")]
    text = text_of(snapshot(5, FederationState.COMPLETE, learners=left))
    assert "lost" not in text
    assert "left" in text


@pytest.mark.parametrize("width", [36, 49, 50, 69, 70, 89, 90, 200])
def test_each_learner_has_one_line_on_any_terminal(width: int) -> None:
    members = [
        learner("site-0", "Training", progress=0.4),
        learner(
            "site-1", "Idle", "RuntimeError: CUDA out of memory.\nTried to allocate 2.00 GiB on a GPU that has less"
        ),
        learner("site-2", "Lost", "no heartbeat for 20 s"),
    ]
    lines = text_of(snapshot(9, learners=members), width).splitlines()
    assert max(map(len, lines)) <= width
    assert [line.split()[:2] for line in lines if line.startswith("site-") and ":" not in line] == [
        ["site-0", "training"],
        ["site-1", "waiting"],
        ["site-2", "lost"],
    ]
    assert any(line.startswith("site-1: RuntimeError: CUDA") for line in lines)
    assert any(line.startswith("accuracy") and "version 9" in line for line in lines)


def lines_of(display: PlainDisplay | QuietDisplay | LiveDisplay, console: Console, shown: list[Snapshot]) -> list[str]:
    display.open(federation(), "out")
    for entry in shown:
        display.update(entry)
    display.note("silo-a-0 restarted as process 7")
    display.close()
    file = console.file
    assert isinstance(file, io.StringIO)
    return file.getvalue().splitlines()


def test_plain_progress_has_one_line_for_each_round() -> None:
    console = Console(file=io.StringIO(), width=40)
    waiting = snapshot(0, FederationState.WAITING_FOR_LEARNERS)
    lines = lines_of(PlainDisplay(console), console, [waiting, waiting, snapshot(1), snapshot(3), snapshot(3)])
    assert lines[2].startswith("training: ")
    assert lines[3:6] == [
        "waiting for 4 learners",
        "training",
        "round 1/20: 4 of 4 learners in 2.0 s, training loss 1.75, accuracy 0.6, loss 1.98, about 38 s left",
    ]
    assert [line.partition(":")[0] for line in lines if line.startswith("round")] == [
        "round 1/20",
        "round 2/20",
        "round 3/20",
    ]
    assert lines[-1] == "silo-a-0 restarted as process 7"


@pytest.mark.parametrize(("examples", "is_incomplete"), [(360, False), (270, True)])
def test_progress_says_if_a_site_has_not_evaluated_a_version(examples, is_incomplete):
    metrics = [metric.model_copy(update={"examples": examples}) for metric in rounds(1)[0].metrics]
    shown = replace(snapshot(1, metrics=metrics), rounds=[rounds(1)[0].model_copy(update={"metrics": metrics})])
    console = Console(file=io.StringIO(), width=40)
    (line,) = [line for line in lines_of(PlainDisplay(console), console, [shown]) if line.startswith("round")]
    assert line.count("held-out") == line.count("loss 1.98, on 270 of 360 held-out examples") == is_incomplete
    assert text_of(shown).count("version 1, incomplete") == 2 * is_incomplete


def test_progress_names_the_metric_that_is_undefined_at_a_site():
    accuracy, loss = rounds(1)[0].metrics
    metrics = [accuracy.model_copy(update={"examples": 270}), loss.model_copy(update={"examples": 360})]
    shown = replace(snapshot(1, metrics=metrics), rounds=[rounds(1)[0].model_copy(update={"metrics": metrics})])
    console = Console(file=io.StringIO(), width=40)
    (line,) = [line for line in lines_of(PlainDisplay(console), console, [shown]) if line.startswith("round")]
    assert "accuracy 0.6 (on 270 of 360 held-out examples), loss 1.98" in line
    assert line.count("held-out") == 1


def test_a_group_behind_an_aggregator_has_no_number_of_rounds_of_its_own() -> None:
    """Its first version of each pair is the model from its parent."""
    shown = snapshot(2)
    received = shown.rounds[0].model_copy(update={"participants": [], "contributors": []})
    shown = replace(
        shown,
        document=shown.document.model_copy(update={"max_rounds": 0}),
        rounds=[received, shown.rounds[1]],
    )
    console = Console(file=io.StringIO(), width=40)
    lines = [line for line in lines_of(PlainDisplay(console), console, [shown]) if line.startswith("round")]
    assert [line.partition(" in ")[0] for line in lines] == ["round 2: 4 of 4 learners"]
    assert "left" not in lines[0]
    document = yaml.safe_load(YAML)
    document["spec"]["parent"] = {"federation": "whole", "group": "north"}
    assert goal(parse_federation(document)) == "until federation whole ends"


def test_plain_progress_tells_what_happened_in_its_order_however_quick_the_rounds_were() -> None:
    console = Console(file=io.StringIO(), width=40)
    shown = [snapshot(0, FederationState.INITIALISING), snapshot(2, FederationState.COMPLETE)]
    words = [line.split(" ")[0] for line in lines_of(PlainDisplay(console), console, shown)[3:-1]]
    assert words == ["fetching", "training", "round", "round"]


def test_plain_progress_tells_once_what_is_odd_while_rounds_go_on() -> None:
    console = Console(file=io.StringIO(), width=40)
    shown = [snapshot(1), snapshot(2, message="nobody reports f1"), snapshot(3, message="nobody reports f1")]
    lines = lines_of(PlainDisplay(console), console, shown)
    assert [line for line in lines if "f1" in line] == ["training (nobody reports f1)"]


@pytest.mark.parametrize("kind", [PlainDisplay, QuietDisplay])
def test_plain_and_quiet_progress_show_each_problem_of_an_external_learner_once(kind) -> None:
    source = yaml.safe_load(YAML)
    source["spec"]["learnerGroups"].append({"name": "clinic", "external": True, "maxLearners": 1})
    learners = [
        LearnerDocument(id=f"{group}-0", group=group, connected=False, activity="Lost", message="refused by policy")
        for group in ("silo-a", "clinic")
    ]
    output = io.StringIO()
    display = kind(Console(file=output))
    display.open(parse_federation(source), "")
    for _ in range(2):
        display.update(snapshot(0, FederationState.WAITING_FOR_LEARNERS, learners=learners))
    assert [line for line in output.getvalue().splitlines() if "refused" in line] == ["clinic-0: refused by policy"]


def test_a_round_whose_version_is_not_evaluated_yet_shows_the_newest_values_with_their_version() -> None:
    console = Console(file=io.StringIO(), width=40)
    first = snapshot(1)
    fresh = round_document(2, {}, {})
    document: FederationDocument = first.document.model_copy(update={"committed_rounds": 2})
    lines = lines_of(
        PlainDisplay(console), console, [first, replace(first, document=document, rounds=[*first.rounds, fresh])]
    )
    (line,) = (line for line in lines if "round 2/20" in line)
    assert "version 1: accuracy 0.6, loss 1.98" in line
    assert line.count("version") == 1


def test_quiet_progress_still_tells_of_restarts() -> None:
    console = Console(file=io.StringIO(), width=40)
    assert lines_of(QuietDisplay(console), console, [snapshot(3)]) == ["silo-a-0 restarted as process 7"]


def test_the_live_display_can_be_closed_twice_and_before_it_was_opened() -> None:
    console = Console(file=io.StringIO(), force_terminal=True, width=100, height=30)
    display = LiveDisplay(console)
    display.close()
    lines = lines_of(display, console, [snapshot(3)])
    display.close()
    assert any("restarted as process" in line for line in lines)


def test_long_work_is_shown_every_two_minutes_in_a_file_and_advice_once():
    works = {
        "north": WorkDocument(activity="Training", fraction=0.415, seconds=4600, silent_seconds=2, seconds_left=6610),
        "south": WorkDocument(activity="Training", seconds=720, silent_seconds=720),
    }
    learners = [
        LearnerDocument(
            id=f"{name}-0", group=name, connected=True, activity="Training", progress=work.fraction, work=work
        )
        for name, work in works.items()
    ]
    shown = snapshot(0, learners=learners)
    file = io.StringIO()
    display = PlainDisplay(Console(file=file))
    for minutes in range(4):
        display.update(replace(shown, now=START + timedelta(minutes=minutes)))

    line = "north-0 is training: 41 %, about 1 h 50 min left; south-0 is training: 12 min so far"
    assert file.getvalue().splitlines().count(line) == 2
    assert file.getvalue().count("task.report(fraction)") == 1
    assert "training 41 %, about 1 h 50 min left" in text_of(shown, width=80)


def test_quick_versions_give_no_estimate_while_a_learner_needs_much_longer():
    shown = snapshot(2)
    assert time_left(shown.document, shown.rounds, None, shown.now) is not None
    work = WorkDocument(activity="Training", fraction=0.2, seconds=120, silent_seconds=0, seconds_left=480)
    slow = shown.document.learners[0].model_copy(update={"work": work})
    assert time_left(snapshot(2, learners=[slow]).document, shown.rounds, None, shown.now) is None


def test_a_round_with_secret_participants_gets_its_line():
    document = yaml.safe_load(YAML)
    document["spec"] |= {
        "privacy": {"differentialPrivacy": {"unit": "Learner", "epsilon": "3", "clipNorm": "0.5"}},
        "selection": {"type": "Poisson", "poisson": {"probability": "0.5"}},
        "aggregation": {"weighting": "Participants"},
        "termination": {"maxRounds": 5},
    }
    secret = rounds(1)[0].model_copy(update={"participants": [], "started_at": START, "ended_at": START})
    file = io.StringIO()
    display = PlainDisplay(Console(file=file))
    display.open(parse_federation(document), "")
    display.update(replace(snapshot(1), rounds=[secret]))
    assert "participants are secret" in file.getvalue()
