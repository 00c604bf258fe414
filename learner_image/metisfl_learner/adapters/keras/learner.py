"""A learner around a compiled model of Keras."""

from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any

import keras
import numpy as np

from metisfl.faults import Fault
from metisfl.metrics.events import count_events
from metisfl_learner.adapters.common import class_labels, joined, keeps_optimizer
from metisfl_learner.adapters.keras import evaluation_size, examples, metrics
from metisfl_learner.adapters.keras.batches import TrainingData
from metisfl_learner.adapters.keras.devices import record_placement
from metisfl_learner.adapters.keras.examples import Examples
from metisfl_learner.adapters.keras.export import export_keras
from metisfl_learner.adapters.keras.fitting import KerasFitting, has_schedule
from metisfl_learner.adapters.keras.gradients import KerasStepTerms
from metisfl_learner.adapters.keras.names import input_names
from metisfl_learner.adapters.keras.optimizer_state import OptimizerState, inner_optimizer
from metisfl_learner.adapters.keras.pooling import pooled_sums
from metisfl_learner.adapters.keras.token_loss import mean_over_tokens
from metisfl_learner.adapters.keras.weights import (
    PooledVariances,
    load_weights,
    named_variables,
    statistics_in,
    weights_of,
)
from metisfl_learner.adapters.keras.widening import widen
from metisfl_learner.checks.ignored_settings import check_setting, warn_of_ignored
from metisfl_learner.checks.training_checks import check_steps, note_widening
from metisfl_learner.learner import (
    Capability,
    Evaluation,
    Learner,
    LearnerContext,
    TaskCancelled,
    TrainingResult,
    TrainingTask,
    Weights,
)
from metisfl_learner.members import declare
from metisfl_learner.pooling import PooledMetrics
from metisfl_learner.state.seeds import seed_generators

_FLOAT16_EPSILON = 1e-3

_TASK_METHODS = ("train", "evaluate", "evaluate_before_training", "evaluate_without_training")


class KerasLearner(Learner):
    """This learner trains and evaluates a compiled Keras model with the model's own `fit` and `evaluate`.

    The learner uses the loss, metrics, optimiser and learning rate that you passed to `compile`. If you pass
    `learning_rate_of_task=True`, it uses `spec.training.learningRate` instead of the compiled learning rate. It also
    does so if the federation uses the SCAFFOLD algorithm and your optimiser is plain SGD, with neither momentum nor a
    learning-rate schedule. The optimiser's state is kept between rounds if it has a LearningRateSchedule, and is
    otherwise reset. `keep_optimizer` overrides that. `callbacks` and `class_weight` are passed to `fit`. The epoch
    numbers in `fit` continue from round to round.

    `train` and `test` are the training and held-out data. Each is a tuple `(x, y)` or `(x, y, sample_weight)`, a
    tf.data.Dataset, a PyDataset or a PyTorch DataLoader. `test` may be empty. `pooled_metrics` lists metrics such as
    "f1" or "rmse", which the controller computes over the examples of all sites. These metrics require a second pass
    over `test`.

    A learning rate that a callback has set is kept for the next round, so the LearningRateScheduler callback works as
    if all rounds were one call of `fit`. Callbacks that count epochs without improvement, such as ReduceLROnPlateau,
    restart their count in each round. They cannot monitor validation metrics such as `val_loss`.

    Keras's metric "accuracy" gives wrong values if the model outputs a single logit, if it is a multi-label model, or
    if the loss uses `ignore_class`. In these cases, the learner does not report that metric, and a warning names the
    metric to use instead.

    Trainable variables in 16 bits are trained and saved in float32, unless the federation's stored model has 16 bits.
    Their layers get the policy "mixed_bfloat16" in place of "bfloat16", and "float32" in place of "float16".
    `keep_bfloat16=True` keeps bfloat16, in which small steps are rounded away.

    Raises ValueError for a model that is not compiled, and for data that cannot be trained on.
    """

    framework = "keras"
    supports = (Capability.PROXIMAL_TERM, Capability.CONTROL_VARIATES)

    def __init__(
        self,
        context: LearnerContext,
        model: keras.Model,
        train: Examples,
        test: Examples,
        callbacks: Sequence[keras.callbacks.Callback] = (),
        *,
        keep_optimizer: bool | None = None,
        learning_rate_of_task: bool = False,
        class_weight: Mapping[int, float] | None = None,
        pooled_metrics: Iterable[str] = (),
        keep_bfloat16: bool = False,
    ) -> None:
        super().__init__(context)
        if not model.compiled:
            raise ValueError("the model is not compiled: call model.compile(optimizer, loss, metrics) before")
        self.model = model
        self._train = train
        self._test = test
        self._callbacks = callbacks
        self._pooled_metrics = PooledMetrics(pooled_metrics).names
        self._learning_rate_of_task = learning_rate_of_task
        self._terms: KerasStepTerms | None = None
        self._batch_size: int | None = None

        data = TrainingData(train)
        self._own_batch_sizes = data.size.batch_sizes
        self.train_examples = examples.different_examples(train, data.size.examples, context.warn)
        self.test_examples = examples.different_examples(test, examples.size_of("test", test).examples, context.warn)
        if self.train_examples == 0 and not context.evaluator:
            raise ValueError("there are no training examples")

        if not model.built:
            model(examples.first_inputs(train if self.train_examples else test))
        converted = [each for each in model.trainable_variables if not (keep_bfloat16 and each.dtype == "bfloat16")]
        if context.widens_16_bits and widen(model, converted):
            note_widening(context)
        if not model.optimizer.built:
            model.optimizer.build(model.trainable_variables)
        record_placement(context, model)

        is_kept = keeps_optimizer(keep_optimizer, has_schedule(model))
        # A subclass may call `fit` itself, as for fine-tuning before an evaluation, which changes the optimiser.
        has_own_code = any(getattr(type(self), name) is not getattr(KerasLearner, name) for name in _TASK_METHODS)
        self._optimizer_state = OptimizerState(context, model, is_kept, may_hold=not has_own_code)
        self._fitting = KerasFitting(context, model, data, callbacks, class_weight)
        self._accuracy_fault = metrics.accuracy_fault(model, train if self.train_examples else test)
        declare(self, "input_names", input_names(model, train, test))
        trainable_ids = {id(variable) for variable in model.trainable_variables}
        variables = named_variables(model)
        self.not_trainable = [name for name, variable in variables.items() if id(variable) not in trainable_ids]
        self._model_statistics = statistics_in(model)
        self._variances = PooledVariances(model)

    def initial_weights(self) -> Weights:
        return weights_of(self.model)

    def check_one_batch(self) -> None:
        # A subclass may measure in its own way.
        if type(self).evaluate is KerasLearner.evaluate and self.test_examples:
            self.model.evaluate(**examples.arguments(self._test, batch_size=2), steps=1, verbose=0)

        if self._accuracy_fault:
            self.context.warn("AccuracyLeftOut", f"the metric 'accuracy' is not reported: {self._accuracy_fault}")
        if _underflows_in_float16(self.model) and not self.context.evaluator:
            self.context.stop_unless_accepted(
                Fault.FLOAT16_OPTIMIZER,
                "the model has float16 variables, in which the optimizer's squared gradients become 0, so its steps "
                "are far too large or NaN; build the model with the policy 'mixed_float16' or 'float32', and load the "
                "same weights",
            )
        if any(map(_monitors_validation_metric, self._callbacks)):
            warn_of_ignored(
                self.context,
                "callbacks",
                "a callback monitors a val_ metric, which it never gets, as fit has no validation data; monitor a "
                "metric of training, or stop the federation with spec.termination",
            )

    def example_sets(self) -> tuple[Any, Any]:
        return self._train, self._test

    def _pool_examples(self, parts: Sequence[Any]) -> None:
        self._train = joined(parts)
        self._fitting.data = TrainingData(self._train)
        self.train_examples = self._fitting.data.size.examples

    def train_labels(self) -> Any:
        return class_labels(self._train[1]) if isinstance(self._train, tuple) else None

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        self._seed(seed_generators(self.context, task.seed))
        load_weights(self.model, self._variances.to_train(weights))
        self._optimizer_state.restore()
        self._batch_size = task.batch_size

        uses_task_rate = self._learning_rate_of_task or (task.correction is not None and _is_plain_sgd(self.model))
        if not uses_task_rate:
            cause = "the model has that of compile(), unless you pass learning_rate_of_task=True"
            own_rates = [] if has_schedule(self.model) else [self._fitting.compiled_rate]
            check_setting(self.context, task, "learning_rate", cause, own_rates)
        if self._own_batch_sizes:
            check_setting(self.context, task, "batch_size", "the data set has its own", [max(self._own_batch_sizes)])

        full_rate = task.learning_rate if uses_task_rate else self._fitting.compiled_rate
        self._set_terms(weights, task, full_rate)
        try:
            steps, logs = self._fitting.run(task, task.learning_rate if uses_task_rate else None)
        except TaskCancelled:
            self._optimizer_state.keep_cancelled()
            raise
        self._optimizer_state.keep(logs.get("loss", 0.0))

        trained = weights_of(self.model)
        without_terms = () if self._terms is None or self._terms.applied else trained
        check_steps(self, task, weights, trained, without_terms)
        trained = self._variances.to_send(weights, trained)

        reported = self.__metrics_to_report(logs, "train_")
        logged_examples = min(self._fitting.logged_examples or 0, self.train_examples)
        metric_examples = dict.fromkeys(reported, logged_examples) if logged_examples else {}
        return TrainingResult(
            trained, self.train_examples, batches=steps, metrics=reported, metric_examples=metric_examples
        )

    def evaluate_before_training(self, weights: Weights, task: TrainingTask) -> Evaluation:
        self._batch_size = task.batch_size
        return self.evaluate(weights)

    def evaluate(self, weights: Weights) -> Evaluation:
        load_weights(self.model, weights)
        size = evaluation_size.batch_size(self.model, self._batch_size)
        callbacks = [_EvaluationProgress(self.context)]
        logs = self.model.evaluate(
            **examples.arguments(self._test, size), callbacks=callbacks, return_dict=True, verbose=0
        )
        report = self.context.report
        report()  # This raises if the callback has stopped the evaluation.
        tokens = None
        if "loss" in logs and (mean := mean_over_tokens(self.model, self._test, size, report)) is not None:
            logs["loss"], tokens = mean
        sums = pooled_sums(self.model, self._pooled_metrics, self._test, size, report)
        return Evaluation(
            self.test_examples,
            self.__metrics_to_report(logs),
            metric_tokens={"loss": tokens} if tokens else {},
            sums=sums,
        )

    def _count_events(self) -> float | None:
        return self.__events

    @cached_property
    def __events(self) -> float | None:
        """A data set is read only once for this."""
        return count_events(examples.targets(self._test, of_all=True))

    def export_model(self, weights: Weights, folder: Path, *, merge: bool = False) -> None:
        """Save the model in Keras's format. LoRA weights are always merged into their layers, regardless of `merge`."""
        load_weights(self.model, weights)
        inputs = examples.first_inputs(self._train if self.train_examples else self._test)
        export_keras(self.model, folder, inputs, self.context.warn)

    def __metrics_to_report(self, logs: Mapping[str, Any], prefix: str = "") -> dict[str, float]:
        """Convert Keras's logs to metrics whose names begin with `prefix`. An accuracy that is wrong is left out."""
        left_out = metrics.ACCURACY if self._accuracy_fault else ()
        reported = {name: value for name, value in logs.items() if name not in left_out}
        return metrics.numbers(reported, prefix)

    def _seed(self, seed: int) -> None:
        """Seed Keras's global random generator and those of the model's layers."""
        keras.utils.set_random_seed(seed)
        # Layers such as Dropout have generators of their own, which would go on from the last task.
        states = [v for v in self.model.variables if v.name == "seed_generator_state"]
        for number, state in enumerate(states):
            state.assign(np.array([(seed + number) % 2**32, 0], np.uint32))

    def _set_terms(self, weights: Weights, task: TrainingTask, full_rate: float) -> None:
        """Set the task's FedProx and SCAFFOLD terms. The optimiser is only patched once a task needs one of them."""
        if self._terms is None and (task.proximal_mu or task.correction is not None):
            self._terms = KerasStepTerms(self.model)
        if self._terms is not None:
            self._terms.set(weights, task, full_rate)


class _EvaluationProgress(keras.callbacks.Callback):
    """Reports the progress of an evaluation, and ends it when the task is cancelled."""

    def __init__(self, context: LearnerContext) -> None:
        super().__init__()
        self._reporter = context.reporter

    def on_test_batch_end(self, batch: int, logs: Any = None) -> None:
        batches = self.params.get("steps")
        self._reporter.record((batch + 1) / batches if batches else None)
        if self._reporter.cancelled:
            # Raising here would leave the model without its weights on some backends.
            self.model.stop_evaluating = True


def _monitors_validation_metric(callback: keras.callbacks.Callback) -> bool:
    if isinstance(callback, keras.callbacks.ModelCheckpoint) and not callback.save_best_only:
        return False  # Its monitor is "val_loss" by default, but it saves after every epoch.
    return str(getattr(callback, "monitor", "")).startswith("val_")


def _is_plain_sgd(model: keras.Model) -> bool:
    optimizer = inner_optimizer(model)
    return isinstance(optimizer, keras.optimizers.SGD) and not optimizer.momentum and not has_schedule(model)


def _underflows_in_float16(model: keras.Model) -> bool:
    """Return whether the optimiser's moments underflow. Optimisers such as Adam keep them in the variable's dtype, and
    divide by `epsilon` where they are 0."""
    optimizer = inner_optimizer(model)
    is_float16 = any(variable.dtype == "float16" for variable in model.trainable_variables)
    return is_float16 and getattr(optimizer, "epsilon", 1.0) < _FLOAT16_EPSILON
