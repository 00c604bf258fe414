"""State that a learner keeps contains each training once, also if rounds are repeated or the federation is restored."""

import hashlib
from dataclasses import replace

import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner.context.timeline import Timeline
from metisfl_learner.state.checkpoints import Checkpoints
from metisfl_learner.warnings.lost_state import StateWarnings, ends_with_pod


class Site:
    """A learner process whose state is the list of the seeds that it has trained with."""

    def __init__(self, context, **options):
        self.context = context
        self.store = Checkpoints(context, "seeds", np.int64, **options)

    def state(self):
        found = self.store.load(None)
        return [] if found is None else found.tolist()

    def begin(self, number, seed):
        training = pb.Training(seed=seed)
        task = pb.Task(kind=pb.TASK_KIND_TRAIN, round=number, model_version=max(0, number - 1), training=training)
        self.context.timeline.enter(task)

    def train(self, *rounds):
        """Each round is a number, or a number and a seed."""
        for each in rounds:
            number, seed = each if isinstance(each, tuple) else (each, each)
            self.begin(number, seed)
            self.store.save(np.array([*self.state(), seed]))
        return self.state()

    def evaluate(self, version):
        self.context.timeline.enter(pb.Task(kind=pb.TASK_KIND_EVALUATE, model_version=version))
        return self.state()


@pytest.fixture
def start(make_context, tmp_path):
    def start(uid="first", earlier=(), ordinal=0, folder=tmp_path, contributed=False, in_pod=False, **options):
        context = replace(make_context(ordinal), state_dir=folder, federation_uid=uid, timeline=Timeline(earlier))
        return Site(replace(context, state_warnings=StateWarnings(contributed, in_pod)), **options)

    return start


@pytest.mark.parametrize("on_disk", [False, True])
@pytest.mark.parametrize(
    ("rounds", "expected"),
    [
        ([1, 1, 1, 2], [1, 2]),
        ([1, 2, 3, 3, 3, 4], [1, 2, 3, 4]),
        ([2, 7, 4], [2, 4]),
        ([5, 6, 5], [5]),
        ([1, 2, 3, 4, 1], [1]),
        ([1, (2, 21), (2, 22), (2, 23), (2, 23), 3], [1, 21, 22, 23, 3]),
        ([1, (2, 21), (2, 22), (2, 23), (2, 21), 3], [1, 21, 3]),
        ([0, 0], [0, 0]),
    ],
)
def test_a_repeated_training_replaces_the_first_and_all_later_ones(start, on_disk, rounds, expected):
    site = start(folder=None)
    for each in rounds:
        site = start() if on_disk else site
        site.train(each)
        assert not site.context.warnings.messages
    assert site.state() == expected


def test_a_version_is_evaluated_without_the_training_that_started_from_it(start):
    start().train(1, 2, 3)
    assert [start().evaluate(version) for version in (2, 3)] == [[1, 2], [1, 2, 3]]


def test_a_task_can_save_several_times_and_still_be_repeated(start):
    site = start()
    site.train(1, 2)
    site.store.save(np.array([1, 2, 99]))
    assert site.state() == [1, 2, 99]
    assert site.train(2) == [1, 2]


def test_a_staged_array_belongs_to_its_task_even_if_the_next_has_begun(start):
    site = start()
    site.begin(1, 1)
    save = site.store.stage(np.array([1]))
    site.begin(2, 2)
    save()
    assert site.train(2, 2) == [1, 2]


def test_two_files_remain_after_many_rounds(start, tmp_path):
    start().train(*range(1, 12))
    assert len(list(tmp_path.iterdir())) == 2


@pytest.mark.parametrize(("essential", "expected"), [(True, [1, 2, 3, 4, 3]), (False, [3])])
def test_a_return_to_before_the_oldest_checkpoint_is_reported(start, essential, expected):
    site = start(essential=essential)
    assert site.train(1, 2, 3, 4, 5, 3) == expected
    assert "returned to round 3" in site.context.warnings.messages["LearnerStateAhead"]


@pytest.mark.parametrize("ordinal", [0, 1])
def test_a_restored_federation_continues_with_a_copy_of_the_state(start, ordinal):
    start().train(1, 2, 3)
    assert start("third", ("second", "first"), ordinal).train(3, 4, 5) == [1, 2, 3, 4, 5]
    assert start("third", ("second", "first"), ordinal).train(6) == [1, 2, 3, 4, 5, 6]
    assert start().train(4) == [1, 2, 3, 4]


@pytest.mark.parametrize(
    "other",
    [{"uid": "../../x"}, {"ordinal": 1}, {"kind": "other"}, {"uid": "x", "earlier": ("first",), "inherited": False}],
)
def test_each_federation_learner_and_kind_has_its_own_state(start, tmp_path, other):
    start().train(1)
    assert start(**other).train(2) == [2]
    assert len(list(tmp_path.iterdir())) == 2


@pytest.mark.parametrize(("kind", "owner"), [("", b"first/silo-0"), ("layout", b"first/silo-0/layout")])
@pytest.mark.parametrize("federation", [("first", ()), ("restored", ("first",))])
def test_the_file_of_an_earlier_release_is_continued(start, tmp_path, kind, owner, federation):
    np.save(tmp_path / f"seeds-{hashlib.sha256(owner).hexdigest()[:32]}.npy", np.array([1, 2]))
    assert start(*federation, kind=kind).train(3, 3, 4) == [1, 2, 3, 4]


def test_a_failed_save_deletes_no_checkpoint(start, monkeypatch):
    def full(*_):
        raise OSError("No space left on device")

    site = start()
    site.train(1, 2)
    monkeypatch.setattr(np.lib.format, "write_array_header_1_0", full)
    assert site.train(3, 4, 5) == [1, 2]


def test_a_learner_that_has_contributed_warns_only_if_its_state_is_gone(start, tmp_path):
    late = start()
    late.train(5)
    restarted = start(contributed=True)
    assert restarted.train(6) == [5, 6]
    assert late.context.warnings.messages == restarted.context.warnings.messages == {}
    for folder in (tmp_path / "new", None):
        replaced = start(contributed=True, folder=folder)
        assert replaced.train(7) == [7]
        assert "starts anew with its seeds" in replaced.context.warnings.messages["LearnerStateLost"]


def test_initial_values_do_not_hide_a_loss(start):
    start(contributed=True).store.save(np.array([0]))
    site = start(contributed=True)
    site.train(7)
    assert "LearnerStateLost" in site.context.warnings.messages


def test_a_learner_without_state_has_nothing_to_lose(start):
    site = start(contributed=True, in_pod=True)
    site.begin(7, 7)
    site.store.save(np.array(site.state(), np.int64))
    assert site.context.warnings.messages == {}


@pytest.mark.parametrize("inherited", [False, True])
def test_a_restored_federation_has_lost_nothing(start, inherited):
    start().train(1)
    site = start("second", ("first",), contributed=True, inherited=inherited)
    site.train(2)
    assert site.context.warnings.messages == {}


def test_one_warning_names_all_state_that_a_pod_would_lose(start):
    context = start(in_pod=True).context
    Checkpoints(context, "training-position").save(np.ones(1, np.uint8))
    assert context.warnings.messages == {}
    Checkpoints(context, "personal-tensors").save(np.ones(1, np.uint8))
    Checkpoints(context, "residual").stage(np.ones(1, np.uint8))
    assert list(context.warnings.messages) == ["LearnerStateAtRisk"]
    assert "its personal tensors and residual of TopK if" in context.warnings.messages["LearnerStateAtRisk"]


@pytest.mark.parametrize(("plugin", "expected"), [("empty-dir", True), ("csi", False)])
def test_only_an_empty_dir_ends_with_its_pod(tmp_path, monkeypatch, plugin, expected):
    mounts = tmp_path / "mountinfo"
    source = f"/var/lib/kubelet/pods/1/volumes/kubernetes.io~{plugin}/metisfl-state"
    mounts.write_text(f"812 790 254:0 {source} {tmp_path} rw,relatime - ext4 /dev/vda rw\n")
    monkeypatch.setattr("metisfl_learner.warnings.lost_state._MOUNTS", mounts)
    assert ends_with_pod(tmp_path) is expected
    assert not ends_with_pod(None)
