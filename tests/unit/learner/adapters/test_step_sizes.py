"""The sizes of a trainer's steps are those of the batches that its loader yields."""

import pytest
from torch.utils.data import BatchSampler, DataLoader, DistributedSampler, RandomSampler

from metisfl_learner.adapters.torch.batch_sizes import step_sizes

DATA = range(11)


@pytest.mark.parametrize("accumulated", [1, 2])
@pytest.mark.parametrize(
    "options",
    [
        {"batch_size": 4},
        {"batch_size": 4, "drop_last": True},
        {"batch_size": 4, "sampler": RandomSampler(DATA, num_samples=5)},
        {"batch_size": 4, "sampler": RandomSampler(DATA, num_samples=13)},
        {"batch_sampler": BatchSampler(DATA, 5, drop_last=False)},
    ],
)
def test_one_rank(options, accumulated):
    loader = DataLoader(DATA, **options)
    batches = list(map(len, loader))
    steps = [sum(batches[start : start + accumulated]) for start in range(0, len(batches), accumulated)]
    assert step_sizes(loader, len(DATA), len(loader), accumulated) == (batches[0] * accumulated, steps[-1])


def test_an_example_that_is_repeated_for_another_rank_does_not_count():
    assert step_sizes(DataLoader(DATA, 2, sampler=DistributedSampler(DATA, 2, 0)), 11, 3, 1) == (4, 3)


@pytest.mark.parametrize(("split", "expected"), [(False, (8, 3)), (True, (4, 3))])
def test_two_ranks_of_accelerate(split, expected):
    prepare = pytest.importorskip("accelerate.data_loader").prepare_data_loader
    loader = prepare(DataLoader(DATA, 4), num_processes=2, process_index=0, split_batches=split)
    assert step_sizes(loader, 11, len(loader), 1) == expected


def test_other_batches_have_no_known_size():
    assert step_sizes(DataLoader(DATA, batch_sampler=[[0, 1, 2], [3]]), 11, 2, 1) == (None, None)
