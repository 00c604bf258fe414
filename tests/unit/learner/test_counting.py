"""A site's weight is its number of different examples, in classes and in scripts."""

import numpy as np
import pytest
import torch
from torch.utils import data
from torch.utils.data import DataLoader

from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.checks.example_sets.counting import count_examples
from metisfl_learner.checks.example_sets.description import ExampleSet
from metisfl_learner.checks.example_sets.forms import batch_size
from tests.support.torch_samples import INPUTS, LABELS, network

ROWS = data.TensorDataset(INPUTS, LABELS)


class Draws:
    """A sampler of the user's own, with a fixed number of draws."""

    def __init__(self, among, draws):
        self.among, self.draws, self.random = among, draws, np.random.default_rng(0)

    def __len__(self):
        return self.draws

    def __iter__(self):
        return iter(self.random.choice(self.among, self.draws))


class Batched:
    def __len__(self):
        return 1

    def __iter__(self):
        yield INPUTS, LABELS


class Stream(Batched, data.IterableDataset):
    pass


SAMPLERS = {
    "many draws": (data.RandomSampler(ROWS, True, 250), 23),
    "few draws": (data.RandomSampler(ROWS, num_samples=6), 23),
    "weights": (data.WeightedRandomSampler([1] * 9 + [0] * 14, 50), 9),
    "oversampled subset": (data.SubsetRandomSampler([1, 2, 3, 3, 3]), 3),
    "list": ([4, 5, 6, 7], 4),
    "share of a site": (data.DistributedSampler(ROWS, 2, 0), 12),
    "own draws": (Draws(23, 6), 23),
    "own draws from a subset": (Draws(11, 6), 11),
}


@pytest.mark.parametrize(("sampler", "examples"), SAMPLERS.values(), ids=SAMPLERS)
def test_a_loader_has_the_examples_that_its_sampler_can_draw(make_context, sampler, examples):
    loader = DataLoader(ROWS, 50, sampler=sampler)
    learner = TorchLearner(make_context(), network(), loader, loader)
    assert count_examples(loader, pytest.fail) == learner.train_examples == examples
    assert len(ExampleSet.of(loader, examples).fingerprints) == examples
    assert learner.evaluate(learner.initial_weights()).examples == min(examples, len(sampler))


def test_counting_does_not_change_what_a_sampler_draws():
    loader = DataLoader(ROWS, sampler=Draws(23, 6))
    count_examples(loader)
    assert list(loader.sampler) == list(Draws(23, 6))


def test_a_loader_without_a_batch_size_may_have_batches_or_examples():
    assert count_examples(DataLoader([ROWS[:9], ROWS[9:]], None)) == 23
    assert count_examples(DataLoader(ROWS, None, sampler=data.BatchSampler(range(12), 5, False))) == 12
    assert count_examples(DataLoader([(INPUTS, 1), (INPUTS, 0)], None)) == 2


@pytest.mark.parametrize("make", [Batched, lambda: DataLoader(Stream(), None)])
def test_a_stream_of_batches_needs_its_number_of_examples(make):
    stream = make()
    with pytest.raises(TypeError, match=r"cannot be counted.* data\.site_examples = N"):
        count_examples(stream)
    stream.site_examples = 433
    assert count_examples(stream, pytest.fail) == 433


@pytest.mark.parametrize("make", [Stream, lambda: DataLoader(ROWS, sampler=[(0, "large"), (1, "small")])])
def test_an_assumed_number_is_a_warning_until_it_is_given(make):
    examples, warnings = make(), {}
    count_examples(examples, warnings.setdefault)
    assert list(warnings) == ["ExamplesNotCounted"]
    examples.site_examples = 2
    assert count_examples(examples, pytest.fail) == 2


def test_a_detectors_batch_has_as_many_examples_as_images():
    images, boxes = torch.zeros(2, 3, 4, 4), [torch.zeros(7, 4), torch.zeros(9, 4)]
    assert batch_size((list(images), [{"boxes": each} for each in boxes])) == 2
    assert batch_size((images, boxes)) == batch_size((list(images), boxes)) == 2
    assert batch_size((images, torch.zeros(16, 6))) == 2
    assert batch_size(((INPUTS, INPUTS), (LABELS, LABELS))) == 23
