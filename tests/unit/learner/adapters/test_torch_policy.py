"""The rows that a site's policy counts are those that a torch model sees, however they are batched."""

import pytest
import torch
from torch.utils.data import DataLoader, TensorDataset, WeightedRandomSampler

from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.privacy.rules import PolicyError
from tests.support.site_gate import GatedSite, really_used

ROWS = TensorDataset(torch.arange(25.0)[:, None], torch.arange(25) % 2)
DATA = {
    "tensors": lambda: ROWS,
    "in order": lambda: DataLoader(ROWS, 8),
    "shuffled": lambda: DataLoader(ROWS, 8, shuffle=True),
    "workers": lambda: DataLoader(ROWS, 8, shuffle=True, num_workers=1),
    "drop_last": lambda: DataLoader(ROWS, 8, drop_last=True),
    "with replacement": lambda: DataLoader(ROWS, 8, sampler=WeightedRandomSampler([1.0] * 25, 25)),
    "own batches": lambda: DataLoader(ROWS, batch_sampler=[[0, 1], range(2, 12), [12], range(13, 25)]),
    "batches as items": lambda: DataLoader([ROWS[start : start + 8] for start in range(0, 25, 8)], None),
}


def site_with(folder, data, *layers, **policy):
    seen, model = [], torch.nn.Sequential(*layers, torch.nn.Linear(1, 2))
    model.register_forward_pre_hook(lambda _, inputs: seen.append(inputs[0].flatten().tolist()))
    return GatedSite(folder, lambda context: TorchLearner(context, model, data, None), **policy), seen


@pytest.mark.extended
@pytest.mark.filterwarnings("ignore:This DataLoader will create", "ignore:.*fork")
@pytest.mark.parametrize("work", [{"epochs": 2}, {"steps": 2}, {"steps": 5}], ids=str)
@pytest.mark.parametrize("data", DATA)
def test_short_batches_are_merged_or_skipped(tmp_path, data, work):
    site, seen = site_with(tmp_path, DATA[data](), minBatchSize=4)
    report = site.train(**work)
    assert site.counted == really_used(seen)
    assert site.counted[1] >= 4
    assert report.batches == len(seen) == work.get("steps", len(seen))
    if data in ("tensors", "in order", "shuffled") and "epochs" in work:
        assert (len(seen), report.epochs) == (6, 2)


@pytest.mark.parametrize(
    ("data", "policy"),
    [
        (DataLoader(ROWS, 2), {"minBatchSize": 4}),
        (DataLoader(ROWS, 1), {"minExamples": 8}),
        (DataLoader(ROWS, 8, sampler=[3] * 25), {"minExamples": 2}),
    ],
)
def test_a_loader_is_judged_by_its_own_batches(tmp_path, data, policy):
    with pytest.raises(PolicyError, match=next(iter(policy))):
        site_with(tmp_path, data, **policy)[0].train(steps=2, batch_size=data.batch_size)


def test_an_example_that_batch_norm_leaves_out_does_not_count(tmp_path):
    site, seen = site_with(tmp_path, ROWS, torch.nn.BatchNorm1d(1), minExamples=25)
    with pytest.raises(PolicyError, match="minExamples"):
        site.train()
    assert site.counted == really_used(seen) == (24, 8)
