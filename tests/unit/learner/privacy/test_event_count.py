"""A site counts its events in the held-out targets, in whichever form and batches they come."""

import numpy as np
import pytest

from metisfl.metrics.events import count_events, is_loss

FORMS = {
    "indices": lambda labels: labels,
    "a column": lambda labels: labels[:, None].astype(np.uint8),
    "names": lambda labels: np.array(["none", "mild", "severe"])[labels],
    "one-hot": lambda labels: np.eye(3, dtype=np.float32)[labels],
}


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("seed", range(5))
def test_the_examples_outside_the_most_frequent_class_are_counted(form, seed):
    random = np.random.default_rng(seed)
    usual, *rare = random.permutation(3)
    events = int(random.integers(0, 20))
    labels = random.permutation([*[usual] * 50, *random.choice(rare, events)])
    assert count_events(np.array_split(FORMS[form](labels), random.integers(1, 60))) == events


@pytest.mark.parametrize("dtype", [bool, np.float32, np.int64])
@pytest.mark.parametrize("shape", [(-1,), (-1, 1)])
def test_either_of_two_classes_can_be_the_rare_one(dtype, shape):
    is_rare = (np.arange(40) < 3).reshape(shape)
    assert count_events([is_rare.astype(dtype)]) == count_events([(~is_rare).astype(dtype)]) == 3


def test_signs_are_two_classes():
    assert count_events([[-1.0] * 30, [-1.0, 1.0, 1.0]]) == 2


def test_ignored_labels_are_no_events():
    assert count_events([[0] * 30 + [1] * 2 + [-100] * 12]) == 2


@pytest.mark.parametrize("other", [None, [0.5, 1.0], [[3, 4], [5, -100]], np.zeros((2, 4, 4), int), {"mask": [0, 1]}])
def test_other_targets_have_no_events(other):
    assert count_events([[0, 1], other, [0, 1]]) is None


def test_the_losses_that_lightning_logs_for_an_epoch_count_too():
    assert all(map(is_loss, ["loss", "val_loss_epoch", "Loss"]))
    assert not is_loss("loss_scale")
