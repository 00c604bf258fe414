"""A large optimiser's state stays in memory. The oracle is a learner that saves and loads it in every round."""

import shutil
import threading
from dataclasses import replace
from types import SimpleNamespace

import pytest
import torch

from metisfl_learner.adapters.torch import TorchLearner, kept_state
from metisfl_learner.context.timeline import Timeline
from metisfl_learner.user_code.loading import EntrypointError
from tests.support.held_states import Site, check_large_state, make_states_large, written_rounds

pytestmark = pytest.mark.extended


class Adam(TorchLearner):
    """Has personal tensors, too."""

    def __init__(self, context):
        torch.manual_seed(0)
        x, y = 3 * torch.randn(16, 5), torch.arange(16) % 2
        model = torch.nn.Sequential(torch.nn.BatchNorm1d(5), torch.nn.Linear(5, 2))
        super().__init__(context, model, (x, y), (-x, y), send=["1.*"], optimizer=self.adam, keep_optimizer=True)

    def adam(self, parameters, rate):
        self.latest = torch.optim.Adam(parameters, rate)
        return self.latest


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    return make_states_large(monkeypatch)


@pytest.fixture
def start(make_context, tmp_path):
    return lambda **parameters: Site(Adam, replace(make_context(), parameters=parameters), tmp_path)


@pytest.fixture
def expected(make_context):
    site = Site(Adam, make_context(), None)
    return {number: site.train(number) for number in range(1, 5)}


def wait_for_disk():
    for thread in threading.enumerate():
        if thread.name == "sync":
            thread.join()


def test_it_trains_as_with_checkpoints_or_says_that_it_could_not(make_context, tmp_path):
    check_large_state(Adam, make_context, tmp_path)


def test_the_moments_are_not_copied(start):
    site = start()
    addresses = []
    for number in (1, 2):
        site.train(number)
        addresses.append([state["exp_avg"].data_ptr() for state in site.prepared.learner.latest.state.values()])
    assert addresses[0] == addresses[1]


def test_writing_gets_a_tenth_of_the_time(start, clock, monkeypatch, tmp_path):
    began = []

    def write_for_a_second(state, folder, write=kept_state.write_state):
        began.append(clock.now)
        clock.now += 1
        write(state, folder)

    def train_for_three_seconds(*arguments, keep=kept_state.KeptOptimizerState.keep):
        clock.now += 3
        keep(*arguments)

    monkeypatch.setattr(kept_state.KeptOptimizerState, "keep", train_for_three_seconds)
    monkeypatch.setattr(kept_state, "write_state", write_for_a_second)
    site = start()
    for number in range(1, 9):
        site.train(number)
        site.wait()
        wait_for_disk()
    assert began == [3, 13, 23]
    assert written_rounds(tmp_path) == [7]


def test_a_result_that_left_before_its_state_was_written_is_noticed_after_a_kill(start, expected):
    site = start()
    site.train(1)
    site.writes.finish()
    start().train(2)

    site = start()
    assert site.train(3) != expected[3]
    assert "after round 2 is not on disk, so the optimizer continues with one from round 1" in site.lost


@pytest.mark.parametrize(("last_round", "kept"), [(2, [2]), (1, [1, 2])])
def test_after_the_end_an_earlier_state_stays_only_if_its_next_round_is_not_committed(
    start, tmp_path, last_round, kept
):
    site = start()
    site.train(1)
    site.writes.finish()
    site = start()
    site.train(2)
    site.writes.last_round = last_round
    site.writes.finish()
    assert written_rounds(tmp_path) == kept


def test_written_always_it_survives_any_kill_with_two_states_on_disk(start, expected, monkeypatch, tmp_path):
    on_disk = []

    def write(state, folder, write=kept_state.write_state):
        on_disk.append(len(written_rounds(tmp_path)))
        write(state, folder)

    monkeypatch.setattr(kept_state, "write_state", write)
    for number in (1, 2, 2, 3, 4, 4):
        site = start(saveOptimizer="always")
        assert site.train(number) == expected[number]
        assert not site.lost
    assert max(on_disk) == 2


def test_an_early_training_is_undone_and_the_round_before_it_repeated(start, expected):
    site = start(saveOptimizer="always")
    site.train(1)
    site.train(2)
    site.train(3, overlaps=True)
    assert [site.train(2), site.train(3)] == [expected[2], expected[3]]
    assert not site.lost


def test_a_stop_in_the_middle_of_a_training_saves_the_steps_so_far(start):
    site = start()
    site.train(1)
    site.cancel(2)
    assert site.writes.has_unsaved
    site.writes.finish()
    site = start()
    site.train(2)
    assert "after round 1 is not on disk, so the optimizer continues with one from round 2" in site.lost


def test_a_restored_federation_continues_and_leaves_the_original(make_context, expected, tmp_path):
    def start(uid, *earlier):
        context = replace(make_context(), federation_uid=uid, timeline=Timeline(earlier))
        return Site(Adam, replace(context, parameters={"saveOptimizer": "always"}), tmp_path)

    start("first").train(1)
    restored = start("second", "first")
    assert [restored.train(number) for number in (2, 3, 4)] == [expected[2], expected[3], expected[4]]
    assert start("first").train(2) == expected[2]


def test_a_checkpoint_that_has_the_whole_state_is_continued(start, make_context, expected, tmp_path):
    earlier_release = Site(Adam, make_context(), tmp_path)
    earlier_release.prepared.learner._kept._store._writes = None
    earlier_release.train(1)
    site = start()
    assert [site.train(2), site.train(3)] == [expected[2], expected[3]]


def test_new_examples_keep_the_state(start, expected):
    site = start()
    site.train(1)
    learner = site.prepared.learner
    learner.set_examples(*learner.example_sets())
    assert site.train(2) == expected[2]


def test_a_failed_write_leaves_the_state_in_memory(start, expected, tmp_path):
    (tmp_path / "optimizer-states").touch()
    site = start(saveOptimizer="always")
    assert [site.train(1), site.train(2)] == [expected[1], expected[2]]
    assert "LearnerStateNotSaved" in site.prepared.context.warnings.messages


def test_a_state_that_does_not_fit_is_not_begun(start, monkeypatch):
    begun = []
    monkeypatch.setattr(kept_state, "write_state", lambda *_: begun.append(True))
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=10))
    site = start(saveOptimizer="always")
    site.train(1)
    assert not begun
    assert "LearnerStateNotSaved" in site.prepared.context.warnings.messages


def test_a_damaged_file_is_reported(start, tmp_path):
    start(saveOptimizer="always").train(1)
    (file,) = tmp_path.glob("optimizer-states/*/*/*")
    file.write_bytes(file.read_bytes()[:-100])
    site = start()
    site.train(2)
    assert "starts anew" in site.lost


def test_an_unknown_setting_is_refused(start):
    with pytest.raises(EntrypointError, match="it must be auto or always"):
        start(saveOptimizer="yes")
