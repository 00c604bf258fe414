"""What `training.seed` decides in a learner with its own loop, and what it must not decide."""

import random

import numpy as np
import pytest
import torch

from metisfl_learner import Evaluation, Learner, TrainingResult
from tests.support.seeded_runs import check_seed_decides, context_with, one_round

GENERATORS = pytest.mark.parametrize(
    "draw",
    [lambda: random.random(), lambda: np.random.random(), lambda: torch.rand(()).item()],
    ids=["Python", "NumPy", "PyTorch"],
)


def drawing(draw):
    class Drawing(Learner):
        train_examples, test_examples = 1, 0

        def initial_weights(self):
            return {"w": np.array([draw(), draw()])}

        def train(self, weights, task):
            return TrainingResult(self.initial_weights(), 1)

        def evaluate(self, weights):
            return Evaluation(1, {})

    return Drawing


@GENERATORS
def test_the_seed_decides_each_global_generator(draw):
    check_seed_decides(drawing(draw))


@GENERATORS
def test_learners_begin_alike_and_then_differ_in_each_round(draw):
    runs = [one_round(drawing(draw), 3, round=round, partition=index) for round in (1, 2) for index in (0, 1)]
    assert [len(set(models)) for models in zip(*runs, strict=True)] == [1, 4]


@GENERATORS
@pytest.mark.parametrize(("seed", "fixed_seeds"), [(None, True), (3, False)])
def test_nothing_is_seeded_without_a_seed_or_the_consent_of_the_site(draw, seed, fixed_seeds):
    one, other = (one_round(drawing(draw), seed, fixed_seeds=fixed_seeds) for _ in range(2))
    assert len({*one, *other}) == 4


def test_a_site_keeps_its_own_seeds_without_a_warning():
    context = context_with(0, fixed_seeds=False)
    assert context.seed is None
    assert not context.warnings.messages
