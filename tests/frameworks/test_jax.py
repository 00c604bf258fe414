"""JaxLearner against loops written out with Optax."""

import re
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import ml_dtypes
import numpy as np
import pandas as pd
import pytest
from safetensors.numpy import save_file
from sklearn.metrics import f1_score

from metisfl.metrics.pooled import values_of
from metisfl_learner import LearnerContext, TaskCancelled, TrainingTask
from metisfl_learner.learner import Progress
from tests.support.doc_pages import ROOT
from tests.support.held_states import check_large_state, make_states_large

jax = pytest.importorskip("jax", reason="needs the extra jax")
optax = pytest.importorskip("optax", reason="needs the extra jax")
nnx = pytest.importorskip("flax.nnx", reason="needs the extra jax")
jnp = jax.numpy

from metisfl_learner.adapters.jax import JaxLearner, load_model, load_params  # noqa: E402
from metisfl_learner.adapters.jax.devices import record_devices  # noqa: E402

Context = Callable[..., LearnerContext]
RANDOM = np.random.default_rng(3)
X = RANDOM.normal(size=(23, 4)).astype(np.float32)
Y = RANDOM.integers(0, 3, 23)


def parameters() -> Any:
    random = np.random.default_rng(5)
    layers = [
        {"kernel": random.normal(size=shape).astype(np.float32), "bias": np.zeros(shape[1], np.float32)}
        for shape in ((4, 6), (6, 3))
    ]
    return {"layers": layers, "scale": np.float32(1)}


def scores(params: Any, x: Any) -> Any:
    first, second = params["layers"]
    return (jax.nn.relu(x @ first["kernel"] + first["bias"]) @ second["kernel"] + second["bias"]) * params["scale"]


def loss(params: Any, x: Any, y: Any) -> Any:
    return optax.softmax_cross_entropy_with_integer_labels(scores(params, x), y).mean()


def accuracy(params: Any, x: Any, y: Any) -> Any:
    return {"accuracy": (scores(params, x).argmax(axis=1) == y).mean()}


def task(number: int = 1, **changes: Any) -> TrainingTask:
    given = {"epochs": 2, "batch_size": 5, "learning_rate": 0.1, "seed": number}
    return TrainingTask(round=number, **{**given, **changes})


def learner(context: LearnerContext, **changes: Any) -> JaxLearner:
    given = {"params": parameters(), "loss": loss, "optimizer": optax.sgd, "train": (X, Y), "test": (X, Y)}
    return JaxLearner(context, **{**given, **changes})


def stepping(optimizer: Any) -> Any:
    """A training step as one writes it with Optax."""

    @jax.jit
    def step(params: Any, memory: Any, x: Any, y: Any) -> Any:
        updates, memory = optimizer.update(jax.grad(loss)(params, x, y), memory, params)
        return optax.apply_updates(params, updates), memory

    return step


@pytest.mark.parametrize("optimizer", [optax.sgd, optax.adam(0.01)], ids=["learning rate of the task", "its own"])
def test_one_learner_trains_bit_for_bit_as_a_loop_with_optax(make_context: Context, optimizer: Any) -> None:
    mine = learner(make_context(), optimizer=optimizer)
    trained = mine.train(mine.initial_weights(), task())
    own = optimizer(0.1) if callable(optimizer) else optimizer
    step = stepping(own)
    params = jax.tree.map(jnp.asarray, parameters())
    memory = own.init(params)
    for batch in task().batches(len(X)):
        params, memory = step(params, memory, X[batch], Y[batch])
    assert list(trained.weights) == [
        "layers.0.bias", "layers.0.kernel", "layers.1.bias", "layers.1.kernel", "scale",
    ]  # fmt: skip
    for name, expected in zip(trained.weights, jax.tree.leaves(params), strict=True):
        assert trained.weights[name].tobytes() == np.asarray(expected).tobytes(), name
    assert trained.examples == 23
    assert trained.metrics["train_loss"] < float(loss(parameters(), X, Y))


def test_step_is_compiled_once_for_all_rounds_and_once_for_a_smaller_batch(make_context: Context) -> None:
    compiled = []

    def counted(params: Any, x: Any, y: Any) -> Any:
        compiled.append(len(x))  # runs only while JAX traces
        return loss(params, x, y)

    mine = learner(make_context(), loss=counted, metrics=accuracy)
    weights = mine.initial_weights()
    for number in range(1, 5):
        weights = mine.train(weights, task(number, learning_rate=0.1 / number)).weights
        mine.evaluate(weights)
    assert compiled == [5, 3]


def test_kept_optimiser_goes_on_in_a_new_process(make_context: Context, tmp_path: Path) -> None:
    """With its schedule and Adam's moments."""
    adam = optax.adam(optax.exponential_decay(0.01, transition_steps=10, decay_rate=0.5))
    context = replace(make_context(), state_dir=tmp_path)
    weights = learner(context).initial_weights()
    for number in (1, 2):
        weights = learner(context, optimizer=adam, keep_optimizer=True).train(weights, task(number)).weights

    params = jax.tree.map(jnp.asarray, parameters())
    memory = adam.init(params)
    step = stepping(adam)
    for batch in (*task(1).batches(len(X)), *task(2).batches(len(X))):
        params, memory = step(params, memory, X[batch], Y[batch])
    for name, expected in zip(weights, jax.tree.leaves(params), strict=True):
        assert weights[name] == pytest.approx(np.asarray(expected), abs=1e-6), name


def test_fedprox_and_scaffold_add_to_the_gradients(make_context: Context) -> None:
    mine = learner(make_context())
    start = mine.initial_weights()
    correction = {name: np.full(array.shape, 0.5, np.float32) for name, array in start.items()}
    result = mine.train(start, task(proximal_mu=2.0, correction=correction))
    received = parameters()
    params = received
    for batch in task().batches(len(X)):
        gradients = jax.grad(loss)(params, X[batch], Y[batch])
        params = jax.tree.map(lambda p, g, r: p - 0.1 * (g + 2 * (p - r) + 0.5), params, gradients, received)
    for name, expected in zip(result.weights, jax.tree.leaves(params), strict=True):
        assert result.weights[name] == pytest.approx(np.asarray(expected), abs=1e-6), name


def test_evaluation_is_exact_over_all_batches(make_context: Context, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("metisfl_learner.adapters.evaluation_size.EVALUATION_BATCH", 7)
    plain, measured = learner(make_context()), learner(make_context(), metrics=accuracy)
    start = plain.initial_weights()
    assert plain.evaluate(start).metrics["loss"] == pytest.approx(float(loss(parameters(), X, Y)))
    expected = np.mean(np.argmax(scores(parameters(), X), axis=1) == Y)
    assert measured.evaluate(start).metrics == {"accuracy": pytest.approx(expected)}
    assert measured.evaluate(start).examples == 23


def test_running_statistics_travel_as_not_trainable(make_context: Context) -> None:
    def with_state(params: Any, state: Any, x: Any, y: Any) -> Any:
        return loss(params, x - state["mean"], y), {"mean": 0.5 * state["mean"] + 0.5 * x.mean(axis=0)}

    mine = learner(make_context(), loss=with_state, state={"mean": np.zeros(4, np.float32)})
    assert mine.not_trainable == ["state.mean"]
    start = mine.initial_weights()
    trained = mine.train(start, task()).weights
    mean = np.zeros(4)
    for batch in task().batches(len(X)):
        mean = 0.5 * mean + 0.5 * X[batch].mean(axis=0)
    assert trained["state.mean"] == pytest.approx(mean, abs=1e-6)
    assert mine.evaluate(trained).metrics["loss"] == pytest.approx(
        float(loss(load_model(parameters(), None, trained)[0], X - trained["state.mean"], Y)), rel=1e-5
    )


def test_random_numbers_differ_by_step_and_repeat_with_the_task(make_context: Context) -> None:
    def noisy(params: Any, batch: Any, rng: Any) -> Any:
        return loss(params, batch["x"] + jax.random.normal(rng, batch["x"].shape), batch["y"])

    mine = learner(make_context(), loss=noisy, train={"x": X, "y": Y}, test={"x": X, "y": Y})
    start = mine.initial_weights()
    first, again, other = (mine.train(start, task(seed=seed)).weights["scale"] for seed in (1, 1, 2))
    assert first == again != other


@pytest.mark.parametrize("dtype", [np.float16, ml_dtypes.bfloat16, np.float32])
def test_the_dtypes_of_a_stored_model_are_kept(make_context: Context, dtype: Any) -> None:
    mine = learner(
        replace(make_context(), widens_16_bits=False),
        params=jax.tree.map(lambda leaf: leaf.astype(dtype), parameters()),
    )
    start = mine.initial_weights()
    trained = mine.train(start, task()).weights
    assert {array.dtype for array in (*start.values(), *trained.values())} == {np.dtype(dtype)}


def test_errors_of_the_loss_are_found_before_training(make_context: Context) -> None:
    learner(make_context(), metrics=accuracy).check_one_batch()
    with pytest.raises(TypeError, match="scalar-output"):
        learner(make_context(), loss=lambda params, x, y: scores(params, x)).check_one_batch()


def test_lists_are_arrays(make_context: Context) -> None:
    mine = learner(make_context(), train=[X.tolist(), Y.tolist()], test=(X, Y.tolist()))
    assert (mine.train_examples, mine.test_examples) == (23, 23)
    mine.check_one_batch()


def test_cancelled_task_ends(make_context: Context) -> None:
    mine, progress = learner(make_context()), Progress()
    progress.cancel()
    with pytest.raises(TaskCancelled):
        mine.train(mine.initial_weights(), task(progress=progress))


@pytest.mark.parametrize(
    ("train", "message"),
    [((X, Y[:5]), "the train arrays must have one length; they have 5, 23"), ((X[:0], Y[:0]), "no training examples")],
)
def test_unusable_data_are_refused(make_context: Context, train: Any, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        learner(make_context(), train=train)


def with_dropout(context: LearnerContext) -> JaxLearner:
    rngs = nnx.Rngs(0)
    model = nnx.Sequential(nnx.Dropout(0.5, rngs=rngs), nnx.Linear(4, 3, rngs=rngs))
    graph, params, state = nnx.split(model, nnx.Param, ...)

    def dropout_loss(params: Any, state: Any, x: Any, y: Any) -> Any:
        model = nnx.merge(graph, params, state, copy=True)
        value = optax.softmax_cross_entropy_with_integer_labels(model(x), y).mean()
        return value, nnx.state(model, nnx.Not(nnx.Param))

    return learner(context, params=params, loss=dropout_loss, state=state)


def test_nnx_dropout_repeats_with_the_task_and_differs_between_learners(make_context: Context) -> None:
    mine, other = (with_dropout(make_context(index, 2)) for index in range(2))
    start = mine.initial_weights()
    bias, kernel = start  # Neither the key nor its counter is sent.
    first, again, elsewhere = (each.train(start, task(batch_size=23)).weights for each in (mine, mine, other))
    assert list(first) == [bias, kernel]
    assert np.array_equal(first[kernel], again[kernel])
    assert not np.allclose(first[kernel], elsewhere[kernel])


@pytest.mark.parametrize(
    "create_key",
    [jax.random.key, jax.random.PRNGKey, lambda seed: jax.random.split(jax.random.key(seed), 3)],
    ids=["typed", "raw", "array"],
)
def test_keys_in_the_state_are_new_in_each_task(make_context: Context, create_key: Any) -> None:
    def draw(params: Any, state: Any, x: Any, y: Any) -> Any:
        key = state["key"][-1] if state["key"].shape == (3,) else state["key"]
        return params * jax.random.normal(key), state

    mine = learner(make_context(), params=np.float32(0), loss=draw, state={"key": create_key(0)})
    first, second = (mine.train(mine.initial_weights(), task(number, steps=1)).weights for number in (1, 2))
    assert list(first) == ["params"]
    assert first["params"] != second["params"]


def with_constant_state(params: Any, state: Any, x: Any, y: Any) -> Any:
    return loss(params, x * state, y), state


WARM_UP = optax.adam(optax.linear_schedule(0, 0.1, 100))


@pytest.mark.parametrize(
    ("create", "reasons"),
    [
        (learner, []),
        (partial(learner, loss=with_constant_state, state=np.float32(2)), []),
        (with_dropout, ["EvaluatedInTrainingMode"]),
        (partial(learner, loss=lambda params, x, y, rng: loss(params, x, y)), ["EvaluatedInTrainingMode"]),
        (partial(learner, loss=lambda params, x, y, rng: loss(params, x, y), metrics=accuracy), []),
        (partial(learner, optimizer=WARM_UP), []),
        (partial(learner, params={**parameters(), "batch_stats": X[0]}), ["StatisticsInParameters"]),
    ],
)
def test_warnings(make_context: Context, warned: list[str], create: Any, reasons: list[str]) -> None:
    create(make_context()).check_one_batch()
    assert warned == reasons


def test_loading_only_the_parameters_of_a_model_with_state_warns(make_context: Context) -> None:
    weights = learner(make_context(), loss=with_constant_state, state=np.float32(2)).initial_weights()
    assert load_model(parameters(), np.float32(0), weights)[1] == load_params(np.float32(0), weights, "state") == 2
    with pytest.warns(UserWarning, match="load_model"):
        assert load_params(parameters(), weights)["scale"] == 1


def test_loading_into_another_model_is_refused() -> None:
    with pytest.raises(ValueError, match="has no tensor 'bias'"):
        load_params({"bias": X[0]}, {"kernel": X})
    with pytest.raises(ValueError, match=r"'bias' has shape \(23, 4\) in the trained model, not \(4,\)"):
        load_params({"bias": X[0]}, {"bias": X})


@pytest.mark.parametrize("narrow", [np.float16, ml_dtypes.bfloat16])
def test_16_bits_train_like_float32(make_context: Context, narrow: Any) -> None:
    results = []
    for dtype in (narrow, np.float32):
        params = jax.tree.map(lambda leaf, dtype=dtype: leaf.astype(narrow).astype(dtype), parameters())
        mine = learner(make_context(), params=params, optimizer=optax.adam(1e-5))
        results.append(mine.train(mine.initial_weights(), task()).weights)
    for name, expected in results[1].items():
        np.testing.assert_array_equal(results[0][name], expected, strict=True)


def test_large_activations_are_evaluated_in_batches_of_the_trainings_size(make_context: Context) -> None:
    sizes = set()

    def wide(params: Any, x: Any, y: Any) -> Any:
        sizes.add(len(x))
        return {"mean": jax.jit(lambda x: (x[:, :1] * jnp.ones(2**18)).max(axis=1))(x).mean()}

    mine = learner(make_context(), metrics=wide)
    evaluation = mine.evaluate_before_training(mine.initial_weights(), task())
    assert max(sizes) == 5
    assert evaluation.metrics["mean"] == pytest.approx(X[:, 0].mean())


def test_metrics_with_weights_are_exact_over_batches(make_context: Context, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("metisfl_learner.adapters.evaluation_size.EVALUATION_BATCH", 2)

    def masked(params: Any, x: Any, y: Any) -> Any:
        return {"mean": (x[:, 0].mean(where=y == 1), (y == 1).sum())}

    mine = learner(make_context(), metrics=masked)
    mine.check_one_batch()
    assert mine.evaluate(mine.initial_weights()).metrics["mean"] == pytest.approx(X[Y == 1, 0].mean())


def test_batches_with_an_undefined_metric_are_left_out(make_context: Context, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("metisfl_learner.adapters.evaluation_size.EVALUATION_BATCH", 1)
    mine = learner(make_context(), metrics=lambda params, x, y: {"mean": x[:, 0].mean(where=y == 1)})
    evaluation = mine.evaluate(mine.initial_weights())
    assert evaluation.metrics["mean"] == pytest.approx(X[Y == 1, 0].mean())
    assert evaluation.metric_examples == {"mean": (Y == 1).sum()}


def test_metric_for_each_example_is_refused(make_context: Context) -> None:
    with pytest.raises(ValueError, match="metric 'right' must be the mean over a batch"):
        learner(make_context(), metrics=lambda params, x, y: {"right": y == 1}).check_one_batch()


@pytest.mark.parametrize("width", [3, 1])
def test_pooled_metrics_of_logits(make_context: Context, width: int) -> None:
    labels, kernel = Y if width == 3 else Y % 2, np.linspace(-1, 1, 4 * width, dtype=np.float32).reshape(4, width) ** 3
    names, data = ["f1", "perplexity"][:width], (X, labels)
    options = {"pooled_metrics": names, "predict": lambda p, x, y: (x @ p["w"] if width > 1 else x @ p["w"] > 0, y)}
    learner = JaxLearner(make_context(), {"w": kernel}, lambda p, x, y: p["w"].sum(), optax.sgd, data, data, **options)
    learner.check_one_batch()
    logits = X @ kernel
    if width == 1:
        expected = {"f1": f1_score(labels, logits > 0)}
    else:
        entropy = optax.softmax_cross_entropy_with_integer_labels(logits, labels).mean()
        expected = {"f1": f1_score(labels, logits.argmax(1), average="macro"), "perplexity": float(np.exp(entropy))}
    assert values_of(learner.evaluate({"w": kernel}).sums) == pytest.approx(expected, rel=1e-5)


def test_columns_of_data_frames_are_declared(make_context: Context) -> None:
    table = pd.DataFrame(X, columns=list("abcd"))
    assert learner(make_context(), train=(table, Y)).input_names == {"columns": list("abcd")}
    assert not learner(make_context()).input_names
    with pytest.raises(ValueError, match="test has other columns than train: another order, with 'd' at index 0"):
        learner(make_context(), train=(table, Y), test=(table.iloc[:, ::-1], Y))


@pytest.mark.parametrize(("keep", "steps_of_schedule"), [(None, [3, 4, 5]), (False, [0, 1, 2])])
def test_a_schedule_continues_in_the_next_round_by_default(make_context: Context, keep, steps_of_schedule) -> None:
    optimizer, rows = optax.sgd(lambda step: 1.0 * step), (np.ones(3, np.float32),)
    site = JaxLearner(make_context(), np.float32([0]), lambda w, x: w[0], optimizer, rows, rows, keep_optimizer=keep)
    start = site.initial_weights()
    site.train(start, task(1, epochs=1, batch_size=1))
    (trained,) = site.train(start, task(2, epochs=1, batch_size=1)).weights.values()
    assert trained == [-sum(steps_of_schedule)]


def test_another_optimizer_does_not_get_kept_state_of_the_same_shapes(make_context: Context, tmp_path: Path) -> None:
    def train(optimizer: Any, folder: Path) -> tuple[Any, list[str]]:
        context = replace(make_context(), state_dir=folder)
        learner = JaxLearner(context, parameters(), loss, optimizer, (X, Y), (X, Y), keep_optimizer=True)
        return learner.train(learner.initial_weights(), task()).weights, list(context.warnings.messages)

    train(optax.sgd(0.1, momentum=0.9), tmp_path / "used")
    (found, warned), (expected, _) = (train(optax.rmsprop(0.01), tmp_path / name) for name in ("used", "new"))
    assert warned == ["OptimizerChanged", "SettingIgnored"]  # The optimiser does not use the task's rate.
    np.testing.assert_equal(found, expected)


@pytest.mark.parametrize(("device", "warns"), [("", True), ("cuda:0", True), ("cpu", False)])
def test_the_cpu_beside_a_gpu_gets_a_warning(
    make_context: Context, monkeypatch: pytest.MonkeyPatch, device: str, warns: bool
) -> None:
    monkeypatch.setattr("metisfl_learner.context.devices.visible_gpus", lambda environment: ["0"])
    learner = JaxLearner(make_context(device=device), parameters(), loss, optax.sgd, (X, Y), (X, Y))
    assert ("GpuNotUsed" in learner.context.warnings.messages) == warns


def test_the_guides_batch_norm_trains_and_loads_its_statistics(make_context: Context, tmp_path: Path) -> None:
    section = (ROOT / "docs/learners/frameworks.md").read_text().partition("### BatchNorm with NNX")[2]
    code = re.findall(r"```python\n(.*?)```", section, re.DOTALL)[0]
    random = np.random.default_rng(0)
    x = random.normal(3, 2, size=(40, 64)).astype(np.float32)
    y = random.integers(0, 10, 40)
    guide = {"load_share": lambda partition: ((x, y), (x, y))}
    exec(code, guide)
    site = guide["DigitsLearner"](make_context())
    start = site.initial_weights()

    trained = site.train(start, task(epochs=1, batch_size=40)).weights

    hidden = x @ start["layers.0.kernel.value"] + start["layers.0.bias.value"]
    mean = 0.1 * hidden.mean(axis=0)
    variance = 0.9 + 0.1 * hidden.var(axis=0)
    np.testing.assert_allclose(trained["state.layers.1.mean.value"], mean, atol=1e-4)
    np.testing.assert_allclose(trained["state.layers.1.var.value"], variance, atol=1e-4)

    hidden = x @ trained["layers.0.kernel.value"] + trained["layers.0.bias.value"]
    normalised = (hidden - mean) / np.sqrt(variance + 1e-5)
    activations = np.maximum(normalised * trained["layers.1.scale.value"] + trained["layers.1.bias.value"], 0)
    logits = activations @ trained["layers.3.kernel.value"] + trained["layers.3.bias.value"]
    assert site.evaluate(trained).metrics["accuracy"] == pytest.approx((logits.argmax(axis=1) == y).mean())
    save_file(dict(trained), tmp_path / "model.safetensors")
    np.testing.assert_allclose(guide["trained_model"](tmp_path / "model.safetensors")(x), logits, atol=1e-3)


@pytest.mark.parametrize("change", [0.0, 0.5])
def test_training_after_an_evaluation_starts_from_the_weights_that_it_gets(
    make_context: Context, change: float
) -> None:
    mine = learner(make_context())
    weights = {name: np.array(array) for name, array in mine.initial_weights().items()}
    mine.evaluate_before_training(weights, task())
    weights["layers.1.bias"][0] += change

    trained = mine.train(weights, task()).weights

    for name, expected in learner(make_context()).train(weights, task()).weights.items():
        np.testing.assert_array_equal(trained[name], expected)


def test_only_whole_numbers_are_the_classes_of_the_examples(make_context: Context) -> None:
    assert learner(make_context()).train_labels().tolist() == Y.tolist()
    assert learner(make_context(), train=(X, X[:, 0])).train_labels() is None


@pytest.mark.parametrize(("peaks", "expected"), [([900, 200, 300], 300), ([900, None, None], None)])
def test_the_peak_memory_is_the_highest_of_the_models_own_gpus(
    make_context: Context, monkeypatch: pytest.MonkeyPatch, peaks: list[int | None], expected: int | None
) -> None:
    class Gpu:
        platform, device_kind = "gpu", "L4"

        def __init__(self, number: int) -> None:
            self.id = number

        def __str__(self) -> str:
            return f"cuda:{self.id}"

        def memory_stats(self) -> dict[str, Any] | None:
            return {"peak_bytes_in_use": peaks[self.id]} if peaks[self.id] else None

    gpus = [Gpu(number) for number in range(3)]
    monkeypatch.setattr(jax, "local_devices", lambda backend: gpus)
    record_devices(context := make_context(), [gpus[2], gpus[1]])
    placement = context.placement
    assert (placement.device, placement.name, placement.peak_memory()) == ("cuda:1, cuda:2", "L4", expected)


@pytest.mark.parametrize("optimizer", [optax.adam, optax.contrib.schedule_free_adamw], ids=["Adam", "weight copies"])
def test_a_large_state_stays_in_memory(make_context: Context, tmp_path: Path, monkeypatch: Any, optimizer: Any) -> None:
    class Site(JaxLearner):
        def __init__(self, context: LearnerContext) -> None:
            super().__init__(context, parameters(), loss, optimizer(0.05), (X, Y), (-X, Y), keep_optimizer=True)

    make_states_large(monkeypatch)
    check_large_state(Site, make_context, tmp_path)
