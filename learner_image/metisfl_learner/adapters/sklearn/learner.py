"""A learner around an estimator of scikit-learn."""

import copy
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import joblib
import numpy as np
from sklearn.base import is_classifier, is_clusterer, is_regressor
from sklearn.metrics import log_loss, mean_squared_error
from sklearn.neural_network import MLPClassifier

from metisfl.metrics.events import count_events
from metisfl.metrics.pooled import CALIBRATION
from metisfl.sites.floors import MIN_EXAMPLES
from metisfl.wire.input_names import COLUMNS, InputNames
from metisfl.wire.model_files import check_input_names
from metisfl_learner.adapters.columns import columns_of
from metisfl_learner.adapters.common import joined
from metisfl_learner.adapters.exports import require_same_outputs
from metisfl_learner.adapters.sklearn import estimators, names, private_steps, scalers, warm_start
from metisfl_learner.checks.ignored_settings import check_setting, is_same
from metisfl_learner.checks.notes import log_once
from metisfl_learner.learner import (
    Array,
    Capability,
    Evaluation,
    Learner,
    LearnerContext,
    TrainingResult,
    TrainingTask,
    Weights,
)
from metisfl_learner.members import declare
from metisfl_learner.pooling import PooledMetrics, pooled_names
from metisfl_learner.state.seeds import seed_generators

type Examples = tuple[Any, Any]
"""Inputs (an array, a sparse matrix or a table) and targets; None as targets for clustering."""

_MASS = "examples"
"""The name of a scalar that is sent with counting estimators, such as naive Bayes.

Each learner weights its rows so that together they count as this many examples.
"""

_MULTI_LABEL = "multi_label"
"""The name of a flag in the weights that marks a multi-label classifier.

Its other arrays look like those of an ordinary classifier.
"""

_CALL = 10_000
"""The approximate number of examples in a call of `partial_fit`."""


class _Transformed(NamedTuple):
    """The cached inputs of a pipeline's last step, with the scalers' arrays that produced them."""

    scaled_by: list[bytes]
    x: Any
    unfitting_columns: list[str]


class SklearnLearner(Learner):
    """This learner trains a scikit-learn estimator, or a pipeline whose last step is an estimator.

    The learner supports linear models and neural networks that have `partial_fit` (such as SGDClassifier and
    MLPClassifier), linear models that have `warm_start` (such as LogisticRegression), naive Bayes, and MiniBatchKMeans.
    The estimator trains with the hyperparameters that you gave it, including its learning rate. For a classifier,
    `classes` must list the classes of all sites, including classes that do not occur in this learner's data. The fitted
    statistics of a pipeline's scalers, such as the means of a StandardScaler, are sent as part of the model. With
    masks, the first round fits them to the examples of all sites. Otherwise, all sites scale their data with the
    statistics of the learner that provided the initial model. To report your own metrics, override `measure`. The
    controller checks that all sites have the same table columns and classes, and that their fitted transformers have
    the same categories and vocabularies (see `Learner.input_names`).

    `pooled_metrics`: the names of metrics that the controller computes over the examples of all sites, such as `["f1"]`
    or `["rmse"]`. With two classes, the positive class is the one that sorts last.

    With MLPClassifier and MLPRegressor, the optimiser's state is reset in each round. With Lasso and ElasticNet, a site
    does not change the coefficients of columns that are constant in its data. When the sites' MiniBatchKMeans models
    are averaged, each cluster centre is weighted by the number of examples that are assigned to it.

    For a classifier, the learner reports `accuracy` and, if the classifier has `predict_proba`, the log loss as `loss`.
    For a multi-label classifier, both metrics are averaged over the labels. For a regressor, the learner reports the
    mean squared error as `loss`.

    With differential privacy, you can use LogisticRegression, SGDClassifier, Perceptron, SGDRegressor, ElasticNet,
    Lasso, PoissonRegressor and GammaRegressor. The inputs may be sparse, and `class_weight` may be a dictionary. With
    differential privacy, the learner raises an error if you use any other estimator, omit `classes` for a classifier,
    or set `class_weight="balanced"`. It also refuses preprocessing steps that learn from data, such as StandardScaler,
    even if you have fitted them beforehand.

    Estimators such as SGDClassifier normally update their weights after each row. A site's policy can forbid this by
    setting `minBatchSize`, the minimum number of rows in one training step. The learner then averages the updates for
    all rows of a batch and applies them as one step, so training converges much more slowly. With a third-party
    estimator that has no `batch_size` parameter, the learner cannot see the individual steps, and enforces
    `minBatchSize` only for each call of `partial_fit`.

    To report the metric `c_index` (the concordance index) for survival data, use a regressor. Its `fit` or
    `partial_fit` must accept a `y` of shape (examples, 2). The first column of `y` is the observed time, and the second
    is 1 for an event or 0 for a censored example. The regressor's `predict` must return an array of the same shape,
    with the predicted survival time in the first column. If no example is censored, `y` and the predictions can instead
    be one-dimensional arrays of times. SGDRegressor accepts only a one-dimensional `y`, so you cannot use it with
    censored data.

    Raises ValueError for unsupported estimators, and for data that cannot be trained on.
    """

    framework = "sklearn"
    supports = (Capability.PRIVATE_TRAINING, Capability.SHARED_NOISE)

    def __init__(
        self,
        context: LearnerContext,
        estimator: Any,
        train: Examples,
        test: Examples,
        classes: Iterable[Any] | None = None,
        *,
        pooled_metrics: Iterable[str] = (),
    ) -> None:
        super().__init__(context)
        self._pooled_metrics = pooled_names(pooled_metrics, private=context.private_metrics)
        self._estimator = estimator
        if context.private_training:
            private_steps.require_private(estimator, shared_noise=context.shared_noise)

        self._data = {
            "train": _checked_examples("train", train, estimator),
            "test": _checked_examples("test", test, estimator),
        }
        self.train_examples, self.test_examples = (_length(x) for x, _ in self._data.values())
        context.person_ids.note_inputs(*(x for x, _ in self._data.values()))
        if self.train_examples == 0 and not context.evaluator:
            raise ValueError("there are no training examples")

        x, y = self._data["train" if self.train_examples else "test"]
        self._classes = _known_classes(estimator, classes, [y for _, y in self._data.values() if len(y)])
        self._multi_label = self._classes is not None and y.ndim == 2
        self._model = estimators.prepare(estimator, x, y, self._classes)

        input_names = names.input_names(self._model, x, self._classes)
        declare(self, "input_names", input_names)
        if self.test_examples and input_names.get(COLUMNS) == columns_of(x):
            test_x, test_y = self._data["test"]
            self._data["test"] = names.in_order_of(x, test_x), test_y

        trainable = private_steps.trained(self._model) if context.shared_noise else estimators.trainable(self._model)
        self.not_trainable = [name for name in self.initial_weights() if name not in trainable]
        self._transformed: dict[str, _Transformed] = {}

        sizes = (self.train_examples, self.train_examples + self.test_examples)
        self._model_statistics = statistics = estimators.statistics_in(estimator, self._model, sizes)
        has_too_few_rows = not context.evaluator and self.train_examples < MIN_EXAMPLES
        if has_too_few_rows and statistics is not None and not statistics.may_be_public:
            self.has_untrained_weights = False
            context.logger.warning(
                "statistics of fewer than %d examples would disclose them, so another site must make version 0",
                MIN_EXAMPLES,
            )

    def initial_weights(self) -> Weights:
        return self._weights(self._model, self.train_examples)

    def example_sets(self) -> tuple[Any, Any]:
        return self._data["train"], self._data["test"]

    def _pool_examples(self, parts: Sequence[Any]) -> None:
        self._data["train"] = joined(parts)
        self.train_examples = len(self._data["train"][1])

    def train_labels(self) -> Any:
        return None if self._classes is None or self._multi_label else self._data["train"][1]

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        seed_generators(self.context, task.seed)  # estimators without a random_state draw from NumPy's
        model, x, y = self._load(weights, "train")
        _, estimator = estimators.split(model)
        if task.privacy is not None and task.privacy.is_shared:
            private_steps.submit(model, x, y, task, task.privacy)
            return TrainingResult(weights, self.train_examples)

        # For a counting estimator, the rows are weighted so that together they count as `mass` examples.
        mass = float(weights.get(_MASS, self.train_examples))
        steps = self._fit(estimator, x, y, task, weight=mass / self.train_examples)
        trained = {**self._weights(model, mass), **estimators.scaler_summands(model, weights)}
        return TrainingResult(trained, self.train_examples, batches=steps)

    def evaluate(self, weights: Weights) -> Evaluation:
        model, x, y = self._load(weights, "test")
        _, estimator = estimators.split(model)
        return Evaluation(self.test_examples, self.measure(estimator, x, y), sums=self._sums(estimator, x, y))

    def _count_events(self) -> float | None:
        if self._classes is None:
            return None
        _, y = self._data["test"]
        return count_events([y if self._multi_label else np.searchsorted(self._classes, y)])

    def export_model(self, weights: Weights, folder: Path, *, merge: bool = False) -> None:
        if merge:
            raise ValueError("estimators have no adapters that can be merged; omit --merge")
        inputs, _ = self._data["train"]
        file = folder / "model.joblib"
        joblib.dump(load_model(self._estimator, weights, inputs, self._classes), file)

        # Check that the exported model predicts the same as the trained one.
        loaded = joblib.load(file)
        trained, x, _ = self._load(weights, "train")
        _, estimator = estimators.split(trained)
        for method in ("predict", "decision_function", "predict_proba"):
            if hasattr(estimator, method):
                advice = "all steps of a pipeline must give the same result each time, also after they are pickled"
                require_same_outputs(getattr(loaded, method)(inputs), getattr(estimator, method)(x), advice)

    def measure(self, estimator: Any, x: Any, y: Any) -> Mapping[str, float]:
        """Return the metrics of a trained estimator, each as a mean over the given examples. If you train a pipeline,
        `estimator` is its last step, and the earlier steps have already transformed `x`."""
        if is_clusterer(estimator):
            return {"loss": -estimator.score(x) / len(y)}
        if is_regressor(estimator):
            return {"loss": mean_squared_error(y, estimator.predict(x))}
        if not is_classifier(estimator):
            raise NotImplementedError(f"there are no metrics for {type(estimator).__name__}: override measure()")
        metrics = {"accuracy": float(np.mean(estimator.predict(x) == y))}
        if np.ndim(y) == 2:
            metrics["loss"] = log_loss(np.ravel(y), np.ravel(estimator.predict_proba(x)), labels=[0, 1])
        elif hasattr(estimator, "predict_proba"):
            metrics["loss"] = log_loss(y, estimator.predict_proba(x), labels=estimator.classes_)
        return metrics

    def _sums(self, estimator: Any, x: Any, y: Array) -> Mapping[str, Any]:
        """Return the sums from which the controller computes the pooled metrics of these examples."""
        pooled = PooledMetrics(self._pooled_metrics)
        if pooled.names and is_regressor(estimator):
            _add_regression(pooled, y, estimator.predict(x))
        elif pooled.needs_classes and self._multi_label:
            pooled.add_decisions(y, estimator.predict(x))
            if pooled.needs_scores:
                pooled.add_probabilities(y, estimator.predict_proba(x))
        elif pooled.needs_classes and self._classes is not None:
            predicted_classes = estimator.predict(x)
            targets = np.searchsorted(self._classes, y)
            predicted = np.searchsorted(self._classes, predicted_classes)
            pooled.add_classes(targets, predicted, len(self._classes))
            if pooled.needs_scores:
                _add_scores(pooled, estimator, x, targets, len(self._classes))
        return pooled.sums

    def _fit(self, estimator: Any, x: Any, y: Any, task: TrainingTask, weight: float) -> int:
        """Train the estimator for a task, and return the number of steps.

        `weight` is the sample weight of each example. It is only used for estimators that count examples, such as naive
        Bayes.
        """
        task.report(0.0)
        if task.privacy is not None:
            private_steps.descend(estimator, x, y, task, task.privacy)
            return task.privacy.steps
        rates = [getattr(estimator, name) for name in ("learning_rate_init", "eta0") if hasattr(estimator, name)]
        if not any(is_same(rate, task.learning_rate) for rate in rates):
            # This is no fault, because a spec that is also run with differential privacy needs the field.
            check_setting(self.context, task, "learning_rate", "the estimator has its own settings")

        is_counting = estimators.counts(estimator)
        needs_warm_start = not hasattr(estimator, "partial_fit")
        fits_all_at_once = needs_warm_start or (is_counting and is_classifier(estimator))
        if not fits_all_at_once:
            return self._fit_in_batches(estimator, x, y, task, weight if is_counting else 1)

        if task.usage is not None:
            task.usage.add_next(len(y), len(y))
        if needs_warm_start:
            # Each iteration looks at all examples, and so is both an epoch and a step.
            iterations = task.steps or task.epochs
            warm_start.iterate(self.context, estimator, x, y, iterations)
            return iterations
        # Naive Bayes needs only one pass over all examples.
        estimator.partial_fit(x, y, sample_weight=None if weight == 1 else np.full(len(y), weight))
        return 1

    def _fit_in_batches(self, estimator: Any, x: Any, y: Any, task: TrainingTask, weight: float) -> int:
        """Call `partial_fit` for the task's batches, with this weight for each example. Returns the number of steps."""
        batches = task.batches(len(y))
        has_batch_size = "batch_size" in estimator.get_params()
        forbids_single_rows = task.usage is not None and task.usage.min_batch_size > 1
        if forbids_single_rows and not has_batch_size:
            name = type(estimator).__name__
            if estimators.steps_per_example(estimator):
                log_once(
                    f"{name} takes a step for each example, which the site policy's minBatchSize forbids, so it takes "
                    "their mean for each batch. That is much slower and may need more epochs: prefer "
                    "LogisticRegression or another estimator with warm_start or batch_size",
                )
                for batch in batches:
                    estimators.step_on_batch(estimator, x[batch], y[batch])
                return task.batch_count(len(y))
            self.context.warn(
                "StepsNotObserved",
                f"{name} may take several steps within partial_fit, so the policy's minBatchSize only applies to the "
                "examples of each call",
            )

        calls = batches if has_batch_size else _join_batches(batches, len(y))
        for batch in calls:
            if has_batch_size:
                estimator.batch_size = len(batch)
            fit_options = {} if weight == 1 else {"sample_weight": np.full(len(batch), weight)}
            estimator.partial_fit(x[batch], y[batch], **fit_options)
        return task.batch_count(len(y))

    def _weights(self, model: Any, mass: float) -> Weights:
        """Return the model's arrays, with the multi-label flag and the example count `mass` where these apply."""
        weights = estimators.read(model)
        if self._multi_label:
            weights[_MULTI_LABEL] = np.array(True)
        _, estimator = estimators.split(model)
        if estimators.counts(estimator):
            weights[_MASS] = np.array(float(mass))
        return weights

    def _load(self, weights: Weights, part: str) -> tuple[Any, Any, Any]:
        """Return a copy of the model with these weights, and the inputs and targets of its last step."""
        model = copy.deepcopy(self._model)
        estimators.write(model, weights)
        x, y = self._data[part]
        transformers, _ = estimators.split(model)
        if transformers is not None:
            scaler_bytes = [weights[name].tobytes() for name in estimators.scaling(model)]
            x = self._transform(transformers, scaler_bytes, part)
        return model, estimators.as_rows(x), y

    def _transform(self, transformers: Any, scaled_by: list[bytes], part: str) -> Any:
        """Return the transformed inputs of "train" or "test". Nothing is transformed again while the scalers stay the
        same; `scaled_by` has the bytes of their arrays. Warns if the scalers do not fit the site's columns."""
        if part not in self._transformed or self._transformed[part].scaled_by != scaled_by:
            x = self._data[part][0]
            checks_scalers = scaled_by and (part == "train" or self.context.evaluator)
            unfitting = scalers.unfitting_columns(transformers, x) if checks_scalers else []
            self._transformed[part] = _Transformed(scaled_by, transformers.transform(x), unfitting)
        if unfitting := self._transformed[part].unfitting_columns:
            self.context.warn(
                "ScalerDoesNotFit",
                f"the federation's scaler makes some of this site's columns more than {scalers.TOO_LARGE} times too "
                "large, so training may diverge; check their units, or fit the scaler beforehand on examples that "
                "represent all sites",
                private=f"columns: {', '.join(unfitting)}",
            )
        return self._transformed[part].x


def load_model(estimator: Any, weights: Weights, examples: Any, classes: Iterable[Any] | None = None) -> Any:
    """Return a copy of `estimator`, which may be a pipeline, with the trained `weights` loaded into it. Use
    `metisfl.read_model` to read `weights` from a model file.

    `examples` is a sample of the model's inputs. It can have any number of rows, because only its columns matter. For a
    classifier, pass the same `classes` as you passed to SklearnLearner. Raises ValueError if the arrays in `weights` do
    not match the arrays of `estimator`, or if the model was trained with different columns, classes or vocabularies.
    """
    known_classes = _known_classes(estimator, classes, [])
    targets = _placeholder_targets(weights, _length(examples), known_classes)
    model = estimators.prepare(estimator, examples, targets, known_classes)
    check_input_names(weights, InputNames.of(names.input_names(model, examples, known_classes)))
    estimators.write(model, weights)

    transformers, last_step = estimators.split(model)
    inputs = examples if transformers is None else transformers.transform(examples)
    if columns := columns_of(inputs):
        # The estimator was trained on arrays. With this, it checks the tables that it is given later.
        last_step.feature_names_in_ = np.array(columns, object)
    return model


def _placeholder_targets(weights: Weights, count: int, classes: Array | None) -> Array:
    """Return targets of the shape that these weights were trained with."""
    if classes is not None:
        rows = np.arange(count) % len(classes)
        return np.eye(len(classes))[rows] if _MULTI_LABEL in weights else classes[rows]
    outputs = estimators.outputs(weights)
    return np.zeros(count if outputs is None else (count, outputs))


def _join_batches(batches: Iterable[Array], examples: int) -> Iterator[Array]:
    """Concatenate consecutive batches until they have at least `_CALL` rows, or an epoch of `examples` rows ends.

    This is for estimators that take a step for each example anyway, because each call of `partial_fit` costs
    milliseconds.
    """
    waiting: list[Array] = []
    rows_seen = 0
    for batch in batches:
        waiting.append(batch)
        rows_seen += len(batch)
        is_end_of_epoch = rows_seen % examples == 0
        if is_end_of_epoch or sum(map(len, waiting)) >= _CALL:
            yield np.concatenate(waiting)
            waiting = []
    if waiting:
        yield np.concatenate(waiting)


def _checked_examples(name: str, examples: Examples, estimator: Any) -> tuple[Any, Array]:
    """Return the inputs, and the targets as an array. Missing targets become zeros.

    Raises ValueError if their lengths differ.
    """
    inputs, targets = examples
    targets = np.zeros(_length(inputs)) if targets is None else np.asarray(targets)
    if _length(inputs) != len(targets):
        raise ValueError(f"{name} has {_length(inputs)} inputs and {len(targets)} targets")
    if is_classifier(estimator) and targets.shape[1:] == (1,):
        # Predicted classes are a vector, and comparing them with a column would broadcast.
        targets = targets[:, 0]
    return inputs, targets


def _length(inputs: Any) -> int:
    """Return the number of rows. Sparse matrices have no len()."""
    return int(inputs.shape[0]) if hasattr(inputs, "shape") else len(inputs)


def _known_classes(estimator: Any, classes: Iterable[Any] | None, targets: Iterable[Array]) -> Array | None:
    """Return the classes in the order in which scikit-learn has them. Raises ValueError if they are not all there."""
    if not is_classifier(estimator):
        return None
    if classes is None:
        raise ValueError("name the classes of the whole federation, such as classes=range(10): a learner may lack some")

    known = np.unique(np.asarray(list(classes)))
    for y in targets:
        if y.ndim > 1:
            if not isinstance(estimators.split(estimator)[1], MLPClassifier):
                raise ValueError(
                    "the targets have several columns; only MLPClassifier can be trained on multiple labels"
                )
            if known.tolist() != list(range(y.shape[1])):
                raise ValueError(f"the targets have a column for each label: set classes=range({y.shape[1]})")
        elif len(unknown := np.setdiff1d(y, known)):
            raise ValueError(f"there are examples of class {unknown.tolist()[0]!r}, which classes does not name")
    return known


def _add_regression(pooled: PooledMetrics, y: Array, predicted: Array) -> None:
    """Add a regressor's predictions. For c_index, the first output is the predicted time. Without a column of events,
    no time is censored."""
    pooled.add_values(y, predicted)
    if pooled.needs_survival:
        targets = np.column_stack([y, np.ones(len(y))]) if np.size(y) == len(y) else y
        predicted_times = np.reshape(predicted, (len(y), -1))[:, 0]
        pooled.add_survival(targets, -predicted_times)  # A shorter time means a higher risk.


def _add_scores(pooled: PooledMetrics, estimator: Any, x: Any, targets: Array, classes: int) -> None:
    """Add a classifier's scores or probabilities to the pooled metrics. `classes` is the number of classes."""
    has_probabilities = hasattr(estimator, "predict_proba")
    if classes == 2 and hasattr(estimator, "decision_function"):
        # The decision function ranks better than probabilities, which round to 1. It is a logit only for some losses.
        pooled.add_scores(targets, estimator.decision_function(x))
        if has_probabilities and CALIBRATION in pooled.names:
            pooled.add_risks(targets, estimator.predict_proba(x)[:, 1])
    elif has_probabilities:
        with np.errstate(divide="ignore"):
            pooled.add_class_logits(targets, np.log(estimator.predict_proba(x)))
