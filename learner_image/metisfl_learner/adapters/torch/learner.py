"""A learner around a module of PyTorch."""

import math
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import replace
from functools import cached_property, partial
from typing import Any

import torch
from torch import nn

from metisfl.faults import Fault
from metisfl.metrics.pooled import PERPLEXITY, sums_of
from metisfl_learner.adapters.common import is_undefined
from metisfl_learner.adapters.evaluation_size import evaluation_size
from metisfl_learner.adapters.torch import pooling, snapshots  # noqa: F401 - the import registers the types
from metisfl_learner.adapters.torch.batch_norm import frozen_norms, normalises_batches, without_single_examples
from metisfl_learner.adapters.torch.batches import Collate, Examples, first_column, keeps_order, moved, parts_of
from metisfl_learner.adapters.torch.calls import call
from metisfl_learner.adapters.torch.devices import move_to_device
from metisfl_learner.adapters.torch.evaluation_size import bytes_per_example
from metisfl_learner.adapters.torch.generators import seeded
from metisfl_learner.adapters.torch.gradient_step import NoisyGradient, in_halves
from metisfl_learner.adapters.torch.kept_state import KeptOptimizerState
from metisfl_learner.adapters.torch.labels import are_tokens, is_language_model, predicted_tokens
from metisfl_learner.adapters.torch.losses import BatchLoss, LossFunction, TorchLoss, scores_of
from metisfl_learner.adapters.torch.means import Mean, Means, WeightedFloat, mean_of
from metisfl_learner.adapters.torch.metrics import Collected, Metric, are_masks, mean_over_examples
from metisfl_learner.adapters.torch.module_learner import ModuleLearner
from metisfl_learner.adapters.torch.noise_seed import NoiseSeed
from metisfl_learner.adapters.torch.optimizers import (
    GradientDescent,
    OptimizerFactory,
    ignores_rate,
    learning_rates,
    require_factory,
)
from metisfl_learner.adapters.torch.own_loops import widen_for_own_loops
from metisfl_learner.adapters.torch.precision import KeptScale, needs_float32
from metisfl_learner.adapters.torch.privacy.batch_dependent_losses import (
    Coupling,
    coupling_of,
    differs_in_parts,
    whole_batch_losses,
)
from metisfl_learner.adapters.torch.privacy.example_gradients import ExampleGradients
from metisfl_learner.adapters.torch.privacy.private_gradients import PrivateGradients
from metisfl_learner.adapters.torch.privacy.single_examples import SingleExamples
from metisfl_learner.adapters.torch.schedules import Interval, Schedule, SchedulerFactory
from metisfl_learner.adapters.torch.steps import TorchSteps
from metisfl_learner.adapters.torch.tensors.buffers import restored_buffers
from metisfl_learner.adapters.torch.tensors.modes import set_mode
from metisfl_learner.adapters.torch.tensors.parameter_names import first_names, parameters_in_state
from metisfl_learner.adapters.torch.tensors.sending import Send
from metisfl_learner.adapters.torch.widening import (
    faster_autocast,
    required_autocast,
    types_to_widen,
    widen,
    widened_batch,
)
from metisfl_learner.checks.advice import describing
from metisfl_learner.checks.example_sets.forms import (
    batch_size,
    lists_targets,
)
from metisfl_learner.checks.ignored_settings import check_setting
from metisfl_learner.checks.training_checks import check_steps, log_unused_optimizer, note_widening
from metisfl_learner.context.parameters import unobserved
from metisfl_learner.learner import (
    Capability,
    Evaluation,
    Learner,
    LearnerContext,
    Reusable,
    TrainingResult,
    TrainingTask,
    Weights,
)
from metisfl_learner.pooling import PooledMetrics, pooled_names
from metisfl_learner.private_training import COMPARING_LOSS, PrivateTraining

_TRIAL_RATE = 0.01
"""A learning rate for the optimiser of the check before the first task, which takes no step."""

_TRIED_EXAMPLES = 256
"""The most examples that are read to find out whether the loss compares them. Usually the first few show it."""

_GETTING_WEIGHTS = ("train", "train_without_copy", "evaluate", "evaluate_before_training", "evaluate_without_training")

_MIN_COMPARED_EXAMPLES = 2
_MAX_COMPARED_EXAMPLES = 4
"""The most examples that are used to find out whether a model's own loss is a mean over examples."""


class TorchLearner(ModuleLearner):
    """This learner trains a torch module. The module is moved to `context.device`.

    - `train`, `test`: the training and held-out data. Each is a map-style data set, a DataLoader over such a data set,
      a dictionary of tensors, or a tuple of tensors with the targets last. `test` may be empty or None. A `Reusable`
      learner omits both arguments, and calls `set_examples` instead.
    - `loss`: a function `loss(outputs, targets)` that returns the mean loss of a batch. By default, the learner uses
      the loss that the model returns. If the model returns no loss, the learner uses cross-entropy, and raises an error
      if the targets do not represent classes.
    - `optimizer`: a callable that takes the model's parameters and a learning rate and returns an optimiser, such as
      `lambda parameters, lr: torch.optim.Adam(parameters, lr)`. The learner creates a new optimiser for each round.
    - `scheduler`: a function that takes the optimiser and returns a learning-rate scheduler, such as
      `lambda optimizer: ExponentialLR(optimizer, 0.9)`. The schedule continues from round to round.
    - `scheduler_interval`: whether the scheduler is stepped after each "epoch" or each "step".
    - `max_grad_norm`: before each step, the gradients are clipped so that their total L2 norm is at most this value.
      With FedProx, the gradient of the proximal term is added before clipping. With SCAFFOLD, the correction is not
      clipped.
    - `metrics`: a mapping from metric names to functions. Each function gets the outputs and targets of all held-out
      examples at once. If the batches differ in shape, this needs padding: 0 for outputs, the loss's ignore index for
      class labels, and NaN for float targets. If padding changes a function's result, the function gets each example
      alone and unpadded instead, and the metric is the mean of the results that are not NaN. If a function raises
      ValueError, its metric is left out. For metrics that are means over examples, override `measure` instead. By
      default, `measure` reports the loss and, for classification, the accuracy.
    - `pooled_metrics`: the names of metrics that the controller computes over the examples of all sites, such as
      `["f1"]`, `["dice"]` or `["rmse"]`. A language model of Transformers that computes its own loss always reports
      `perplexity`.
    - `keep_optimizer`: if true, the optimiser's state, such as Adam's moments, is carried over from one round to the
      next.
    - `mixed_precision`: the dtype for torch.autocast, either torch.bfloat16 or torch.float16.
    - `keep_bfloat16`: if true, trainable bfloat16 parameters are not converted to float32. This halves their memory and
      traffic, but small steps are rounded away.
    - `collate`: a function that merges a list of examples into a batch, like the `collate_fn` of a DataLoader.
    - `send`: which tensors are sent in each round. "all" sends every tensor. "trainable" sends the buffers and the
      parameters with `requires_grad=True`. You can also pass a list of tensor names or patterns such as `"encoder.*"`.
    - `micro_batch_size`: the maximum number of examples in one forward pass. A larger batch is split into parts whose
      gradients are accumulated, which takes less memory and gives the same optimiser steps. If `loss` compares the
      examples of a batch with each other, as a contrastive loss does, each part needs two forward passes: one to
      compute the loss of the whole batch, and one to compute the gradients.

    By default, the learner also sends buffers, such as the running statistics of BatchNorm, and parameters with
    `requires_grad=False`. It lists these tensors in `Learner.not_trainable`.

    Special cases:

    - If `training.steps` sets the length of a round and your DataLoader does not shuffle, each round continues at the
      position in the data where the previous round stopped.
    - If your examples cannot be stacked, such as scans of different sizes, set `training.batchSize` to 1.
    - If the model has BatchNorm layers and the last batch of an epoch has only one example, that batch is skipped.
    - In each round, the learner creates a new scheduler and advances it past the earlier rounds, assuming that each of
      them had as many steps as the current round. With `training.steps` and `scheduler_interval="epoch"`, the scheduler
      is stepped once per round.
    - Trainable 16-bit parameters are trained and saved in float32, unless the federation's stored model has 16 bits.
      The learner then uses mixed precision if frozen parameters have 16 bits, or if the device is faster with bfloat16.
      If a subclass overrides `train` or `evaluate`, the model enters that autocast itself, in its original type.
    - torch.compile and DataParallel add the prefixes `_orig_mod.` and `module.` to the names of a model's tensors. The
      learner saves the tensors without these prefixes, unless your subclass overrides `train` or `evaluate`.

    Compared with a plain PyTorch training loop, the learner needs memory for one additional copy of the model, or two
    with a codec, masks or privacy. If you override `train`, it needs three additional copies.

    Each tensor of the global model is named after its key in `model.state_dict()`. With `send="trainable"`, a buffer
    that contains integers of 2^40 or more is treated as a constant and is not averaged, because averaging would round
    such large values.

    Raises TypeError if `train` or `test` does not support `len()`. Raises ValueError if there are no training examples,
    unless the learner is an evaluator (a learner that only evaluates).
    """

    framework = "torch"
    supports = (*ModuleLearner.supports, Capability.PRIVATE_TRAINING, Capability.SHARED_NOISE)

    def __init__(
        self,
        context: LearnerContext,
        model: nn.Module,
        train: Examples | None = None,
        test: Examples | None = None,
        loss: LossFunction | None = None,
        optimizer: OptimizerFactory = GradientDescent,
        *,
        scheduler: SchedulerFactory | None = None,
        scheduler_interval: Interval = "epoch",
        max_grad_norm: float | None = None,
        metrics: Mapping[str, Metric] | None = None,
        pooled_metrics: Iterable[str] = (),
        keep_optimizer: bool = False,
        mixed_precision: torch.dtype | None = None,
        collate: Collate | None = None,
        send: Send = "all",
        micro_batch_size: int | None = None,
        keep_bfloat16: bool = False,
    ) -> None:
        require_factory("optimizer", optimizer, "lambda parameters, lr: torch.optim.Adam(parameters, lr)")
        for name, value in (("max_grad_norm", max_grad_norm), ("micro_batch_size", micro_batch_size)):
            if value is not None and not value > 0:
                raise ValueError(f"{name} is {value}; it must be above 0, or None")

        device = move_to_device(context, model, loss)
        scales_loss = mixed_precision == torch.float16
        narrow_types = types_to_widen(model, keep_bfloat16=keep_bfloat16) if context.widens_16_bits else set()
        has_own_loops = any(getattr(type(self), name).__module__ != __name__ for name in ("train", "evaluate"))
        self._enters_autocast = has_own_loops and bool(narrow_types)
        """Whether the model enters autocast itself, for a subclass's loops."""
        if needs_float32(model, optimizer, mixed_precision):
            narrow_types.add(torch.float16)
            self._enters_autocast = False
        self._is_widened = bool(narrow_types)
        if self._is_widened:
            note_widening(context)
            if self._enters_autocast:
                original_type = widen_for_own_loops(model, narrow_types)
                mixed_precision = mixed_precision or original_type
            else:
                widen(model, narrow_types)
                if isinstance(loss, nn.Module):
                    widen(loss, narrow_types)
            mixed_precision = mixed_precision or required_autocast(model)
            if context.widens_16_bits:
                mixed_precision = mixed_precision or faster_autocast(device)
            # A loss scale depends on the examples, which differential privacy does not allow.
            scales_loss |= mixed_precision == torch.float16 and not context.private_training

        super().__init__(context, model, send)
        self._loss = BatchLoss(loss, context)
        self._lr_schedule = None if scheduler is None else Schedule(scheduler, scheduler_interval)
        self._max_grad_norm = max_grad_norm
        self._metrics = metrics or {}
        self._pooled_metrics = pooled_names(pooled_metrics, private=context.private_metrics)
        self.__keep_optimizer = keep_optimizer
        self.__collate = collate
        self._precision = mixed_precision
        context.placement.mixed_precision = str(mixed_precision or "").removeprefix("torch.")
        self._loss_scale = KeptScale(context) if scales_loss else None

        # Schedulers, kept state and loss scaling need a real optimiser of torch.optim.
        if optimizer is GradientDescent and (scheduler or keep_optimizer or self._loss_scale):
            optimizer = _sgd
        self._optimizer = optimizer
        self._micro_batch_size = micro_batch_size
        self._coupling: Coupling | None = None

        if not (isinstance(self, Reusable) and train is None and test is None):
            TorchLearner.set_examples(self, train, test)  # A subclass may use this name for another purpose.
        if loss is None and hasattr(model, "training_step") and hasattr(model, "configure_optimizers"):
            context.stop_unless_accepted(
                Fault.LIGHTNING_HOOKS_IGNORED,
                f"TorchLearner only calls forward() of {type(model).__name__}, and ignores its training_step(), "
                "validation_step() and configure_optimizers(). metisfl_learner.adapters.lightning.LightningLearner "
                "runs them. To train without them, pass `loss`",
            )

    def set_examples(self, train: Examples | None, test: Examples | None) -> None:
        """Set the training and held-out data of the current client. Call this in `Reusable.load_client`, instead of
        passing data to the constructor."""
        context = self.context
        self._begin_with(train, test, self.__collate)
        self._kept = KeptOptimizerState(context) if self.__keep_optimizer else None
        context.person_ids.note_inputs(first_column(self._train.dataset), first_column(self._test.dataset))
        if context.private_metrics and context.person_ids.required and not keeps_order(test):
            # Each prediction is weighted by its person, who is known by the position.
            raise ValueError("with unit Person and private metrics, the test DataLoader must not shuffle or sample")
        self._single_examples = partial(SingleExamples, train, self._train.dataset, self.__collate)

    def check_one_batch(self) -> None:
        with _unchanged(self.model):
            # A subclass with loops of its own may not need what those here do.
            uses_default_train = type(self).train is TorchLearner.train
            if uses_default_train and self.train_examples and not self.context.evaluator:
                self._try_to_train()
            if type(self).evaluate is TorchLearner.evaluate and self.test_examples:
                self._try_to_evaluate()

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        return self._train_module(weights, task, self._weights)

    _own_train = train

    @property
    def _only_reads_weights(self) -> bool:
        defining_modules = {getattr(getattr(self, name), "__module__", None) for name in _GETTING_WEIGHTS}
        return defining_modules <= {__name__, ModuleLearner.__module__, Learner.__module__}

    def train_without_copy(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        # Code that overrides or wraps `train` may keep or change the result, or read the gradients.
        if self.train != self._own_train:
            return self.train(weights, task)
        try:
            return self._train_module(weights, task, self._views)
        finally:
            for parameter in self._model_structure.parameters:
                parameter.grad = None  # frees memory for the caller's copy

    def _train_module(self, weights: Weights, task: TrainingTask, trained: Callable[[], Weights]) -> TrainingResult:
        """Train the module for a task. `trained` is called afterwards to get the weights, as copies or as views."""
        if task.privacy is not None and task.privacy.is_shared:
            return self._submit_gradients(weights, task, task.privacy)
        if task.privacy is None and task.gradient_step:
            return self._take_gradient_step(weights, task, trained)

        with self._during_training(weights, task) as batches:
            scaler = self._loss_scale.scaler(self._device) if self._loss_scale else None
            parameters = self._trainable_parameters()
            optimizer = self._optimizer(parameters, task.learning_rate)
            if ignores_rate(self._optimizer, optimizer, parameters, task.learning_rate):
                cause = "the function `optimizer` ignores its argument"
                check_setting(self.context, task, "learning_rate", cause, learning_rates(optimizer))

            terms = self._terms(parameters, task)
            steps = TorchSteps(optimizer, parameters, terms=terms, scaler=scaler, max_grad_norm=self._max_grad_norm)
            with nullcontext() if self._kept is None else self._kept.continuing(optimizer):
                if task.privacy is None:
                    for batch in self._batches(batches, optimizer, task):
                        steps.take(self._losses(batch))
                else:
                    self._take_private_steps(steps, optimizer, task, task.privacy)

            if self._loss_scale and scaler:
                self._loss_scale.keep(scaler, steps.means.result())

        result = trained()
        check_steps(self, task, weights, result)
        return TrainingResult(
            result,
            self.train_examples,
            batches=steps.taken,
            metrics=steps.means.result(),
            epochs=self._train.passes(task),
        )

    @classmethod
    def _may_take_gradient_steps(cls) -> bool:
        return cls.train is cls._own_train

    @property
    def _takes_gradient_steps(self) -> bool:
        # The gradient travels as a small change of the weights, which 16 bits would round away.
        is_precise = all(parameter.element_size() >= 4 for parameter in self._model_structure.trainable)
        return is_precise and self.train == self._own_train and not (self._roles.personal or self._loss_scale)

    def _take_gradient_step(
        self, weights: Weights, task: TrainingTask, result: Callable[[], Weights]
    ) -> TrainingResult:
        """Move the weights a little against the noisy gradient of all examples. The controller takes the real step."""
        task = replace(task, epochs=1, steps=None)
        with self._during_training(weights, task) as batches:
            parameters = self._trainable_parameters()
            gradient = NoisyGradient(self._optimizer(parameters, task.learning_rate), parameters)
            terms = self._terms(parameters, task)
            steps = TorchSteps(gradient, parameters, terms=terms, scaler=None, max_grad_norm=self._max_grad_norm)
            if normalises_batches(self._model_structure.layers):
                batches = without_single_examples(batches, task.usage)
            settings = sorted(unobserved(self.context.parameters).items()), self._constants
            seed = NoiseSeed(self._device, weights, settings)
            for batch in in_halves(batches, self._train.an_epoch(task)):
                gradient.begin(batch)
                steps.take(seed.observing(batch, self._losses(batch)))
            gradient.apply(seed)
        return TrainingResult(result(), self.train_examples, batches=1, metrics=steps.means.result(), epochs=1)

    def evaluate(self, weights: Weights) -> Evaluation:
        examples = 0
        has_tokens = False
        means = Means()
        left_out = Counter[str]()
        collected = Collected(self._metrics, self.context.logger)
        pooled = PooledMetrics(self._pooled_metrics)

        # Not inference_mode: models that keep tensors from one forward pass for the next could not train afterwards.
        with self._during_evaluation(weights), torch.no_grad(), ExitStack() as stack:
            # Layers that merge their weights in eval() must not do so in a lower precision.
            self._set_mode(training=False)
            stack.enter_context(self._autocast())
            for batch in self._parts(self._held_out_batches()):
                outputs, targets = self._forward(batch)
                size = batch_size(batch) or batch_size(targets)
                examples += size
                has_tokens = has_tokens or are_tokens(targets, size)
                with describing(batch):
                    means.add(self._batch_means(batch, outputs, targets, size, left_out))
                collected.add(outputs, targets, self._loss.ignored_label, are_lists=lists_targets(batch))
                self._pool(pooled, batch, outputs, targets)
                self._note_held_out_targets(targets)
                self.context.report(examples / max(1, self._test.examples))

        metrics = means.result()
        if math.isnan(metrics.get("accuracy", 0)):
            del metrics["accuracy"]  # soft targets have none
        for name, mean in collected.result().items():
            metrics[name] = mean.value
            left_out[name] = 0 if mean.weight is None else examples - mean.weight

        # Repeated draws and several crops of an example count once. A custom batch, such as a graph, can hold many.
        different = min(examples, self.test_examples) if examples and batch_size(batch) else examples
        in_part = {
            name: different - count * different // examples for name, count in left_out.items() if 0 < count < examples
        }
        tokens = {}
        if has_tokens:
            counted = means.labels().items()
            # The tokens of repeated draws count once too.
            tokens = {name: math.ceil(count * different / examples) for name, count in counted if name in metrics}
            tokens = {name: count for name, count in tokens.items() if name not in self._metrics}

        sums = pooled.sums
        if tokens.get("loss") and self._has_perplexity and PERPLEXITY not in {*metrics, *sums}:
            sums = {**sums, PERPLEXITY: sums_of(PERPLEXITY, [tokens["loss"], tokens["loss"] * metrics["loss"]])}
        return Evaluation(different, metrics, metric_examples=in_part, metric_tokens=tokens, sums=sums)

    @property
    def _has_perplexity(self) -> bool:
        """Whether the loss is known to be the cross-entropy of a language model."""
        return not self._loss.is_given and is_language_model(self.model)

    def outputs_and_targets(self, batch: Any) -> tuple[Any, Any]:
        """Call the model with a batch, and return the outputs and the targets. The batch is already on the model's
        device. Override this method if your batches have none of these forms:

        - `(x, y)` calls `model(x)`.
        - `(a, b, y)` and `((a, b), y)` call `model(a, b)`.
        - `({"a": a, "b": b}, y)` calls `model(a=a, b=b)`.
        - `{"a": a, "b": b, "labels": y}` calls `model(a=a, b=b)`, and also passes `labels=y` if the model accepts that
          argument. Keys that the model does not accept are left out.
        """
        return call(self.model, batch)

    def measure(self, outputs: Any, targets: Any) -> Mapping[str, Any]:
        """Return the metrics of one batch. Each must be a mean over the batch's examples, given as a number or a tensor
        with one element. Return NaN for a metric that is not defined, such as Dice for an empty mask. The mean then
        leaves these examples out, unless the metric has "loss" in its name."""
        return {name: WeightedFloat(mean) for name, mean in self._default_means(outputs, targets).items()}

    def loss_terms(self, batch: Any) -> int:
        """Return the number of terms over which the loss of `batch` is averaged, that is, the denominator of the mean.
        By default, this is the number of examples or, if the batch is a dictionary, the number of labelled tokens.

        Override this method if your loss is a mean over something other than examples or labelled tokens. The method is
        not used if your loss calls one of PyTorch's classification losses. If the targets are sequences of labels, the
        site sends the total as its number of tokens.
        """
        tokens = predicted_tokens(self.model, batch)
        return batch_size(batch) if tokens is None else tokens

    def _loss_weight(self, batch: Any, default: int) -> int:
        """Return the weight of a batch's loss. `default` is for batches of a custom type, whose size is not known."""
        if terms := self.loss_terms(batch):
            return terms
        is_size_known = batch_size(batch) > 0
        return 0 if is_size_known else default

    @property
    def _has_own_measure(self) -> bool:
        return getattr(self.measure, "__func__", None) is not TorchLearner.measure

    def _batch_means(
        self, batch: Any, outputs: Any, targets: Any, examples: int, left_out: Counter[str]
    ) -> dict[str, Mean]:
        """Return a batch's metrics as weighted means. A mean without a weight of its own gets `loss_terms`. The
        examples for which a metric is not defined are counted in `left_out`."""
        if self._has_own_measure:
            means = {}
            for name, value in self.measure(outputs, targets).items():
                means[name] = mean_of(value, examples)
                if not isinstance(value, WeightedFloat) and is_undefined(name, value):
                    means[name] = self._mean_where_defined(name, outputs, targets)
                    left_out[name] += examples - means[name].weight
        else:
            means = self._default_means(outputs, targets)
        terms = self._loss_weight(batch, examples)
        has_own_terms = getattr(self.loss_terms, "__func__", None) is not TorchLearner.loss_terms
        labels = terms if has_own_terms or predicted_tokens(self.model, batch) is not None else None
        return {name: mean.or_weight(terms, labels) for name, mean in means.items()}

    def _mean_where_defined(self, name: str, outputs: Any, targets: Any) -> Mean:
        """Measure each mask of a batch alone, because a single empty one can make the mean of the batch NaN."""
        can_divide = are_masks(targets) and isinstance(outputs, torch.Tensor) and len(targets) > 1
        batches = [(outputs, targets)] if can_divide else []
        return mean_over_examples(name, lambda example: self.measure(*example).get(name, math.nan), batches)

    def _default_means(self, outputs: Any, targets: Any) -> dict[str, Mean]:
        """Return a batch's loss and, if it can be computed, its accuracy."""
        loss = self._loss(outputs, targets)
        accuracy = self._batch_accuracy(loss, scores_of(outputs), targets)
        means = {"loss": replace(loss.mean(), labels=None if loss.call is None else loss.call.labels())}
        if accuracy is not None:
            means["accuracy"] = accuracy
        return means

    def _batch_accuracy(self, loss: TorchLoss, scores: Any, targets: Any) -> Mean | None:
        return loss.accuracy(scores, targets)

    def _pool(self, pooled: PooledMetrics, batch: Any, outputs: Any, targets: Any) -> None:
        """Add a batch's outputs and targets to the sums that the pooled metrics need."""
        if pooled.needs_classes:
            self._pool_classes(pooled, self._loss(outputs, targets), scores_of(outputs), targets)
        if pooled.needs_values:
            pooling.add_values(pooled, scores_of(outputs), targets)
        if pooled.needs_segmentation:
            pooling.add_segmentation(pooled, self._loss, outputs, targets)
        if pooled.needs_survival:
            pooling.add_survival(pooled, scores_of(outputs), targets)
        if PERPLEXITY in pooled.names:
            pooling.add_cross_entropy(pooled, self._loss(outputs, targets), predicted_tokens(self.model, batch))

    def _pool_classes(self, pooled: PooledMetrics, loss: TorchLoss, scores: Any, targets: Any) -> None:
        pooling.add_predicted_classes(pooled, loss, scores, targets)

    def _held_out_batches(self) -> Iterable[Any]:
        return self._test.for_evaluation(self._evaluation_size)

    def _evaluation_size(self) -> int:
        # Measuring an example takes a forward pass, which a simulated client would repeat in each of its tasks.
        fit_training_batch = self._test.examples <= (self._training_batch_size or 1)
        example_bytes = 0 if fit_training_batch else self._example_bytes
        return evaluation_size(example_bytes, self._training_batch_size)

    @cached_property
    def _example_bytes(self) -> int:
        with _unchanged(self.model):
            return bytes_per_example(self.model, self._forward, next(self._parts([self._test.first()])))

    def _enter_training_mode(self) -> None:
        self._set_mode(training=True)

    def _set_mode(self, *, training: bool) -> None:
        """Switch the model to training or evaluation mode. Frozen normalisation layers stay in evaluation mode."""
        vars(self).pop("_device", None)
        frozen = self._frozen_norms
        set_mode(self._model_structure, training=training)
        for layer in frozen:
            layer.eval()

    @cached_property
    def _frozen_norms(self) -> list[nn.Module]:
        """The frozen normalisation layers. They are found before the first change of mode, so that a subclass may
        freeze layers at the end of its constructor."""
        return frozen_norms(self._model_structure)

    def _try_to_train(self) -> None:
        """Do what a training task does with one batch, but leave the model as it is."""
        self._refresh_structure()
        self._set_mode(training=True)
        parameters = self._trainable_parameters()
        optimizer = self._optimizer(parameters, _TRIAL_RATE)
        if self._lr_schedule is not None:
            self._lr_schedule.scheduler_after(1, optimizer)
        if self.context.private_training:
            _ = self._private_gradients  # Creating it raises now if the model cannot be trained privately.
        if self.context.shared_noise:
            self._shared_parameters()
        # Private training never gives the collate function several examples.
        batch = self._single_examples().alone(0) if self.context.private_training else self._train.first()
        for loss in self._losses(batch):
            if not self.context.private_training or loss.value.requires_grad:
                loss.value.backward()
        for parameter in parameters:
            parameter.grad = None

    def _try_to_evaluate(self) -> None:
        """Evaluate one batch and discard the result, so that errors are raised before the first task."""
        self._refresh_structure()
        self._set_mode(training=False)
        with torch.no_grad(), self._autocast():
            batch = next(self._parts([self._test.first()]))
            pooled = PooledMetrics(self._pooled_metrics)
            outputs, targets = self._forward(batch)
            self._pool(pooled, batch, outputs, targets)
            _ = pooled.sums  # raises if a metric does not fit the model
            # Custom metrics may need more examples, such as some of each class.
            if not self._has_own_measure:
                with describing(batch):
                    self._default_means(outputs, targets)

    def _trainable_parameters(self) -> list[nn.Parameter]:
        parameters = list(self._model_structure.trainable)
        if not parameters:
            raise ValueError("no parameter of the model requires a gradient, so there is nothing to train")
        return parameters

    def _batches(self, batches: Iterator[Any], optimizer: Any, task: TrainingTask) -> Iterator[Any]:
        """Wrap a task's batches so that they step the scheduler.

        If the model has BatchNorm layers, a single example that is left at the end of an epoch is skipped.
        """
        if self._lr_schedule is not None:
            own_epoch = None if self._train_before_pooling is None else self._train_before_pooling.an_epoch(task)
            batches = self._lr_schedule.over(batches, optimizer, task, self._train.an_epoch(task), own_epoch)
        if not normalises_batches(self._model_structure.layers):
            return batches
        if self._micro_batch_size and self._micro_batch_size < self._train.size(task):
            self.context.warn(
                "BatchNormInMicroBatches",
                f"BatchNorm normalises each micro-batch of {self._micro_batch_size} examples separately, so the steps "
                "differ from those of whole batches. To avoid that, raise micro_batch_size or freeze these layers",
            )
        return without_single_examples(batches, task.usage)

    def _take_private_steps(
        self, steps: TorchSteps, optimizer: Any, task: TrainingTask, privacy: PrivateTraining
    ) -> None:
        """Take the task's steps of DP-SGD, each with the noisy mean gradient of a sample of the examples."""
        samples: Iterator[Any] = task.batches(self.train_examples)
        if self._lr_schedule is not None:
            samples = self._lr_schedule.over(samples, optimizer, task, task.epoch_batches(self.train_examples))
        with self._private_gradients.training():
            for indices in samples:
                steps.take_with(self._private_gradients.noisy_mean(indices.tolist(), privacy))

    def _submit_gradients(self, weights: Weights, task: TrainingTask, privacy: PrivateTraining) -> TrainingResult:
        """Submit the clipped gradient sums of one batch, for a step with shared noise. The weights stay unchanged."""
        with self._during_training(weights, task):
            parameters = self._shared_parameters()
            optimizer = self._optimizer(list(parameters.values()), _TRIAL_RATE)
            if not _is_plain_sgd(optimizer, parameters.values()) or self._lr_schedule or self._max_grad_norm:
                log_unused_optimizer()
            (indices,) = task.batches(self.train_examples)
            with self._private_gradients.training():
                sums = self._private_gradients.clipped_sums(indices.tolist(), privacy)

        arrays = {}
        for (name, parameter), total in zip(parameters.items(), sums, strict=True):
            arrays[name] = total.view(parameter.shape).cpu().numpy()
        privacy.submit(arrays)
        return TrainingResult(weights, self.train_examples)

    def _shared_parameters(self) -> dict[str, nn.Parameter]:
        """Return the trainable parameters by their names in the federation, with the first name for tied ones.

        Raises ValueError if one is not sent.
        """
        parameters = self._trainable_parameters()
        in_state = parameters_in_state(self.model)
        names = first_names(in_state, self._roles.sent)
        if any(id(parameter) not in names for parameter in parameters):
            raise ValueError("with shared noise, all trained parameters must be sent: remove the personal layers")
        return {self._tensor_names.of(names[id(parameter)]): parameter for parameter in parameters}

    @cached_property
    def _private_gradients(self) -> PrivateGradients:
        """The object that computes DP-SGD's gradients. Raises ValueError if the model cannot be trained privately."""
        if self._loss_scale is not None:
            raise ValueError(
                "the loss scale of float16 depends on the examples, which differential privacy does not allow: use "
                "mixed_precision=torch.bfloat16 or None, with a model in that dtype or in float32"
            )
        examples = self._single_examples()
        if self._coupling_in(examples.spread(_TRIED_EXAMPLES)) is Coupling.COMPARES:
            raise ValueError(COMPARING_LOSS)
        gradients = ExampleGradients(
            model=self.model,
            parameters=self._trainable_parameters(),
            forward=self._forward,
            loss=lambda outputs, targets: self._loss(outputs, targets).value,
            autocast=self._autocast,
        )
        return PrivateGradients(gradients, examples, self._micro_batch_size, self.context.kept_trials)

    def _losses(self, batch: Any) -> Iterator[Mean]:
        """Return a loss for each micro-batch of a batch. Until it is known whether the loss makes examples depend on
        each other, this also tests that, and keeps the answer in `_coupling`."""
        parts = parts_of(batch, self._micro_batch_size)
        if len(parts) <= 1:
            return map(self._mean_loss, parts)

        if self._coupling is None:
            self._coupling = self._coupling_in(parts)
            self._warn_if_model_loss_is_no_mean(batch, micro_batch=parts[0])
        if self._coupling is Coupling.NONE:
            return map(self._mean_loss, parts)
        # The loss of the whole batch is not known to be the mean of the micro-batches' losses.
        return whole_batch_losses(self.model, parts, self._autocast_forward, self._autocast_loss)

    def _mean_loss(self, batch: Any) -> Mean:
        with describing(batch), self._autocast():
            loss = self._loss(*self._forward(batch))
        mean = loss.mean()
        return mean.or_weight(self._loss_weight(batch, 1)) if mean.weight is None else mean

    def _warn_if_model_loss_is_no_mean(self, batch: Any, micro_batch: Any) -> None:
        """Warn if the model computes its own loss, and the first examples of `batch` show that this loss is not a mean
        over examples."""
        sample_size = min(max(_MIN_COMPARED_EXAMPLES, batch_size(micro_batch)), _MAX_COMPARED_EXAMPLES)
        sample = parts_of(batch, sample_size)[0]
        if not self._loss.is_given and differs_in_parts(self.model, sample, self._mean_loss):
            self.context.warn(
                "LossInMicroBatches",
                "the loss that the model returns is not a mean over examples, so micro_batch_size changes the "
                "steps. To avoid that, compute it in a function that you pass as loss=…, or raise micro_batch_size",
            )

    def _coupling_in(self, batches: Iterable[Any]) -> Coupling | None:
        """Test on these batches how a custom loss makes examples depend on each other. The model stays unchanged."""
        if (loss := self._loss.custom) is None:
            return Coupling.NONE
        loss_unchanged = _unchanged(loss) if isinstance(loss, nn.Module) else nullcontext()
        with _unchanged(self.model), loss_unchanged, torch.no_grad():
            return coupling_of(loss, map(self._autocast_forward, batches))

    def _autocast_forward(self, batch: Any) -> tuple[Any, Any]:
        with self._autocast():
            return self._forward(batch)

    def _autocast_loss(self, outputs: Any, targets: Any) -> torch.Tensor:
        with self._autocast():
            return self._loss(outputs, targets).value

    def _parts(self, batches: Iterable[Any]) -> Iterator[Any]:
        """Divide each batch into micro-batches, and return an iterator over all of these."""
        return (part for batch in batches for part in parts_of(batch, self._micro_batch_size))

    def _forward(self, batch: Any) -> tuple[Any, Any]:
        """Move a batch to the model's device, call the model, and return its outputs and the targets."""
        batch = moved(batch, self._device)
        with describing(batch):
            return self.outputs_and_targets(widened_batch(batch) if self._is_widened else batch)

    def _autocast(self) -> AbstractContextManager[Any]:
        return nullcontext() if self._precision is None else torch.autocast(self._device.type, dtype=self._precision)

    @cached_property
    def _device(self) -> torch.device:
        """The model's device. It is looked up again after each change of mode, and so for each task."""
        return next((p.device for p in self.model.parameters()), torch.device("cpu"))


def _sgd(parameters: Iterable[nn.Parameter], learning_rate: float) -> Any:
    """Return an optimiser that takes the same steps as GradientDescent, and that schedulers and scalers can work
    with."""
    return torch.optim.SGD(parameters, lr=learning_rate)


def _is_plain_sgd(optimizer: Any, parameters: Iterable[nn.Parameter]) -> bool:
    """Return whether the optimiser trains exactly these parameters by SGD, without any settings of its own."""
    if type(optimizer) is not torch.optim.SGD:
        return isinstance(optimizer, GradientDescent)
    optimized_ids = {id(parameter) for group in optimizer.param_groups for parameter in group["params"]}
    if optimized_ids != set(map(id, parameters)):
        return False
    return all(map(_is_plain_group, optimizer.param_groups))


def _is_plain_group(group: Mapping[str, Any]) -> bool:
    settings = (group["lr"], group["momentum"], group["weight_decay"], group["maximize"])
    return settings == (_TRIAL_RATE, 0, 0, False)


@contextmanager
def _unchanged(model: nn.Module) -> Iterator[None]:
    """Run the block with a fixed seed, and then restore the model's buffers and PyTorch's random state."""
    with restored_buffers(model), seeded(0, model.parameters()):
        yield
