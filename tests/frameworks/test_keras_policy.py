"""The rows that a site's policy counts are those that `fit` trains on."""

import numpy as np
import pytest

from metisfl_learner.privacy.rules import PolicyError
from tests.support.site_gate import GatedSite, really_used

keras = pytest.importorskip("keras", reason="needs the extra keras")

from metisfl_learner.adapters.keras import KerasLearner  # noqa: E402

# Keras' own, with PyTorch and NumPy 2, and for a tf.data.Dataset of unknown length.
pytestmark = pytest.mark.filterwarnings("ignore:__array__ implementation", "ignore:Your input ran out of data")
ROWS = np.arange(25, dtype=np.float32)[:, None]
"""Both inputs and targets, so that the loss sees which rows a step has."""


class Batches(keras.utils.PyDataset):
    def __init__(self, size=8):
        super().__init__()
        self.size = size

    def __len__(self):
        return -(-25 // self.size)

    def __getitem__(self, number):
        return (ROWS[number * self.size : (number + 1) * self.size],) * 2


def loader():
    data = pytest.importorskip("torch").utils.data
    return data.DataLoader(list(zip(ROWS, ROWS, strict=True)), 8)


def tf_dataset():
    return pytest.importorskip("tensorflow").data.Dataset.from_tensor_slices((ROWS, ROWS)).batch(8)


def site_with(folder, data, **policy):
    if keras.backend.backend() == "jax":
        pytest.skip("JAX traces the loss, which therefore cannot list rows")
    seen = []

    def loss(targets, outputs):
        seen.append(keras.ops.convert_to_numpy(targets).flatten().tolist())
        return keras.ops.mean(outputs, axis=-1)

    model = keras.Sequential([keras.Input((1,)), keras.layers.Dense(1)])
    model.compile("sgd", loss, run_eagerly=True)
    site = GatedSite(folder, lambda context: KerasLearner(context, model, data, (ROWS, ROWS)), **policy)
    model.fit(ROWS, ROWS, verbose=0)  # builds the loss, which calls it
    seen.clear()
    return site, seen


@pytest.mark.parametrize("work", [{"epochs": 2}, {"steps": 2}, {"steps": 5}], ids=str)
@pytest.mark.parametrize("data", [lambda: (ROWS, ROWS), Batches, loader, tf_dataset])
def test_short_batches_are_merged_or_skipped(tmp_path, data, work):
    site, seen = site_with(tmp_path, data(), minBatchSize=4)
    report = site.train(**work)
    rows, smallest = really_used(seen)
    assert site.counted == (rows, smallest)
    assert smallest == 8
    assert report.batches == len(seen) == work.get("steps", 6)


def test_a_data_set_with_only_short_batches_is_refused(tmp_path):
    with pytest.raises(PolicyError, match="minBatchSize"):
        site_with(tmp_path, Batches(2), minBatchSize=4)[0].train(steps=1, batch_size=2)


@pytest.mark.parametrize(("steps", "sent"), [(3, True), (4, False)])
def test_the_loss_of_too_small_a_part_of_an_epoch_is_withheld(tmp_path, steps, sent):
    site, _ = site_with(tmp_path, (ROWS, ROWS), minExamples=16, minBatchSize=8)
    assert bool(site.train(steps=steps).metrics) == sent
