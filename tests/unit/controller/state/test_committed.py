"""What a restarted controller knows of the rounds before it: for selection, and for the end."""

import errno
from contextlib import closing
from pathlib import Path

import pytest

from metisfl.spec.termination import MetricSource
from metisfl.wire.transport import Transport
from metisfl_controller.aggregation.memory import ModelMemory
from metisfl_controller.rounds.bookkeeping.selector import History
from metisfl_controller.rounds.bookkeeping.termination import Observed
from metisfl_controller.rounds.values.evaluation import Mean
from metisfl_controller.rounds.values.training_report import TrainingReport
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.records import DiskFailedError
from metisfl_controller.state.store import Store
from tests.support.committed_versions import LAYOUT, commit, model, record


async def test_parts_in_rounds_and_metrics_come_back(tmp_path: Path) -> None:
    with closing(Store(tmp_path, "uid-1", "digits")) as store:
        store.commit_initial(LAYOUT, model())
        commit(store, 1)
        later = record(2, contributed={"a-0": TrainingReport(10, 2, 1.5, {"accuracy": 0.5})}, lost=("a-1",))
        store.commit_round(store.write_model(2, LAYOUT, model(2)), later)
        store.record_metrics(1, {"accuracy": Mean(0.5, 10)})
        store.record_metrics(1, {"accuracy": Mean(0.75, 10)}, MetricSource.EVALUATORS)
        store.record_metrics(2, {"accuracy": Mean(0.9, 10)})
    committed = CommittedState(
        Store(tmp_path, "uid-1", "digits"), ModelMemory(1 << 20, tmp_path / "staging"), Transport()
    )
    try:
        await committed.load()
        assert committed.membership.histories == {
            # Of the metrics it reported, the last value of each.
            "a-0": History(2, 2, {"loss": 0.25, "accuracy": 0.5}, seconds=1.5),
            "a-1": History(2, 2, {}, seconds=0.0),
            "b-0": History(1, 1, {}),
        }
        # Version 2 is evaluated again.
        assert committed.evaluations.observed == [
            Observed(MetricSource.EVALUATORS, 1, {"accuracy": 0.75}),
            Observed(MetricSource.LEARNERS, 1, {"accuracy": 0.5}),
        ]
        assert committed.evaluations.evaluator_metrics == {1: {"accuracy": Mean(0.75, 10)}}
    finally:
        await committed.close()


async def test_a_version_whose_file_is_gone_is_not_published(tmp_path: Path) -> None:
    store = Store(tmp_path, "uid-1", "digits")
    committed = CommittedState(store, ModelMemory(1 << 20, tmp_path / "staging"), Transport())
    try:
        store.commit_initial(LAYOUT, model())
        for number in range(1, 5):
            commit(store, number)
        kept = [version.version for version in store.history.versions() if version.stored]
        assert kept == [2, 3, 4]
        for wanted in (2, 4):
            assert await committed.results.publishable(wanted, "reached") == (wanted, "reached")
        assert await committed.results.publishable(1, "reached") == (
            4,
            "reached; that version is no longer stored, so version 4 is the final model",
        )
        assert await committed.results.publishable(None, "failed") == (None, "failed")
    finally:
        await committed.close()


async def test_nothing_is_recorded_about_a_version_that_the_background_could_not_store(tmp_path: Path) -> None:
    store = Store(tmp_path, "uid-1", "digits")
    committed = CommittedState(store, ModelMemory(1 << 20, tmp_path / "staging"), Transport())

    def full_disk(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    try:
        store.commit_initial(LAYOUT, model())
        committed.checkpoints.commit_in_background(
            lambda _: (store.write_model(1, LAYOUT, model(1)), None), record(1), set()
        )
        await committed.store_thread.wait_for_background()
        assert committed.checkpoints.latest == store.history.version(1)

        committed.checkpoints.commit_in_background(full_disk, record(2), set())
        with pytest.raises(DiskFailedError):
            await committed.store_thread.run(lambda _: store.record_metrics(2, {"accuracy": Mean(0.9, 10)}))
        assert (store.history.newest_number(), store.history.metrics()) == (1, {})
    finally:
        await committed.close()
