"""A site's weight is its number of different examples, in classes and in scripts."""

import itertools

import numpy as np
import pytest
import torch
from torch.utils import data
from torch.utils.data import DataLoader

from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.checks.example_sets.counting import count_examples, count_in_script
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


def stream_of(items, length=None, base=object, **attributes):
    """`items` is a list, or an iterator that all passes share."""
    members = {"__iter__": lambda _: iter(items)} | ({} if length is None else {"__len__": lambda _: length})
    return type("Items", (base,), members | attributes)()


BATCHES = [ROWS[:9], ROWS[9:18], ROWS[18:]]
STREAMS = {
    "examples": (list(ROWS), 23, {}),
    "examples as dictionaries": ([{"text": "a", "label": 1}] * 23, 23, {}),
    "tokens with a mask and a label": ([(LABELS, LABELS, 1)] * 23, 23, {}),
    "batches whose length counts examples": (BATCHES, 23, {}),
    "batches of NumPy": ([(x.numpy(), y.numpy()) for x, y in BATCHES], 23, {}),
    "batches with a batch size": (BATCHES, 3, {"batch_size": 9}),
}


@pytest.mark.parametrize(("items", "length", "attributes"), STREAMS.values(), ids=STREAMS)
def test_a_stream_with_a_length_is_counted(items, length, attributes):
    dataset = stream_of(items, length, data.IterableDataset, **attributes)
    for stream in (stream_of(items, length, **attributes), dataset, DataLoader(dataset, None)):
        assert count_examples(stream, pytest.fail) == 23


@pytest.mark.parametrize(
    "items",
    [[(INPUTS, LABELS)] * 5, itertools.cycle(BATCHES), [object()] * 5, None],
    ids=["sequences or batches", "endless", "unknown items", "not readable"],
)
def test_a_stream_that_cannot_be_counted_has_its_length(items):
    warnings = {}
    assert count_examples(stream_of(items, 5), warnings.setdefault) == 5
    assert list(warnings) == ["ExamplesNotCounted"]


class Rewinding:
    """A loader that is its own iterator."""

    batch_size, position = 9, 0

    def __len__(self):
        return len(BATCHES)

    def __iter__(self):
        self.position = 0
        return self

    def __next__(self):
        if self.position == len(BATCHES):
            raise StopIteration
        self.position += 1
        return BATCHES[self.position - 1]


class Wrapper:
    def __init__(self, loader):
        self.loader = loader

    def __len__(self):
        return len(self.loader)

    def __iter__(self):
        yield from self.loader


def test_batches_are_added_up_if_the_length_counts_them():
    assert count_examples(DataLoader(stream_of(BATCHES, 3, data.IterableDataset), None), pytest.fail) == 23
    assert count_examples(Wrapper(DataLoader(ROWS, 9, drop_last=True)), pytest.fail) == 23
    assert count_examples(stream := Rewinding(), pytest.fail) == 23
    assert stream.position == 0


UNCERTAIN = {
    "equal batches, or sequences of one length": (BATCHES[:2], 2, {}),
    "batches that end with a name": ([(*batch, "sst2") for batch in BATCHES], 3, {}),
    "batches that end with a number": ([{"x": x, "y": y, "tokens": 5} for x, y in BATCHES], 3, {}),
    "batches of texts": ([["a", "b"]] * 3, 3, {}),
    "tokens": ([(LABELS, LABELS)] * 3, 3, {}),
    "sequences of several lengths": ([ROWS[:4], ROWS[:9], ROWS[:6]], 3, {}),
    "images with masks": ([(torch.zeros(3, 8, 8), torch.zeros(8, 8))] * 3, 3, {}),
    "sequences with a batch size": ([ROWS[:4]] * 3, 3, {"batch_size": 9}),
    "a last batch that is dropped": (BATCHES[:2], 23, {"batch_size": 9}),
}


@pytest.mark.parametrize(("items", "length", "attributes"), UNCERTAIN.values(), ids=UNCERTAIN)
def test_a_length_that_may_count_examples_is_used_with_a_warning(items, length, attributes):
    dataset = stream_of(items, length, data.IterableDataset, **attributes)
    for stream in (dataset, DataLoader(dataset, None)):
        warnings = {}
        assert (count_examples(stream, warnings.setdefault), list(warnings)) == (length, ["ExamplesNotCounted"])


def test_describing_an_iterator_takes_no_item_from_it():
    stream = stream_of(iter(BATCHES), 23)
    assert ExampleSet.of(stream, count_examples(stream)).count == 23
    assert len(list(stream)) == 3


@pytest.mark.parametrize(
    "make", [lambda: stream_of(BATCHES), lambda: DataLoader(stream_of(BATCHES, base=data.IterableDataset), None)]
)
def test_a_stream_without_a_length_needs_its_number_of_examples(make):
    stream = make()
    with pytest.raises(TypeError, match=r"cannot be counted.* data\.site_examples = N"):
        count_examples(stream)
    stream.site_examples = 433
    assert count_examples(stream, pytest.fail) == 433


def test_batches_that_are_drawn_repeatedly_count_once():
    batches = [ROWS[:9], ROWS[9:18]]
    assert count_examples(DataLoader(batches, None, sampler=data.RandomSampler(batches, True, 7))) == 18


@pytest.mark.parametrize(
    "make",
    [
        Batched,
        Stream,
        lambda: DataLoader(stream_of([(LABELS, LABELS)], 1, data.IterableDataset), None),
        lambda: DataLoader(BATCHES, None, sampler=[0, 1, 2, 2]),
        lambda: DataLoader(ROWS, sampler=[(0, "large"), (1, "small")]),
    ],
)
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


@pytest.mark.parametrize(
    ("items", "examples", "is_assumed"),
    [
        (list(DataLoader(ROWS, 9)), 23, False),
        ([{"inputs": inputs.numpy(), "labels": labels.numpy()} for inputs, labels in DataLoader(ROWS, 9)], 23, False),
        (list(DataLoader(ROWS, 5, drop_last=True)), 20, True),
        (list(DataLoader(ROWS, 1)), 23, False),
        (list(ROWS), 23, False),
        ([(torch.zeros(3, 8, 8), torch.zeros(8, 8))] * 4, 4, False),  # images with their masks
        ([(torch.zeros(7), torch.zeros(7))] * 4, 4, False),  # tokens with their tags
        ([(torch.zeros(steps, 2), torch.zeros(steps)) for steps in (5, 9, 3)], 3, True),
        ([], 0, False),
    ],
)
def test_a_scripts_list_of_batches_counts_its_examples(items, examples, is_assumed):
    warnings = {}
    assert (count_in_script(items, warnings.setdefault), "ExamplesNotCounted" in warnings) == (examples, is_assumed)
