"""Differential privacy with Transformers and JAX."""

from contextlib import nullcontext
from dataclasses import replace

import jax
import ml_dtypes
import numpy as np
import optax
import pytest
import torch
from peft import LoraConfig, get_peft_model

from metisfl.differential_privacy.randomness import gaussian
from metisfl_learner.adapters.jax import JaxLearner, private_steps
from metisfl_learner.adapters.transformers import TransformersLearner
from metisfl_learner.private_training import PrivateTraining
from tests.frameworks.transformers_samples import classifier, language_model, texts
from tests.support.persons import check_persons, clipped_sum, step_sum
from tests.support.private_training import check_clipping, check_noise, step

RANDOM = np.random.default_rng(0)
X, Y = RANDOM.normal(size=(70, 600)).astype(np.float32), RANDOM.integers(0, 3, 70)


@pytest.fixture
def context(make_context):
    return replace(make_context(), private_training=True)


@pytest.mark.filterwarnings("ignore:fan_in_fan_out")
@pytest.mark.parametrize(
    ("base", "layers", "columns", "batched"),
    [
        (language_model, ["c_attn"], {}, True),
        (classifier, ["query", "value"], {"labels": 1}, True),
        (language_model, None, {}, None),
    ],
)
def test_transformers_clip_the_gradient_of_each_text(context, base, layers, columns, batched):
    def model():
        made = base()
        for module in made.modules():
            if isinstance(module, torch.nn.Dropout):
                module.p = 0.0
        return (
            made
            if layers is None
            else get_peft_model(made, LoraConfig(r=2, target_modules=layers, init_lora_weights=False))
        )

    train = texts(6, **columns)
    reference, expected = model(), 0.0
    parameters = [p for p in reference.parameters() if p.requires_grad]
    for text in train:
        loss = reference(**{name: torch.tensor([value]) for name, value in text.items()}).loss
        flat = torch.cat([each.ravel() for each in torch.autograd.grad(loss, parameters)]).double().numpy()
        expected += flat * min(1, 0.01 / np.linalg.norm(flat))
    learner = TransformersLearner(
        context, model(), {"train": train, "test": train}, optimizer=torch.optim.SGD, keep_optimizer=False
    )
    learner.check_one_batch()
    assert step(learner, clip=0.01)[: len(expected)] == pytest.approx(expected, abs=2e-6)
    assert batched in (None, learner._private_gradients.is_batched)


def test_dropout_does_not_keep_opacus_from_being_used(context):
    model = get_peft_model(classifier(), LoraConfig(task_type="SEQ_CLS", r=2, lora_dropout=0.1))
    learner = TransformersLearner(context, model, texts(20, labels=1))
    learner.check_one_batch()
    assert learner._private_gradients.is_batched
    assert step(learner, noise=1, rate=0.3, steps=3).all()


def cross_entropy(params, x, y):
    return optax.softmax_cross_entropy_with_integer_labels(x @ params["w"], y).mean()


def linear(context, x=X, y=Y):
    learner = JaxLearner(context, {"w": np.zeros((600, 3), np.float32)}, cross_entropy, optax.sgd, (x, y), (x, y))
    learner.check_one_batch()
    return learner


def test_jax_clips_each_example_and_ignores_one_that_is_not_finite(context):
    gradients = (X[:, :, None] * (1 / 3 - np.eye(3)[Y])[:, None, :]).reshape(len(X), -1)
    expected = np.minimum(1, 20 / np.linalg.norm(gradients, axis=1)) @ gradients
    assert step(linear(context), clip=20) == pytest.approx(expected, abs=1e-3)
    for value, most in ((np.nan, 1e-2), (1e6, 20.01)):
        more = linear(context, np.vstack([X, np.full((1, 600), value, np.float32)]), np.append(Y, 0))
        assert np.linalg.norm(step(more, clip=20) - expected) <= most


@pytest.mark.parametrize(("dtype", "precision"), [(np.float32, 1e-5), (np.float16, 5e-3), (ml_dtypes.bfloat16, 2e-2)])
def test_jax_clips_gradients_of_all_magnitudes(context, dtype, precision):
    def learner(x):
        params = {"w": np.zeros(x.shape[1], dtype)}
        return JaxLearner(context, params, lambda params, x: (x @ params["w"]).mean(), optax.sgd, (x,), (x,))

    check_clipping(learner, dtype, precision)


def cox(params, x, y):
    scores = x @ params["w"][:, 0]
    return ((jax.lax.cumlogsumexp(scores) - scores) * (y > 0)).mean()


def weighted_with_penalty(params, x, y):
    each = optax.softmax_cross_entropy_with_integer_labels(x @ params["w"], y)
    return (each * (1 + y)).sum() / (1 + y).sum() + (params["w"] ** 2).sum()


@pytest.mark.parametrize(
    ("loss", "refused"),
    [(cox, True), (lambda *all: cox(*all) + cross_entropy(*all), True), (weighted_with_penalty, False)],
)
def test_jax_refuses_a_loss_that_compares_examples(context, loss, refused):
    learner = JaxLearner(context, {"w": np.zeros((600, 3), np.float32)}, loss, optax.sgd, (X, Y), (X, Y))
    with pytest.raises(ValueError, match="the loss compares the examples") if refused else nullcontext():
        learner.check_one_batch()


def test_jax_adds_noise(context):
    check_noise(linear(context))


@pytest.mark.parametrize("changes", [False, True])
def test_jax_allows_random_keys_in_the_state_and_refuses_running_statistics(context, changes):
    def loss(params, state, x, y):
        kept = jax.random.bernoulli(state["key"], 0.9, x.shape)
        return cross_entropy(params, x * kept, y), state | ({"mean": x.mean()} if changes else {})

    state = {"key": jax.random.key(0), "mean": np.float32(0)}
    learner = JaxLearner(context, {"w": np.zeros((600, 3), np.float32)}, loss, optax.sgd, (X, Y), (X, Y), state=state)
    if changes:
        with pytest.raises(ValueError, match="the loss changes `state`"):
            learner.check_one_batch()
    else:
        learner.check_one_batch()
        assert step(learner).any()


def test_jax_clips_the_mean_gradient_of_each_person(context):
    def of_rows(x):
        params = {"w": np.zeros(x.shape[1], np.float32)}
        return JaxLearner(context, params, lambda params, x: (x @ params["w"]).mean(), optax.sgd, (x,), (x,))

    check_persons(of_rows)


def test_transformers_clip_the_mean_gradient_of_each_person(context):
    model = get_peft_model(classifier(), LoraConfig(r=2, target_modules=["query"], init_lora_weights=False))
    for module in model.modules():
        if isinstance(module, torch.nn.Dropout):
            module.p = 0.0
    train, ids, gradients = texts(6, labels=1), np.array([0, 1, 0, 2, 0, 1]), []
    for text in train:
        loss = model(**{name: torch.tensor([value]) for name, value in text.items()}).loss
        each = torch.autograd.grad(loss, [p for p in model.parameters() if p.requires_grad])
        gradients.append(torch.cat([part.ravel() for part in each]).numpy())
    learner = TransformersLearner(
        context, model, {"train": train, "test": train}, optimizer=torch.optim.SGD, keep_optimizer=False
    )
    expected = clipped_sum(gradients, ids, 0.01)
    assert step_sum(learner, ids, clip=0.01)[: len(expected)] == pytest.approx(expected, abs=2e-6)


def test_jax_computes_the_same_noise_on_the_models_device(context, monkeypatch):
    """The CPU takes the place of a GPU."""
    words = np.random.default_rng(0).integers(-(2**63), 2**63, (4, 1803))
    monkeypatch.setattr(private_steps, "_PLATFORMS_FOR_NOISE", ("cpu",))
    monkeypatch.setattr(PrivateTraining, "noise_words", lambda _, count: np.array_split(words[:, :count], 2, axis=1))
    params = {"b": np.zeros(3, np.float32), "w": np.zeros((600, 3), np.float32)}
    learner = JaxLearner(context, params, cross_entropy, optax.sgd, (X, Y), (X, Y))
    assert step(learner, noise=3, clip=0.5, rate=1e-12) == pytest.approx(1.5 * gaussian(words), rel=1e-6)
