"""A state directory whose run continues after its end, or with other code."""

import json
import math
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from metisfl.wire.layout import Layout
from metisfl_controller.output.lineage import lineage
from metisfl_controller.state.records import Outcome
from metisfl_controller.state.store import Store
from tests.support.committed_versions import ARRAYS, LAYOUT, model, record
from tests.support.operator_situations import federation


def opened(directory: Path, uid: str = "u-1", **options: Any) -> closing[Store]:
    return closing(Store(directory, uid, "demo", **options))


def commit(store: Store, number: int) -> None:
    if number == 1:
        store.commit_initial(LAYOUT, model())
        store.record_start(90.0)
    store.commit_round(store.write_model(number, LAYOUT, model(number)), record(number))


def test_only_an_end_before_the_given_time_is_undone(tmp_path: Path) -> None:
    with opened(tmp_path) as store:
        commit(store, 1)
        store.record_outcome(Outcome("Failed", "QuorumNotReached", "", 500.0, 1))
    for before, ended in ((None, True), (500.0, True), (501.0, False)):
        with opened(tmp_path, continue_before=before) as store:
            snapshot = store.snapshot()
        assert (snapshot.outcome is not None) is ended
        assert (snapshot.latest and snapshot.latest.version, snapshot.started_at) == (1, 90.0)


@pytest.mark.parametrize(("rounds", "before", "newest"), [(0, 501.0, None), (0, None, 0), (1, 501.0, 1)])
def test_only_a_continued_run_without_rounds_takes_a_new_initial_model(tmp_path: Path, rounds, before, newest) -> None:
    training = federation({})
    with opened(tmp_path, federation=training) as store:
        if rounds:
            commit(store, 1)
        else:
            store.commit_initial(LAYOUT, model())
        store.record_outcome(Outcome("Failed", "LearnersFailed", "", 500.0, rounds))
    for _ in range(2):  # The controller may stop again before it has a model.
        with opened(tmp_path, federation=training, continue_before=before) as store:
            snapshot = store.snapshot()
        assert (snapshot.latest and snapshot.latest.version) == newest
        assert snapshot.layout == (None if newest is None else LAYOUT)

    if newest is None:
        other = Layout.of(ARRAYS)
        with opened(tmp_path, federation=training, continue_before=before) as store:
            store.commit_initial(other, other.pack(ARRAYS))
        with opened(tmp_path, federation=training, continue_before=before) as store:
            assert store.snapshot().layout == other


def test_a_run_that_was_stopped_from_outside_takes_a_new_initial_model_once(tmp_path: Path) -> None:
    training = federation({})
    with opened(tmp_path, federation=training) as store:
        first = store.commit_initial(LAYOUT, model())
    before = math.nextafter(first.created_at, math.inf)
    other = Layout.of(ARRAYS)
    with opened(tmp_path, federation=training, continue_before=before) as store:
        assert store.snapshot().latest is None
        store.commit_initial(other, other.pack(ARRAYS))
    with opened(tmp_path, federation=training, continue_before=before) as store:
        assert store.snapshot().layout == other


def test_the_lineage_names_the_code_of_each_round(tmp_path: Path) -> None:
    for sha256, number in (("broken", None), ("a", 1), ("never trained", None), ("a", 2), ("b", 3)):
        with opened(tmp_path, source_sha256=sha256) as store:
            if number:
                commit(store, number)
    with opened(tmp_path, source_sha256="b") as store:
        store.record_outcome(Outcome("Complete", "MaxRoundsReached", "", 500.0, 3))
    with opened(tmp_path, source_sha256="after the end") as store:
        document = json.loads(
            lineage(
                "demo",
                "u-1",
                federation({}).spec,
                [],
                [],
                {},
                None,
                [],
                sources=store.history.sources(),
                named_models=store.named_models.of,
            )
        )
    assert document["sources"] == [{"firstRound": 1, "sha256": "a"}, {"firstRound": 3, "sha256": "b"}]


def test_active_time_is_kept_for_the_same_federation_only(tmp_path: Path) -> None:
    with opened(tmp_path) as store:
        commit(store, 1)
        assert store.history.active_seconds() == 15.0, "without a record, until the end of the last round"
        store.record_active_seconds(7.0)
    with opened(tmp_path) as store:
        assert store.history.active_seconds() == 7.0
    with opened(tmp_path, "u-2", adopt=True) as store:
        assert store.history.active_seconds() == 0.0
