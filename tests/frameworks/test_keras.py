"""KerasLearner against `fit` as one calls it oneself, on the backend that KERAS_BACKEND names."""

from collections.abc import Callable
from dataclasses import replace
from itertools import product
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from sklearn.metrics import f1_score, r2_score

from metisfl.metrics.pooled import values_of
from metisfl.wire.input_names import InputNames
from metisfl.wire.model_files import Model
from metisfl_learner import LearnerContext, TaskCancelled, TrainingTask
from metisfl_learner.checks.ignored_settings import DEFAULT_LEARNING_RATE
from metisfl_learner.learner import Progress
from metisfl_learner.privacy.rules import PolicyError
from tests.conformance import rounds
from tests.support.clinical import calibration_error, harrells_c
from tests.support.faults import accepting, stops
from tests.support.held_states import check_large_state, make_states_large
from tests.support.model_statistics import SITES, first_version

keras = pytest.importorskip("keras", reason="needs the extra keras")

from metisfl_learner.adapters.keras import KerasLearner, load_weights  # noqa: E402
from metisfl_learner.adapters.keras.batches import TrainingData  # noqa: E402
from metisfl_learner.adapters.keras.epochs import Position, spans  # noqa: E402
from metisfl_learner.adapters.keras.evaluation_size import batch_size  # noqa: E402
from metisfl_learner.adapters.keras.metrics import numbers  # noqa: E402
from metisfl_learner.adapters.keras.names import input_names  # noqa: E402

# Keras' own, with PyTorch and NumPy 2.
pytestmark = pytest.mark.filterwarnings("ignore:__array__ implementation doesn't accept a copy:DeprecationWarning")

Context = Callable[..., LearnerContext]
RANDOM = np.random.default_rng(3)
X = RANDOM.normal(size=(23, 4)).astype(np.float32)
Y = RANDOM.integers(0, 3, 23)


@pytest.fixture
def make_context(make_context: Context) -> Context:
    """Contexts in which a model may keep its compiled learning rate, whatever the tasks say."""
    return lambda *place, **parameters: accepting(make_context(*place, **parameters), "SettingOverridden")


def compiled(*more: Any, **changes: Any) -> Any:
    keras.utils.set_random_seed(5)
    layers = [keras.layers.Dense(6, "relu"), *more, keras.layers.Dense(3)]
    model = keras.Sequential([keras.Input((4,)), *layers])
    loss = keras.losses.SparseCategoricalCrossentropy(from_logits=True)
    # TensorFlow takes seconds to compile each model.
    eagerly = keras.backend.backend() == "tensorflow"
    given = {"optimizer": keras.optimizers.SGD(0.1), "loss": loss, "metrics": ["accuracy"], "run_eagerly": eagerly}
    model.compile(**{**given, **changes})
    return model


def task(number: int = 1, **changes: Any) -> TrainingTask:
    given = {"epochs": 2, "batch_size": 5, "learning_rate": 0.1, "seed": number}
    return TrainingTask(round=number, **{**given, **changes})


def fit_in_order(model: Any, given: TrainingTask, **options: Any) -> None:
    rows = np.concatenate(list(given.batches(len(X))))
    for epoch in np.split(rows, given.epochs):
        model.fit(X[epoch], Y[epoch], batch_size=given.batch_size, shuffle=False, verbose=0, **options)


class Batches(keras.utils.PyDataset):
    def __len__(self) -> int:
        return 5

    def __getitem__(self, number: int) -> Any:
        return X[5 * number : 5 * number + 5], Y[5 * number : 5 * number + 5]


@pytest.mark.parametrize("optimizer", ["sgd", "adam"])
def test_one_learner_trains_bit_for_bit_as_fit_does(make_context: Context, optimizer: str) -> None:
    context = make_context()
    learner = KerasLearner(
        context, compiled(keras.layers.BatchNormalization(), optimizer=optimizer, run_eagerly=False), (X, Y), (X, Y)
    )
    assert learner.not_trainable == ["batch_normalization/moving_mean", "batch_normalization/moving_variance"]
    learner.check_one_batch()
    result = learner.train(learner.initial_weights(), task())
    model = compiled(keras.layers.BatchNormalization(), optimizer=optimizer, run_eagerly=False)
    fit_in_order(model, task())
    assert len(result.weights) == len(model.weights) == 8
    for (name, array), expected in zip(result.weights.items(), model.get_weights(), strict=True):
        assert array.tobytes() == expected.tobytes(), name
    assert (result.examples, result.batches) == (23, 10)
    loss, accuracy = model.evaluate(X, Y, verbose=0)
    assert learner.evaluate(result.weights).metrics == pytest.approx({"loss": loss, "accuracy": accuracy}, rel=1e-5)


def test_names_do_not_depend_on_other_models(make_context: Context) -> None:
    """Keras numbers layers through all models of a process."""
    names = ["dense/kernel", "dense/bias", "dense_1/kernel", "dense_1/bias"]
    for _ in range(2):
        assert list(KerasLearner(make_context(), compiled(), (X, Y), (X, Y)).initial_weights()) == names


def test_steps_end_training_in_the_middle_of_an_epoch(make_context: Context) -> None:
    learner = KerasLearner(make_context(), compiled(), (X, Y), (X, Y))
    start = learner.initial_weights()
    result = learner.train(start, task(epochs=2, steps=7))
    assert result.batches == 7
    assert learner.train(start, task(epochs=2, steps=7)).weights["dense/kernel"].tobytes() == (
        result.weights["dense/kernel"].tobytes()
    )
    assert learner.train(start, task(epochs=2, steps=8)).weights["dense/kernel"].tobytes() != (
        result.weights["dense/kernel"].tobytes()
    )


@pytest.mark.parametrize("scaled", [False, True], ids=["plain loss", "scaled loss"])
def test_fedprox_and_scaffold_add_to_the_gradients(make_context: Context, scaled: bool) -> None:
    optimizer = keras.optimizers.SGD(0.7)
    if scaled:
        optimizer = keras.optimizers.LossScaleOptimizer(optimizer, initial_scale=64)
    model = keras.Sequential([keras.Input((4,)), keras.layers.Dense(1, use_bias=False)])
    model.compile(optimizer, "mse")
    targets = X @ np.array([[1], [-2], [3], [0]], np.float32)
    learner = KerasLearner(make_context(), model, (X, targets), (X, targets))
    start = learner.initial_weights()
    plain = learner.train(start, task(batch_size=23, learning_rate=0.1)).weights
    correction = {"dense/kernel": np.array([[0.5], [0], [-0.5], [1]], np.float32)}
    for mu in (2.0, 0.5):
        w = received = start["dense/kernel"].astype(np.float64)
        for _ in range(3):
            gradient = 2 * X.T @ (X @ w - targets) / 23
            w = w - 0.1 * (gradient + mu * (w - received) + correction["dense/kernel"])
        given = task(epochs=3, batch_size=23, proximal_mu=mu, correction=correction)
        assert learner.train(start, given).weights["dense/kernel"] == pytest.approx(w, abs=1e-5)
    # They are gone with their task.
    again = learner.train(start, task(batch_size=23, learning_rate=0.1)).weights
    assert again["dense/kernel"] == pytest.approx(plain["dense/kernel"], abs=1e-6)


def test_learning_rate_is_the_models_own_unless_that_of_the_task_is_asked_for(make_context: Context) -> None:
    own, of_task = (
        KerasLearner(make_context(), compiled(), (X, Y), (X, Y), learning_rate_of_task=asked) for asked in (False, True)
    )
    start = own.initial_weights()
    still = {"learning_rate": 0.0}
    assert np.array_equal(of_task.train(start, task(**still)).weights["dense/kernel"], start["dense/kernel"])
    assert not np.array_equal(own.train(start, task(**still)).weights["dense/kernel"], start["dense/kernel"])


def test_optimiser_starts_each_task_anew_unless_it_is_kept(make_context: Context) -> None:
    for keep in (False, True):
        learner = KerasLearner(make_context(), compiled(optimizer="adam"), (X, Y), (X, Y), keep_optimizer=keep)
        start = learner.initial_weights()
        first, second = (learner.train(start, task()).weights["dense/kernel"] for _ in range(2))
        assert np.array_equal(first, second) == (not keep)


def test_kept_optimiser_outlives_the_process(make_context: Context, tmp_path: Path) -> None:
    stored = replace(make_context(), state_dir=tmp_path)
    one, before, after = (
        KerasLearner(context, compiled(optimizer="adam"), (X, Y), (X, Y), keep_optimizer=True)
        for context in (make_context(), stored, stored)
    )
    start = one.initial_weights()
    expected = one.train(one.train(start, task(1)).weights, task(2)).weights
    restarted = after.train(before.train(start, task(1)).weights, task(2)).weights
    assert all(np.array_equal(restarted[name], expected[name]) for name in start)


def test_random_layers_repeat_with_the_task_and_differ_between_learners(make_context: Context) -> None:
    learners = [
        KerasLearner(make_context(index, 2), compiled(keras.layers.Dropout(0.5)), (X, Y), (X, Y)) for index in range(2)
    ]
    for learner in learners:
        learner.check_one_batch()  # as in a federation; what is built in the first `fit` may draw random numbers
    start = learners[0].initial_weights()
    assert not any("seed" in name for name in start)
    first, again = (learners[0].train(start, task(batch_size=23)).weights["dense/kernel"] for _ in range(2))
    assert np.array_equal(first, again)
    assert not np.array_equal(first, learners[1].train(start, task(batch_size=23)).weights["dense/kernel"])


@pytest.mark.parametrize("dtype", ["float16", "bfloat16", "float32", "float64"])
def test_the_dtypes_of_a_stored_model_are_kept(make_context: Context, dtype: str) -> None:
    if dtype == "float64" and keras.backend.backend() == "jax":
        pytest.skip("JAX has float64 only if it is told so before anything else")
    model = keras.Sequential([keras.Input((4,)), keras.layers.Dense(3, dtype=dtype)])
    model.compile(optimizer="sgd", loss=keras.losses.SparseCategoricalCrossentropy(from_logits=True))
    learner = KerasLearner(replace(make_context(), widens_16_bits=False), model, (X, Y), (X, Y))
    start = learner.initial_weights()
    trained = learner.train(start, task()).weights
    assert {array.dtype.name for array in (*start.values(), *trained.values())} == {dtype}
    load_weights(model, start)
    assert learner.initial_weights()["dense/kernel"].tobytes() == start["dense/kernel"].tobytes()


@pytest.mark.parametrize("dtype", ["float16", "bfloat16"])
def test_16_bits_learn_as_much_as_float32(make_context: Context, tmp_path: Path, dtype: str) -> None:
    def build(policy: str) -> keras.Model:
        frozen = keras.layers.Dense(4, dtype=policy, trainable=False)
        trained = [keras.layers.BatchNormalization(dtype=policy), keras.layers.Dense(3, dtype=policy)]
        model = keras.Sequential([keras.Input((4,)), frozen, *trained])
        model.compile(keras.optimizers.SGD(1e-4), keras.losses.SparseCategoricalCrossentropy(from_logits=True))
        model.optimizer.build(model.trainable_variables)
        return model

    keras.utils.set_random_seed(0)
    learner = KerasLearner(make_context(), build(dtype), (X, Y), (X, Y))
    start = learner.initial_weights()
    trained = learner.train(start, task(epochs=3, batch_size=len(X))).weights
    assert trained["dense/kernel"].dtype.name == dtype

    plain = build("float32")
    plain.set_weights([array.astype(np.float32) for array in start.values()])
    plain.fit(X, Y, epochs=3, batch_size=len(X), verbose=0)
    change = plain.get_weights()[-2] - start["dense_1/kernel"]
    assert np.linalg.norm(trained["dense_1/kernel"] - plain.get_weights()[-2]) < 0.05 * np.linalg.norm(change)

    for_predictions = build(dtype)
    load_weights(for_predictions, trained)
    learner.export_model(trained, tmp_path)
    for model in (for_predictions, keras.saving.load_model(next(tmp_path.glob("*.keras")))):
        np.testing.assert_array_equal(model.get_weights()[-2], trained["dense_1/kernel"])


def test_data_sets_with_batches_of_their_own(make_context: Context) -> None:
    learner = KerasLearner(make_context(), compiled(), Batches(), Batches())
    assert (learner.train_examples, learner.test_examples) == (23, 23)
    result = learner.train(learner.initial_weights(), task())
    assert result.batches == 10
    loss = KerasLearner(make_context(), compiled(), (X, Y), (X, Y)).evaluate(result.weights).metrics["loss"]
    assert learner.evaluate(result.weights).metrics["loss"] == pytest.approx(loss, rel=1e-5)


def test_cancelled_task_ends_and_the_next_one_works(make_context: Context) -> None:
    progress = Progress()

    class Cancel(keras.callbacks.Callback):
        batches = 0

        def on_train_batch_begin(self, batch: int, logs: Any = None) -> None:
            self.batches += 1
            if self.batches == 3:
                progress.cancel()

    cancel = Cancel()
    learner = KerasLearner(make_context(), compiled(), (X, Y), (X, Y), [cancel])
    start = learner.initial_weights()
    with pytest.raises(TaskCancelled):
        learner.train(start, task(epochs=100, progress=progress))
    assert cancel.batches == 3
    again = learner.train(start, task()).weights
    fresh = KerasLearner(make_context(), compiled(), (X, Y), (X, Y)).train(start, task()).weights
    assert all(np.array_equal(again[name], fresh[name]) for name in start)


@pytest.mark.parametrize(
    ("train", "message"),
    [((X, Y[:5]), "the train arrays must have one length; they have 5, 23"), ((X[:0], Y[:0]), "no training examples")],
)
def test_unusable_data_are_refused(make_context: Context, train: Any, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        KerasLearner(make_context(), compiled(), train, (X, Y))


def test_data_that_do_not_fit_the_model_are_found_before_training(make_context: Context) -> None:
    KerasLearner(make_context(), compiled(), (X, Y), (X, Y)).check_one_batch()
    with pytest.raises(Exception, match=r"(?s)4.*3"):
        KerasLearner(make_context(), compiled(), (X, Y), (X[:, :3], Y)).check_one_batch()


def test_the_classes_of_arrays_are_known_and_those_of_a_data_set_are_not(make_context: Context) -> None:
    assert KerasLearner(make_context(), compiled(), (X, Y), (X, Y)).train_labels().tolist() == Y.tolist()
    assert learner_of(make_context(), Recorded([4, 4])).train_labels() is None


def test_model_must_be_compiled(make_context: Context) -> None:
    model = keras.Sequential([keras.Input((4,)), keras.layers.Dense(3)])
    with pytest.raises(ValueError, match=r"call model\.compile"):
        KerasLearner(make_context(), model, (X, Y), (X, Y))


def test_spans_have_each_step_once() -> None:
    for batch, length, steps in product(range(4), range(1, 5), range(1, 14)):
        first = 2 * length + min(batch, length)
        found = [
            (span.start.epoch + epoch) * length + span.start.batch + number
            for span in spans(Position(2, batch), length, 1, steps)
            for epoch, number in product(range(span.epochs), range(span.batches))
        ]
        assert found == list(range(first, first + steps))
    assert spans(Position(2, 1), 4, 3, None) == [(Position(3), 3, 4)]


def one_weight_per_example(kind: str, **options: Any) -> tuple[Any, Any]:
    """A model and 12 examples in batches of 2. Each use of an example halves the distance of its weight from 1."""
    x, y = np.eye(12, dtype=np.float32), np.ones((12, 1), np.float32)
    model = keras.Sequential([keras.Input((12,)), keras.layers.Dense(1, use_bias=False, kernel_initializer="zeros")])
    model.compile(keras.optimizers.SGD(0.5), "mse", **options)

    class Pairs(keras.utils.PyDataset):
        def __len__(self) -> int:
            return 6

        def __getitem__(self, number: int) -> Any:
            return x[2 * number : 2 * number + 2], y[:2]

    if kind == "DataLoader":
        data = pytest.importorskip("torch").utils.data
        return model, data.DataLoader(list(zip(x, y, strict=True)), batch_size=2)
    if kind == "tf.data":
        return model, pytest.importorskip("tensorflow").data.Dataset.from_tensor_slices((x, y)).batch(2)
    return model, Pairs() if kind == "PyDataset" else (x, y)


def uses(weights: Any) -> list[int]:
    return np.rint(-np.log2(1 - weights["dense/kernel"].ravel())).astype(int).tolist()


@pytest.mark.parametrize("kind", ["DataLoader", *["tf.data"] * (keras.backend.backend() == "tensorflow")])
def test_steps_continue_through_unshuffled_data_after_a_restart(
    make_context: Context, tmp_path: Path, kind: str
) -> None:
    context, weights = replace(make_context(), state_dir=tmp_path), None
    for number, steps in enumerate((2, 2, 9), start=1):
        learner = KerasLearner(context, *one_weight_per_example(kind), test=())
        result = learner.train(weights or learner.initial_weights(), task(number, steps=steps))
        weights = result.weights
        assert result.batches == steps
    assert uses(weights) == [3, 3] + [2] * 10


@pytest.mark.parametrize("kind", ["arrays", "PyDataset"])
def test_rounds_with_few_steps_use_other_examples(make_context: Context, kind: str) -> None:
    learner = KerasLearner(make_context(), *one_weight_per_example(kind), test=())
    weights = learner.initial_weights()
    for number in range(1, 7):
        weights = learner.train(weights, task(number, batch_size=2, steps=1)).weights
    assert sum(uses(weights)) == 12
    assert np.count_nonzero(uses(weights)) > 4


@pytest.mark.parametrize(("steps", "expected"), [(None, 12), (3, 3), (11, 11)])
def test_steps_per_execution_is_counted(make_context: Context, steps: int | None, expected: int) -> None:
    learner = KerasLearner(make_context(), *one_weight_per_example("arrays", steps_per_execution=4), test=())
    result = learner.train(learner.initial_weights(), task(batch_size=2, steps=steps))
    assert result.batches == sum(uses(result.weights)) / 2 == expected


@pytest.mark.parametrize(("steps", "epochs"), [(None, [0, 1, 2]), (3, [0, 0, 1, 1])])
def test_scheduler_sees_the_epochs_of_one_training(make_context: Context, steps: int | None, epochs: list[int]) -> None:
    seen = []
    halve = keras.callbacks.LearningRateScheduler(lambda epoch, rate: seen.append((epoch, rate)) or rate / 2)
    learner = KerasLearner(make_context(), compiled(), (X, Y), (X, Y), [halve])
    for number in (1, 2, 3):
        learner.train(learner.initial_weights(), task(number, epochs=1, steps=steps))
    assert seen == [(epoch, pytest.approx(0.1 / 2**epoch)) for epoch in epochs]


def test_rate_that_was_changed_in_the_code_replaces_the_kept_one(make_context: Context, tmp_path: Path) -> None:
    context = replace(make_context(), state_dir=tmp_path)
    for rate in (0.1, 0.5):
        learner = KerasLearner(context, compiled(optimizer=keras.optimizers.SGD(rate)), (X, Y), (), keep_optimizer=True)
        learner.train(learner.initial_weights(), task(steps=1))
        assert float(learner.model.optimizer.learning_rate.numpy()) == pytest.approx(rate)


def test_warm_up_by_step_continues_by_default(make_context: Context, warned: list[str]) -> None:
    for keep, rate in ((None, 0.2), (True, 0.2), (False, 0.1)):
        optimizer = keras.optimizers.SGD(keras.optimizers.schedules.PolynomialDecay(0.0, 100, 1.0))
        learner = KerasLearner(make_context(), compiled(optimizer=optimizer), (X, Y), (), keep_optimizer=keep)
        learner.check_one_batch()
        first, second = (task(number, learning_rate=DEFAULT_LEARNING_RATE) for number in (1, 2))
        learner.train(learner.train(learner.initial_weights(), first).weights, second)
        assert float(optimizer.learning_rate) == pytest.approx(rate)
        assert warned == []


def test_a_compiled_rate_that_contradicts_the_federations_stops_the_learner() -> None:
    learner = KerasLearner(rounds.context(), compiled(), (X, Y), ())
    with stops("SettingOverridden", "learning_rate_of_task=True"):
        learner.train(learner.initial_weights(), task(learning_rate=0.3))


def test_callback_that_monitors_validation_gets_a_warning(make_context: Context, warned: list[str]) -> None:
    KerasLearner(make_context(), compiled(), (X, Y), (), [keras.callbacks.EarlyStopping()]).check_one_batch()
    assert warned == ["SettingIgnored"]


@pytest.mark.parametrize("best_only", [False, True])
def test_checkpoint_needs_validation_only_to_choose_the_best(make_context, warned, best_only) -> None:
    checkpoint = keras.callbacks.ModelCheckpoint("model.keras", save_best_only=best_only)
    KerasLearner(make_context(), compiled(), (X, Y), (), [checkpoint]).check_one_batch()
    assert warned == (["SettingIgnored"] if best_only else [])


def test_class_weight_and_frozen_batch_normalization_are_those_of_fit(make_context: Context) -> None:
    mine, model = (compiled(keras.layers.BatchNormalization(trainable=False)) for _ in range(2))
    class_weight = {0: 1.0, 1: 5.0, 2: 0.2}
    learner = KerasLearner(make_context(), mine, (X, Y), (X, Y), class_weight=class_weight)
    trained = learner.train(learner.initial_weights(), task()).weights
    fit_in_order(model, task(), class_weight=class_weight)
    for array, expected in zip(trained.values(), model.get_weights(), strict=True):
        assert array == pytest.approx(expected, abs=1e-6)
    assert not trained["batch_normalization/moving_mean"].any()
    with pytest.raises(ValueError, match="class_weight cannot be used with a DataLoader"):
        KerasLearner(make_context(), *one_weight_per_example("DataLoader"), (), class_weight=class_weight)


def test_tables_and_named_inputs_are_trained_like_arrays(make_context: Context) -> None:
    pandas = pytest.importorskip("pandas")
    results = []
    for x, y in ((X, Y), (pandas.DataFrame(X.astype(np.float64), index=range(50, 73)), pandas.Series(Y))):
        inputs = {"features": keras.Input((4,), name="features")}
        model = keras.Model(inputs, keras.layers.Dense(3, "softmax", kernel_initializer="ones")(inputs["features"]))
        model.compile("sgd", "sparse_categorical_crossentropy")
        learner = KerasLearner(make_context(), model, ({"features": x}, y, None), ())
        results.append(learner.train(learner.initial_weights(), task()).weights["dense/kernel"])
    assert np.array_equal(*results)


def test_learner_uses_the_normalization_of_the_model_that_it_gets(make_context: Context) -> None:
    """Also after it has compiled its steps with the statistics of its own data."""
    learners = []
    for examples in (X, 3 * X + 5):
        model = keras.Sequential([keras.Input((4,)), keras.layers.Normalization(), keras.layers.Dense(3, "softmax")])
        model.layers[0].adapt(examples)
        model.compile("sgd", "sparse_categorical_crossentropy")
        learners.append(KerasLearner(make_context(), model, (X, Y), (X, Y)))
    first, second = learners
    start = first.initial_weights()
    second.evaluate(second.train(second.initial_weights(), task()).weights)
    second.model.predict(X, verbose=0)
    assert second.evaluate(start).metrics == pytest.approx(first.evaluate(start).metrics)
    assert second.model.predict(X, verbose=0) == pytest.approx(first.model.predict(X, verbose=0))
    assert second.train(start, task()).metrics == pytest.approx(first.train(start, task()).metrics)


def normalising(site: int, *, adapts: bool = True, **given: Any) -> Callable[[LearnerContext], KerasLearner]:
    x, y = SITES[site]
    x = x[:, :3].astype(np.float32)
    normalization = keras.layers.Normalization(**given)
    model = keras.Sequential([keras.Input((3,)), normalization, keras.layers.Dense(2, "softmax")])
    if adapts:
        normalization.adapt(x)
    model.compile("sgd", "sparse_categorical_crossentropy")
    return lambda context: KerasLearner(context, model, (x, y), (x[:5] + 1, y[:5]))


def test_with_masks_the_first_rounds_fit_the_normalization_to_all_sites(make_context: Context) -> None:
    start, other_start = (first_version(normalising(site), masked=True) for site in (0, 1))
    for name in ("normalization/mean", "normalization/variance"):
        assert np.array_equal(start[name], other_start[name])

    weights, pooled = start, np.concatenate([x[:, :3] for x, _ in SITES])
    for version in (1, 2, 3):
        learners = [normalising(site)(make_context()) for site in range(3)]
        results = [learner.train(weights, task()) for learner in learners]
        assert all(result.metrics["train_loss"] < 5 for result in results)
        sizes = [result.examples for result in results]
        weights = {name: np.average([each.weights[name] for each in results], 0, sizes) for name in start}
        assert all(learner.evaluate(weights).metrics["loss"] < 1000 for learner in learners)
        assert weights["normalization/mean"] == pytest.approx(pooled.mean(axis=0), rel=1e-5)
        if version > 1:
            assert weights["normalization/variance"] == pytest.approx(pooled.var(axis=0), rel=1e-3)


def test_without_masks_only_an_adapted_normalization_needs_the_consent_of_a_site() -> None:
    with pytest.raises(PolicyError, match="modelStatistics: the means and variances of a Normalization layer"):
        first_version(normalising(0), masked=False)
    assert not first_version(normalising(0, adapts=False), masked=False)["normalization/mean"].any()
    assert "normalization/mean" not in first_version(normalising(0, adapts=False, mean=1, variance=2), masked=False)


def test_loading_into_another_model_is_refused() -> None:
    with pytest.raises(ValueError, match="no weights yet"):
        load_weights(keras.Sequential([keras.layers.Dense(3)]), {"dense/kernel": X})
    with pytest.raises(ValueError, match="has no tensor 'dense/kernel'"):
        load_weights(compiled(), {"kernel": X})
    with pytest.raises(ValueError, match=r"'dense/kernel' has shape \(23, 4\) in the trained model, not \(4, 6\)"):
        load_weights(compiled(), {"dense/kernel": X})


def test_f1_score_is_reported_for_each_class(make_context: Context) -> None:
    data = X, np.eye(3, dtype=np.float32)[Y]
    model = compiled(loss=keras.losses.CategoricalCrossentropy(from_logits=True), metrics=[keras.metrics.F1Score()])
    learner = KerasLearner(make_context(), model, data, data)
    learner.check_one_batch()
    result = learner.train(learner.initial_weights(), task())
    assert "train_f1_score_2" in result.metrics
    metrics = learner.evaluate(result.weights).metrics
    expected = f1_score(Y, model.predict(X, verbose=0).argmax(axis=1), average=None)
    assert [metrics[f"f1_score_{label}"] for label in range(3)] == pytest.approx(expected, abs=1e-5)
    assert metrics["f1_score_mean"] == pytest.approx(expected.mean(), abs=1e-5)


def test_metric_with_too_many_values_is_reported_as_their_mean() -> None:
    assert numbers({"loss": 2.0, "f1": np.arange(1001.0)}) == {"loss": 2, "f1_mean": 500}


@pytest.mark.parametrize(
    ("targets", "logits", "right"),
    [(X[:, :1] > 0, False, True), (X[:, :1] > 0, True, False), (X > 0, False, False), (np.eye(3)[Y], False, True)],
    ids=["binary", "binary logits", "multi-label", "one-hot"],
)
def test_accuracy_is_right_or_absent(
    make_context: Context, warned: list[str], targets: Any, logits: bool, right: bool
) -> None:
    model = keras.Sequential([keras.Input((4,)), keras.layers.Dense(targets.shape[1], None if logits else "sigmoid")])
    model.compile("sgd", keras.losses.BinaryCrossentropy(logits), metrics=["accuracy"], run_eagerly=True)
    data = X, targets.astype(np.float32)
    learner = KerasLearner(make_context(), model, data, data)
    learner.check_one_batch()
    assert ("accuracy" in learner.evaluate(learner.initial_weights()).metrics) == right
    assert warned == ([] if right else ["AccuracyLeftOut"])


def test_accuracy_with_weights_leaves_out_ignored_labels(make_context: Context) -> None:
    loss = keras.losses.SparseCategoricalCrossentropy(from_logits=True, ignore_class=-1)
    model = compiled(loss=loss, metrics=None, weighted_metrics=["accuracy"])
    counted = X[:, 0] > 0
    data = X, np.where(counted, Y, -1), counted.astype(np.float32)
    learner = KerasLearner(make_context(), model, data, data)
    accuracy = learner.evaluate(learner.initial_weights()).metrics["accuracy"]
    assert accuracy == pytest.approx((model.predict(X, verbose=0).argmax(axis=1) == Y)[counted].mean())


def test_only_small_models_are_evaluated_in_larger_batches() -> None:
    wide = keras.Sequential([keras.Input((4,)), keras.layers.RepeatVector(2**18), keras.layers.GlobalMaxPool1D()])
    any_length = keras.Sequential([keras.Input((None, 4)), keras.layers.Dense(2)])
    assert [batch_size(model, 5) for model in (compiled(), wide, any_length)] == [512, 5, 5]


def test_an_exported_model_predicts_as_the_trained_one(make_context: Context, tmp_path: Path) -> None:
    trainer = KerasLearner(make_context(), compiled(), (X, Y), (X, Y))
    weights = trainer.train(trainer.initial_weights(), task()).weights
    KerasLearner(make_context(), compiled(), (X, Y), (X, Y)).export_model(weights, tmp_path)
    loaded = keras.saving.load_model(tmp_path / "model.keras")
    np.testing.assert_array_equal(loaded.predict_on_batch(X), trainer.model.predict_on_batch(X))


@pytest.mark.parametrize("case", ["labels", "ignored", "weighted", "one-hot", "multi-label", "regression"])
def test_pooled_metrics_equal_scikit_learns(make_context: Context, case: str) -> None:
    losses, one_hot, kept = keras.losses, np.eye(3, dtype=np.float32)[Y], Y != 2
    loss, test = {
        "labels": (losses.SparseCategoricalCrossentropy(from_logits=True), (X, Y[:, None])),
        "ignored": (losses.SparseCategoricalCrossentropy(from_logits=True, ignore_class=2), (X, Y)),
        "weighted": (losses.SparseCategoricalCrossentropy(from_logits=True), (X, Y, 2.0 * kept)),
        "one-hot": (losses.CategoricalCrossentropy(from_logits=True), (X, one_hot)),
        "multi-label": (losses.BinaryCrossentropy(from_logits=True), (X, one_hot)),
        "regression": ("mae", (X, one_hot)),
    }[case]
    name = "r2" if case == "regression" else "f1"
    learner = KerasLearner(make_context(), compiled(loss=loss, metrics=None), test, test, pooled_metrics=[name])
    outputs, rows = learner.model.predict_on_batch(X), kept if case in ("ignored", "weighted") else slice(None)
    if case == "regression":
        expected = r2_score(one_hot, outputs)
    elif case == "multi-label":
        expected = f1_score(one_hot, outputs > 0, average="macro")
    else:
        expected = f1_score(Y[rows], outputs.argmax(1)[rows], average="macro")
    assert values_of(learner.evaluate(learner.initial_weights()).sums) == {name: pytest.approx(expected, rel=1e-5)}


def test_dice_is_the_mean_f1_of_the_cases(make_context: Context) -> None:
    images = np.random.default_rng(0).normal(size=(3, 5, 4, 2)).astype(np.float32)
    masks = (images[..., :1] > 0).astype(np.float32)
    model = keras.Sequential([keras.Input((5, 4, 2)), keras.layers.Dense(1, "sigmoid", kernel_initializer="ones")])
    model.compile("sgd", "dice")
    learner = KerasLearner(make_context(), model, (images, masks), (images, masks), pooled_metrics=["dice"])
    expected = f1_score(masks.reshape(3, -1), images.sum(-1).reshape(3, -1) > 0, average="samples")
    assert values_of(learner.evaluate(learner.initial_weights()).sums) == {"dice": pytest.approx(expected)}


def test_the_draws_of_a_sampler_are_not_the_sites_examples(make_context: Context) -> None:
    data = pytest.importorskip("torch.utils.data")
    rows = list(zip(X, Y, strict=True))
    loader = data.DataLoader(rows, 50, sampler=data.RandomSampler(rows, True, 250))
    assert KerasLearner(make_context(), compiled(), loader, ()).train_examples == len(X)


def test_calibration_and_c_index_follow_their_definitions(make_context: Context) -> None:
    def of(name, activation, loss, y):
        model = keras.Sequential([keras.Input(X.shape[1:]), keras.layers.Dense(1, activation)])
        model.compile("sgd", loss)
        learner = KerasLearner(make_context(), model, (X, y), (X, y), pooled_metrics=[name])
        return model.predict_on_batch(X)[:, 0], values_of(learner.evaluate(learner.initial_weights()).sums)[name]

    risks, found = of("calibration", "sigmoid", "binary_crossentropy", Y % 2)
    assert found == pytest.approx(calibration_error(Y % 2, risks), abs=1e-6)
    survival = np.c_[np.abs(X[:, 0]), Y % 2].astype(np.float32)
    risks, found = of("c_index", None, lambda y, risks: keras.ops.exp(risks[:, 0]) * y[:, 0], survival)
    assert found == pytest.approx(harrells_c(survival, risks))


class Lookup(keras.layers.Identity):
    """Stands for TextVectorization and the lookup layers, which need TensorFlow."""

    def __init__(self, words: str) -> None:
        super().__init__()
        self.words = words

    def get_vocabulary(self) -> list[str]:
        return self.words.split()


def test_input_names_are_declared_and_the_vocabulary_is_checked_when_loading(make_context: Context) -> None:
    class Folders(list[Any]):
        class_names = ("cat", "dog", "fox")

    table = pd.DataFrame(X, columns=list("abcd"))
    learner = KerasLearner(make_context(), compiled(Lookup("cough fever")), (table, Y), (table, Y))
    assert learner.input_names == {"columns": list("abcd"), "vocabulary": ["cough", "fever"]}
    assert input_names(compiled(), Folders(), Folders()) == {"classes": ["cat", "dog", "fox"]}
    published = Model(learner.initial_weights())
    published.input_names = InputNames.of(learner.input_names)
    load_weights(compiled(Lookup("cough fever")), published)
    with pytest.raises(ValueError, match="vocabulary: the same 2 entries in another order"):
        load_weights(compiled(Lookup("fever cough")), published)


@pytest.mark.parametrize(("mask_zero", "ignored"), [(False, 0), (True, None), (True, 1)])
def test_held_out_loss_is_the_mean_over_tokens(make_context: Context, mask_zero: bool, ignored: int | None) -> None:
    tokens = np.random.default_rng(0).integers(1, 5, (12, 6)) * (np.arange(6) < np.arange(12)[:, None] // 2)
    layers = [keras.layers.Embedding(5, 4, mask_zero=mask_zero), keras.layers.Dense(5, kernel_initializer="ones")]
    model = keras.Sequential([keras.Input((None,), dtype="int32"), *layers])
    model.compile("sgd", keras.losses.SparseCategoricalCrossentropy(from_logits=True, ignore_class=ignored))
    learner = KerasLearner(make_context(), model, (tokens, tokens), (tokens, tokens))
    weights = {name: RANDOM.normal(size=a.shape).astype(np.float32) for name, a in learner.initial_weights().items()}
    embeddings, kernel, bias = weights.values()
    counted = tokens[(tokens != 0) & (tokens != ignored)]
    logits = embeddings[counted].astype(np.float64) @ kernel + bias
    expected = np.mean(np.log(np.exp(logits).sum(axis=1)) - logits[np.arange(len(counted)), counted])
    for size in (2, 5):
        evaluation = learner.evaluate_before_training(weights, task(batch_size=size))
        assert evaluation.metrics == pytest.approx({"loss": expected}, rel=1e-5)
        assert evaluation.metric_tokens == {"loss": len(counted)}


@pytest.mark.parametrize(
    ("policy", "optimizer", "underflows"),
    [("float16", "adam", True), ("float16", "sgd", False), ("mixed_float16", "adam", False)],
)
def test_float16_variables_train_or_stop(make_context: Context, policy: str, optimizer: str, underflows: bool) -> None:
    model = compiled(keras.layers.Dense(4, dtype=policy), optimizer=optimizer)
    learner = KerasLearner(replace(make_context(), widens_16_bits=False), model, (X, Y), (X, Y))
    if underflows:
        with stops("Float16Optimizer"):
            learner.check_one_batch()
    else:
        learner.check_one_batch()
        before = learner.initial_weights()
        after = learner.train(before, task()).weights
        assert learner.evaluate(after).metrics["loss"] < learner.evaluate(before).metrics["loss"]


def test_another_optimizer_does_not_get_kept_state_of_the_same_shapes(make_context: Context, tmp_path: Path) -> None:
    def train(optimizer: Any, folder: Path) -> tuple[Any, list[str]]:
        context = replace(make_context(), state_dir=folder)
        learner = KerasLearner(context, compiled(optimizer=optimizer), (X, Y), (X, Y), keep_optimizer=True)
        return learner.train(learner.initial_weights(), task()).weights, list(context.warnings.messages)

    train(keras.optimizers.SGD(0.1, momentum=0.9), tmp_path / "used")
    (found, warned), (expected, _) = (train(keras.optimizers.RMSprop(), tmp_path / name) for name in ("used", "new"))
    assert warned == ["OptimizerChanged", "SettingOverridden"]  # The optimiser does not use the task's rate.
    np.testing.assert_equal(found, expected)


def test_the_loss_scale_survives_a_task_whose_loss_is_nan(make_context: Context) -> None:
    optimizer = keras.optimizers.LossScaleOptimizer(keras.optimizers.SGD(0.1), initial_scale=64.0)
    learner = KerasLearner(make_context(), compiled(optimizer=optimizer), (X, Y), (X, Y))
    start = learner.initial_weights()
    learner.train({name: np.full_like(array, np.nan) for name, array in start.items()}, task())
    learner.train(start, task(2, proximal_mu=0.1))
    assert float(keras.ops.convert_to_numpy(optimizer.dynamic_scale)) == 64
    assert not learner.context.warnings.messages


def test_steps_of_another_optimizer_stop_without_the_term(make_context: Context) -> None:
    model = compiled()
    learner = KerasLearner(make_context(), model, (X, Y), (X, Y))
    weights = learner.train(learner.initial_weights(), task(proximal_mu=0.5)).weights
    assert not learner.context.warnings.messages
    model.compile(keras.optimizers.SGD(0.01), model.loss)
    model.optimizer.build(model.trainable_variables)
    with stops("TermNotApplied"):
        learner.train(weights, task(2, proximal_mu=0.5))


def test_the_cpu_beside_a_gpu_gets_a_warning(make_context: Context, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("metisfl_learner.context.devices.visible_gpus", lambda environment: ["0"])
    for parameters, expected in (({}, ["GpuNotUsed"]), ({"device": "cpu"}, [])):
        model = compiled(keras.layers.Dense(4, dtype="mixed_float16"))
        context = KerasLearner(make_context(**parameters), model, (X, Y), (X, Y)).context
        assert list(context.warnings.messages) == expected
        assert (context.placement.device, context.placement.mixed_precision) == ("cpu", "float16")


class Recorded(keras.utils.PyDataset):
    def __init__(self, sizes: list[int]) -> None:
        super().__init__()
        self.sizes = sizes
        self.reads = 0

    def __len__(self) -> int:
        return len(self.sizes)

    def __getitem__(self, number: int) -> Any:
        self.reads += 1
        return np.ones((self.sizes[number], 4), "float32"), np.eye(2, dtype="float32")[[0] * self.sizes[number]]


def learner_of(context: LearnerContext, data: Any) -> KerasLearner:
    model = keras.Sequential([keras.Input((4,)), keras.layers.Dense(2, "softmax")])
    model.compile("sgd", "binary_crossentropy", metrics=["accuracy"])
    return KerasLearner(context, model, data, ())


def test_the_start_reads_a_fixed_number_of_batches(make_context: Context) -> None:
    batches = Recorded([8] * 500 + [3])
    assert learner_of(make_context(), batches).train_examples == 4003
    assert batches.reads <= 16

    examples = Recorded([1] * 1001)
    data = pytest.importorskip("torch.utils.data")
    loader = data.DataLoader(examples, 2, collate_fn=lambda rows: tuple(map(np.concatenate, zip(*rows, strict=True))))
    assert learner_of(make_context(), loader).train_examples == 1001
    assert examples.reads <= 32


def test_batches_of_different_sizes_are_all_counted(make_context: Context) -> None:
    sizes = list(range(1, 30))
    assert learner_of(make_context(), Recorded(sizes)).train_examples == sum(sizes)


def test_a_policy_finds_a_short_batch_that_the_start_has_not_read() -> None:
    sizes = [8, 1, *[8] * 98]
    assert TrainingData(Recorded(sizes)).without_short_batches(8).size.batch_sizes == (8,) * 99


PIPELINES = {
    "batches": (lambda rows: rows.batch(8), True),
    "usual": (lambda rows: rows.shuffle(50).batch(8).map(lambda x, y: (x / 2, y)).prefetch(2), True),
    "drop_remainder": (lambda rows: rows.batch(8, drop_remainder=True), True),
    "single examples": (lambda rows: rows.batch(1), True),
    "repeated examples": (lambda rows: rows.repeat(2).batch(8), True),
    "repeated batches": (lambda rows: rows.batch(8).repeat(2), False),
    "first batches": (lambda rows: rows.batch(8).take(20), False),
    "later batches": (lambda rows: rows.batch(8).skip(1), False),
    "unknown length": (lambda rows: rows.filter(lambda x, y: y > 9).batch(8), False),
    "doubled batches": (lambda rows: rows.batch(8).map(lambda x, y: (keras.ops.tile(x, [2, 1]), y)), False),
}
"""Each builds a tf.data.Dataset, and says whether a few batches show its size."""


@pytest.mark.skipif(keras.backend.backend() != "tensorflow", reason="needs TensorFlow")
@pytest.mark.parametrize("name", PIPELINES)
def test_the_size_of_a_tf_dataset_is_that_of_a_whole_pass(name: str) -> None:
    build, is_inferred = PIPELINES[name]
    rows = pytest.importorskip("tensorflow").data.Dataset.from_tensor_slices((np.ones((203, 4)), np.arange(203)))
    dataset = build(rows)
    size = TrainingData(dataset).size
    assert size.batch_sizes == tuple(len(x) for x, _ in dataset)
    assert size.is_counted != is_inferred


@pytest.mark.parametrize("change", [0.0, 0.5])
def test_training_after_an_evaluation_starts_from_the_weights_that_it_gets(
    make_context: Context, change: float
) -> None:
    learner = KerasLearner(make_context(), compiled(), (X, Y), (X, Y))
    weights = learner.initial_weights()
    learner.evaluate_before_training(weights, task())
    weights["dense_1/bias"][0] += change

    trained = learner.train(weights, task()).weights

    without_evaluation = KerasLearner(make_context(), compiled(), (X, Y), (X, Y))
    for name, expected in without_evaluation.train(weights, task()).weights.items():
        np.testing.assert_array_equal(trained[name], expected)


@pytest.mark.parametrize("use_ema", [False, True])
def test_a_large_state_stays_in_memory(make_context: Context, tmp_path: Path, monkeypatch: Any, use_ema: bool) -> None:
    class Site(KerasLearner):
        def __init__(self, context: LearnerContext) -> None:
            model = compiled(optimizer=keras.optimizers.Adam(0.05, use_ema=use_ema))
            super().__init__(context, model, (X, Y), (-X, Y), keep_optimizer=True)

    make_states_large(monkeypatch)
    check_large_state(Site, make_context, tmp_path)
