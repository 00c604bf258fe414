"""Shared noise with Transformers and JAX."""

import numpy as np
import optax
import pytest
from peft import LoraConfig, get_peft_model

from metisfl.shared_noise import SharedStep
from metisfl_learner.adapters.jax import JaxLearner
from metisfl_learner.adapters.transformers import TransformersLearner
from tests.frameworks.transformers_samples import classifier, texts
from tests.support.shared_noise import PERSONS, ROWS, check_share, trained


@pytest.mark.parametrize(("persons", "optimizer"), [(None, optax.sgd), (PERSONS, optax.adam)])
def test_jax_submits_the_clipped_sum(persons, optimizer, tmp_path, notes):
    def create(context):
        rows, weights = ROWS.astype(np.float32), {"w": np.zeros(ROWS.shape[1], np.float32)}
        return JaxLearner(context, weights, lambda at, x: (x @ at["w"]).mean(), optimizer, (rows,), (rows[:0],))

    check_share(create, ROWS, tmp_path, persons)
    assert ("without the learner's optimizer" in notes.text) == (optimizer is not optax.sgd)


def test_transformers_submit_the_clipped_gradients_of_their_adapters(tmp_path):
    def create(context):
        model = get_peft_model(classifier(), LoraConfig(r=2, target_modules=["query"]))
        return TransformersLearner(context, model, {"train": texts(1, labels=1), "test": texts(1, labels=1)})

    step = SharedStep(1, 1e-5, 2, 0.1)
    _, result = trained(create, tmp_path, step, clip_norm=1e-9)
    assert all("lora" in name for name in result.share.integers)
    values = np.concatenate([each.ravel() for each in result.share.integers.values()]) / step.levels
    assert np.linalg.norm(values) == pytest.approx(1, rel=1e-3)
