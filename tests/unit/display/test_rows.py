"""The summary of the rows that learners hold and use."""

import pytest

from metisfl.api import FederationDocument, LearnerDocument, TrainedOn
from metisfl.display.rows import rows_facts, rows_status, total_usable_rows
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_controller.state.data_sizes import ReportedSize
from metisfl_driver.cluster.formatting import details
from metisfl_driver.cluster.sites import site_rows


def learners(*counts):
    """Each learner is given as (training examples, held-out examples, usable rows, partitions)."""
    names = ("train_examples", "test_examples", "usable_rows", "partitions")
    return [
        LearnerDocument(id=f"a-{n}", group="a", connected=True, activity="Idle", **dict(zip(names, each, strict=True)))
        for n, each in enumerate(counts)
    ]


def document(*counts):
    return FederationDocument(
        name="f", uid="u", incarnation=1, state="Training", max_rounds=1, learners=learners(*counts)
    )


def lines(*counts):
    return [text for _, text in rows_facts(rows_status(document(*counts)))]


def test_a_site_that_uses_a_part_of_its_file_comes_first():
    assert lines((400, 100, 500, None), (800, 200, 3000, 3), (5, 5, None, None)) == [
        "a-1: 1,000 of 3,000 used (800 training, 200 held out), divided into 3 partitions",
        "a-0: 500 of 500 used (400 training, 100 held out)",
    ]


def test_learners_share_a_line_only_if_they_use_their_source_exactly():
    assert lines(*[(8, 2, 50, 5)] * 5) == [
        "a-0, a-1, a-2 and 2 more: 50 of 50 used (40 training, 10 held out), divided into 5 partitions"
    ]
    assert len(lines(*[(8, 2, 50, 5)] * 4)) == 4


def test_after_the_end_only_the_learners_in_the_result_are_listed():
    running = document((400, 100, 500, None), *[(8, 2, 30, 3)] * 3)
    parts = [{"contributions": 2, "result_rounds": 0}, {"contributions": 1}, {"contributions": 1}, {}]
    changes = {
        "learners": [each.model_copy(update=part) for each, part in zip(running.learners, parts, strict=True)],
        "trained_on": TrainedOn(examples=16, learners=2, members=4),
    }
    running = running.model_copy(update=changes)
    assert len(rows_status(running).sources) == 2
    assert rows_facts(rows_status(running, has_stopped=True)) == [
        ("rows", "a-1, a-2: 20 of 30 used (16 training, 4 held out), divided into 3 partitions")
    ]


def test_without_a_count_only_the_division_is_shown():
    assert lines((8, 2, None, 2), (7, 1, None, 2)) == [
        "a-0, a-1: 15 training and 3 held-out examples, divided into 2 partitions"
    ]


def test_many_sites_take_few_lines_and_a_loss_is_among_them():
    shown = lines(*[(8, 2, 10, None)] * 99, (8, 2, 11, None))
    assert len(shown) == 7
    assert shown[0].startswith("a-99: 10 of 11 used")
    assert shown[-1] == "and 94 more"


def test_nothing_is_shown_if_no_learner_reports_a_size():
    assert lines((8, 2, None, None)) == []
    assert site_rows(document((8, 2, None, None))) == []


def test_the_table_of_sites_has_every_learner():
    assert [line.split() for line in site_rows(document((8, 2, 30, 3), (5, 1, None, None)))[2:]] == [
        ["a-0", "30", "8", "2", "3"],
        ["a-1", "-", "5", "1", "-"],
    ]


def test_the_status_of_a_federation_object_has_the_same_lines():
    rows = rows_status(document((8, 2, 10, None))).model_dump(mode="json", by_alias=True)
    assert rows["sources"] == [{"learners": "a-0", "usableRows": 10, "trainExamples": 8, "testExamples": 2}]
    federation = {"metadata": {"name": "f"}, "spec": {"learnerGroups": []}, "status": {"rows": rows}}
    assert details(federation)[-1].split(maxsplit=1) == ["rows", "a-0: 10 of 10 used (8 training, 2 held out)"]


@pytest.mark.parametrize(
    ("counts", "expected"),
    [
        pytest.param([(8, 2, 10, None), (8, 2, 10, None)], 20, id="own files"),
        pytest.param([(8, 2, 21, 2), (9, 2, 21, 2), (4, 1, 5, None)], 26, id="a shared file and an own one"),
        pytest.param([(8, 2, 20, 2), (12, 3, 30, 2)], 50, id="own files that were divided"),
        pytest.param([(8, 2, 30, 3), (8, 2, 30, 3)], None, id="one file or two"),
        pytest.param([(8, 2, 10, None), (8, 2, None, None)], None, id="a learner without a count"),
    ],
)
def test_an_aggregator_counts_each_source_once(counts, expected):
    assert total_usable_rows(learners(*counts)) == expected


@pytest.mark.parametrize("usable_rows", [0, 9, 2**64 - 1])
def test_the_controller_ignores_a_count_that_cannot_be_true(usable_rows):
    assert ReportedSize.of(pb.Ready(train_examples=8, test_examples=2, usable_rows=usable_rows)).usable_rows is None
    assert ReportedSize.of(pb.Ready(train_examples=2**63, test_examples=2, usable_rows=usable_rows)) is None
