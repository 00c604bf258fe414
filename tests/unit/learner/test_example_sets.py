"""Misleading examples cause a fault or a warning, and honest ones cause neither."""

import multiprocessing
import os
import random
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest
import torch
from scipy import sparse
from torch.utils.data import ConcatDataset, DataLoader, Dataset, Subset, SubsetRandomSampler, TensorDataset

from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.checks.example_sets.comparison import compare_train_and_test, compare_with_earlier
from metisfl_learner.checks.example_sets.counting import count_examples
from metisfl_learner.checks.example_sets.description import ExampleSet, LearnerExamples, class_names
from metisfl_learner.checks.example_sets.records import TrainedExamples, compare_with_peers
from metisfl_learner.exits import ExitCode, FaultError
from metisfl_learner.tasks.execution import prepare
from metisfl_learner.user_code.loading import EntrypointError
from tests.conformance.rounds import context
from tests.support.faults import accepting, stops

pytestmark = pytest.mark.extended

X, Y = np.random.default_rng(0).normal(size=(200, 3)).astype(np.float32), np.arange(200) % 2
ALL = np.arange(200)


def global_noise():
    """A pickled `random.random` would draw from a copy of the global generator."""
    return random.random()


class Augmented(Dataset):
    def __init__(self, rows=ALL, noise=global_noise, classes=""):
        self.rows, self.noise = rows, noise
        self.class_to_idx = {name: label for label, name in enumerate(classes)}

    def __len__(self):
        return len(self.rows)

    def __getitem__(self, index):
        self.reader = os.getpid()
        row = self.rows[index]
        return torch.tensor(X[row]) + torch.rand(3) + np.random.rand() + self.noise(), Y[row]


FORMS = {
    "arrays": lambda rows: (X[rows], Y[rows]),
    "scaled arrays": lambda rows: (X[rows] - X[rows].mean(), Y[rows]),
    "frame with text": lambda rows: (pd.DataFrame(X).assign(sex="f").iloc[rows], pd.Series(Y).iloc[rows]),
    "sparse": lambda rows: (sparse.csr_matrix(X[rows]), Y[rows]),
    "dictionary": lambda rows: {"x": torch.tensor(X[rows]).bfloat16(), "labels": Y[rows]},
    "list": lambda rows: [{"text": f"note {row}"} for row in rows],
    "data set": Augmented,
    "subset": lambda rows: Subset(ConcatDataset([Augmented()]), rows),
    "sampler": lambda rows: DataLoader(TensorDataset(torch.tensor(X)), 8, sampler=SubsetRandomSampler(rows)),
}


def described(train, test):
    return LearnerExamples(*(ExampleSet.of(data, count_examples(data)) for data in (train, test)))


def split(seed, form=FORMS["arrays"]):
    order = np.random.default_rng(seed).permutation(200)
    return described(form(order[40:]), form(order[:40]))


def reasons(compare, *examples):
    """The fault with which a comparison stops, or else its warnings."""
    site = context()
    try:
        compare(*examples, site)
    except FaultError as error:
        return [error.fault]
    return list(site.warnings.messages)


@pytest.mark.parametrize("name", FORMS)
def test_a_new_split_and_an_overlap_are_noticed_in_each_form_of_data(name):
    form = FORMS[name]
    # The fingerprints of these forms depend on the split, and so cannot prove that the examples are the same.
    is_suspicion = name in ("scaled arrays", "sparse", "list", "data set")
    expected = "SplitChanged" if is_suspicion else "HeldOutExamplesTrained"
    assert reasons(compare_with_earlier, split(0, form), split(0, form)) == []
    assert reasons(compare_with_earlier, split(1, form), split(0, form)) == [expected]
    assert reasons(compare_train_and_test, split(0, form)) == []
    assert reasons(compare_train_and_test, described(form(ALL), form(ALL))) == ["HeldOutExamplesTrained"]


def test_new_rows_and_another_order_are_no_new_split():
    grown = described(X[:120][::-1], X[150:][::-1])
    assert reasons(compare_with_earlier, grown, described(X[:100], X[170:])) == []


@pytest.mark.parametrize("form", FORMS.values(), ids=FORMS)
@pytest.mark.parametrize(
    "rows", [ALL, ALL[20:150], ALL[40:], ALL[ALL % 17 > 0]], ids=["added", "removed", "both at the ends", "both within"]
)
def test_added_and_removed_rows_are_no_new_split(form, rows):
    def by_number(rows):
        return described(form(rows[rows % 4 > 0]), form(rows[rows % 4 == 0]))

    assert reasons(compare_with_earlier, by_number(rows), by_number(ALL[:180])) == []


def standardised(form, train, test, factor=1):
    x = factor * (X - X[train].mean(axis=0)) / X[train].std(axis=0)
    return described(form(x[train], Y[train]), form(x[test], Y[test]))


@pytest.mark.parametrize("form", [lambda x, y: (x, y), lambda x, y: list(zip(x, y, strict=True))])
def test_a_new_scale_hides_no_new_split_and_is_none(form):
    def seeded_split(rows):
        order = np.random.default_rng(rows).permutation(rows)
        return standardised(form, order[rows // 5 :], order[: rows // 5])

    earlier = standardised(form, ALL[:120], ALL[120:160])
    assert reasons(compare_with_earlier, standardised(form, ALL[:120], ALL[120:160], factor=3), earlier) == []
    assert reasons(compare_with_earlier, standardised(form, ALL[:160], ALL[160:]), earlier) == []
    assert reasons(compare_with_earlier, seeded_split(200), seeded_split(170)) == ["SplitChanged"]


class Counted(Augmented):
    reads = 0

    def __getitem__(self, index):
        Counted.reads += 1
        return super().__getitem__(index)


@pytest.mark.parametrize("shared", [False, True], ids=["own data sets", "subsets of one"])
def test_a_concatenation_is_described_from_a_fixed_number_of_examples(shared):
    whole = Counted()
    parts = [Subset(whole, rows) if shared else Counted(rows) for rows in ALL.reshape(50, 4)]
    before = Counted.reads
    now, earlier = (split(seed, lambda rows: Subset(ConcatDataset(parts), rows)) for seed in (0, 1))
    assert Counted.reads - before <= 4 * 48
    assert reasons(compare_with_earlier, now, earlier) == ["HeldOutExamplesTrained"]


def test_a_description_of_release_0_5_is_still_compared(tmp_path):
    def stored(examples):
        with (tmp_path / "examples").open("wb") as file:
            for each in (examples.train, examples.test):
                for array in (each.count, np.array(each.classes, str), each.fingerprints):
                    np.save(file, array)
        return LearnerExamples.load(tmp_path / "examples")

    assert reasons(compare_with_earlier, split(0), stored(split(0))) == []
    assert reasons(compare_with_earlier, split(1), stored(split(0))) == ["HeldOutExamplesTrained"]
    # That release identified each part of a long concatenation separately.
    parts = [Augmented(rows) for rows in ALL.reshape(50, 4)]
    halves = (parts[:25], parts[25:])
    of_parts = [np.concatenate([ExampleSet.of(part, 4).fingerprints for part in half]) for half in halves]
    earlier = stored(LearnerExamples(*(ExampleSet(100, (), each) for each in of_parts)))
    assert reasons(compare_with_earlier, described(*map(ConcatDataset, halves)), earlier) == []


def test_numbers_alone_show_that_examples_have_moved():
    now, earlier = (LearnerExamples(ExampleSet(100 - test), ExampleSet(test)) for test in (30, 10))
    assert reasons(compare_with_earlier, now, earlier) == ["SplitChanged"]


@pytest.mark.parametrize("rows", [20, 200, 1000])
@pytest.mark.parametrize("columns", [1, 4, 8, 12])
def test_rows_that_are_equal_by_chance_cause_no_warning(rows, columns):
    for seed in range(20):
        table = np.random.default_rng(seed).random((rows, columns)) < 0.3
        assert reasons(compare_train_and_test, described(table[rows // 5 :], table[: rows // 5])) == []


def test_augmentation_with_a_generator_of_its_own_causes_no_warning():
    now, earlier = (split(0, lambda rows: Augmented(rows, np.random.default_rng().random)) for _ in range(2))
    assert reasons(compare_with_earlier, now, earlier) == []


def test_describing_examples_changes_no_random_numbers():
    def states():
        return random.getstate(), str(np.random.get_state()), torch.get_rng_state().tolist()

    before = states()
    assert ExampleSet.of(Augmented(), 200).fingerprints.size == 200
    assert states() == before


def loader_with_worker(dataset):
    # Python 3.14 would use the tests' fork server, which hides SciPy and so cannot import this module.
    return DataLoader(dataset, num_workers=1, multiprocessing_context="fork")


@pytest.mark.filterwarnings("ignore:.*fork")
def test_a_data_set_with_workers_is_read_only_in_a_worker():
    dataset = Augmented()
    found = ExampleSet.of(loader_with_worker(dataset), 200)
    assert not hasattr(dataset, "reader")
    np.testing.assert_array_equal(found.fingerprints, ExampleSet.of(dataset, 200).fingerprints)


@pytest.mark.filterwarnings("ignore:.*fork")
def test_no_worker_is_left_if_a_data_set_has_no_fingerprints():
    before = set(multiprocessing.active_children())
    found = ExampleSet.of(loader_with_worker(Augmented(noise=random.Random().random)), 200)
    assert len(found.fingerprints) == 0
    assert set(multiprocessing.active_children()) <= before


@pytest.mark.parametrize(("classes", "expected"), [("abc", []), ("ab", []), ("bc", ["ClassesDiffer"])])
def test_a_missing_class_is_named_if_it_shifts_labels(classes, expected):
    train, test = Augmented(ALL[40:], classes="abc"), DataLoader(Augmented(ALL[:40], classes=classes))
    site = accepting(context(), "ClassesDiffer")
    prepare("test", lambda site: TorchLearner(site, torch.nn.Linear(3, 3), train, test), site)
    assert list(site.warnings.messages) == expected


def test_a_learner_that_would_evaluate_on_its_training_examples_does_not_start():
    with pytest.raises(EntrypointError, match=r"^HeldOutExamplesTrained: ") as raised:
        prepare("test", lambda site: TorchLearner(site, torch.nn.Linear(3, 2), (X, Y), (X, Y)), context())
    assert raised.value.code == ExitCode.FAULT


def test_a_new_partition_is_not_compared_with_the_earlier_one_of_a_peer(tmp_path):
    second = replace(context(), learner_id="site-1")
    compare_with_peers(described(X[:80], X[160:]), context(), tmp_path)
    compare_with_peers(described(X[80:160], X[160:]), second, tmp_path)
    compare_with_peers(described(X[40:120], X[160:]), second, tmp_path)
    assert not second.warnings.messages


@pytest.mark.parametrize(
    ("train", "test", "expected"),
    [
        (X[80:160], X[160:], []),
        (X[:80], X[160:], ["ExamplesShared"]),
        (X[120:], X[80:120], ["HeldOutExamplesTrained"]),
        (None, X, ["HeldOutExamplesTrained"]),
    ],
)
def test_learners_may_share_only_held_out_examples(tmp_path, train, test, expected):
    compare_with_peers(described(X[:80], X[160:]), context(), tmp_path)
    second = replace(context(), learner_id="site-1")
    with stops(*expected) if expected else nullcontext():
        compare_with_peers(described(train, test), second, tmp_path)
    assert not second.warnings.messages


@pytest.mark.parametrize("order", [1, -1])
def test_the_remedy_for_an_evaluator_does_not_depend_on_who_starts_first(tmp_path, order):
    first, second = [described(X[:80], X[160:]), described(None, X)][::order]
    compare_with_peers(first, context(), tmp_path)
    with pytest.raises(FaultError, match="give the evaluator other examples"):
        compare_with_peers(second, replace(context(), learner_id="site-1"), tmp_path)


def test_only_a_training_in_the_same_federation_is_compared(tmp_path):
    def restart(seed, uid="uid"):
        site = accepting(replace(context(), federation_uid=uid), "HeldOutExamplesTrained")
        TrainedExamples(split(seed), site, tmp_path).compare()
        return list(site.warnings.messages)

    assert restart(0) == restart(1) == []
    TrainedExamples(split(1), context(), tmp_path).save()
    assert (restart(1), restart(2), restart(2, "other")) == ([], ["SplitChanged", "HeldOutExamplesTrained"], [])
    (file,) = tmp_path.iterdir()
    assert file.stat().st_mode & 0o077 == 0
    file.write_bytes(file.read_bytes()[:200])
    assert restart(2) == []


@pytest.mark.parametrize("column", [Y == 1, np.where(Y, "f", None)], ids=["booleans", "text"])
@pytest.mark.parametrize(("first_trained", "expected"), [(40, []), (20, ["HeldOutExamplesTrained"])])
def test_a_partial_overlap_is_found_in_a_table_of_mixed_types(column, first_trained, expected):
    table = pd.DataFrame(X).assign(sex=column)
    examples = described((table[first_trained:], Y[first_trained:]), (table[:40], Y[:40]))
    assert reasons(compare_train_and_test, examples) == expected


@pytest.mark.parametrize(
    ("classes", "names"),
    [(["well", "ill"], ["well", "ill"]), (["ill", "well", "ill"], []), ([1, 0], []), (Y, []), (2, []), (None, [])],
)
def test_the_attribute_classes_counts_only_if_it_lists_names(classes, names):
    assert class_names(SimpleNamespace(classes=classes)) == names
