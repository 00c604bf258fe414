"""A learner around a LightningModule."""

import math
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

import torch

from metisfl_learner.adapters.best_values import BestValues
from metisfl_learner.adapters.common import metric_names, targets_of
from metisfl_learner.adapters.lightning.data import Epochs, examples_of, held_out, overrides, set_up_once, without_last
from metisfl_learner.adapters.lightning.fitting import LightningFitting
from metisfl_learner.adapters.lightning.pooling import pooling_hooks
from metisfl_learner.adapters.lightning.progress import KeptProgress
from metisfl_learner.adapters.lightning.trainers import Trainers, unwrapped
from metisfl_learner.adapters.torch.batch_norm import normalises_batches
from metisfl_learner.adapters.torch.batches import Collate, DatasetBatches, Examples
from metisfl_learner.adapters.torch.devices import move_to_device
from metisfl_learner.adapters.torch.module_learner import ModuleLearner
from metisfl_learner.adapters.torch.tensors.sending import Send
from metisfl_learner.adapters.torch.widening import required_autocast, types_to_widen, widen
from metisfl_learner.checks.ignored_settings import check_setting
from metisfl_learner.checks.training_checks import check_steps, note_widening
from metisfl_learner.learner import Evaluation, LearnerContext, TaskCancelled, TrainingResult, TrainingTask, Weights
from metisfl_learner.pooling import PooledMetrics

_BATCH_WITHOUT_TRAINING = 8
"""The batch size for held-out data without a DataLoader, until a training task has set one."""

_MIXED_PRECISIONS = {"16-mixed": "float16", "bf16-mixed": "bfloat16"}


class _CheckComplete(BaseException):
    """Ends `Trainer.fit` before its first batch."""


class LightningLearner(ModuleLearner):
    """Runs a LightningModule's training_step(), validation_step(), optimisers and hooks with Lightning's Trainer.

    The module sees all rounds as one long training run: `current_epoch`, `global_step` and schedulers continue from
    round to round. The learner uses the learning rates that you set in configure_optimizers(). It reports the metrics
    that the module logs during validation, and removes the prefix "val_" or "val/" from their names: "val_loss" becomes
    "loss".

    - `model`: a LightningModule from the package lightning.pytorch or pytorch_lightning. It may be compiled with
      torch.compile.
    - `train`, `test`, `collate`, `send`: as in TorchLearner. If you omit `train` and `test`, the learner calls
      train_dataloader() and val_dataloader() on `datamodule`, or on `model` if there is no `datamodule`.
    - `keep_optimizer`: if true, the optimisers' state, such as Adam's moments, is carried over from one round to the
      next.
    - `pooled_metrics`: the names of metrics that the controller computes over the examples of all sites, such as
      `["f1"]` or `["rmse"]`. To use them, return {"outputs": …, "targets": …} from validation_step(). The outputs can
      be regression values, boolean decisions or logits.
    - `keep_bfloat16`: as in TorchLearner, which also describes how 16-bit parameters are converted to float32. They are
      not converted with a `precision` such as "bf16-true".
    - `trainer_options`: arguments of the Trainer, such as gradient_clip_val, precision or callbacks. max_epochs and
      max_steps count the epochs and steps of all rounds together.

    If your module reads `trainer.max_epochs` or `trainer.estimated_stepping_batches`, pass `max_epochs` to
    LightningLearner. The state of callbacks and the module's plain Python attributes are lost when the learner
    restarts. The learner refuses EarlyStopping, and callbacks for gradual unfreezing or weight averaging. It also
    refuses Trainer options that choose devices or shorten a round, such as `devices` and `limit_train_batches`.

    prepare_data(), setup() and configure_model() run once, when the learner starts, and teardown() does not run.

    Raises TypeError if `model` is not a LightningModule or the data cannot be used. Raises ValueError if
    `trainer_options` contains an unsupported option.
    """

    framework = "lightning"

    def __init__(
        self,
        context: LearnerContext,
        model: torch.nn.Module,
        train: Examples | None = None,
        test: Examples | None = None,
        *,
        datamodule: Any = None,
        keep_optimizer: bool = True,
        pooled_metrics: Iterable[str] = (),
        collate: Collate | None = None,
        send: Send = "all",
        keep_bfloat16: bool = False,
        **trainer_options: Any,
    ) -> None:
        if hasattr(train, "train_dataloader"):  # Trainer.fit takes a data module in this position too
            datamodule = train
            train = None
        self._pooled_metrics = PooledMetrics(pooled_metrics).names
        model = unwrapped(model)
        self._trainers = Trainers(model, datamodule, trainer_options)
        self._device = move_to_device(context, model)

        sources = [model] if datamodule is None else [datamodule, model]
        with self._trainers.new(self._device) as trainer:
            for source in sources:
                set_up_once(source, "validate" if context.evaluator else "fit")
            # A precision such as "bf16-true" changes the dtypes, which must be final before the model is described.
            trainer.precision_plugin.convert_module(model)
            precision = trainer.precision
            self._batches_per_trainer_step: int = trainer.accumulate_grad_batches

        narrow_types = types_to_widen(model, keep_bfloat16=keep_bfloat16)
        if narrow_types and context.widens_16_bits and precision in ("32-true", *_MIXED_PRECISIONS):
            note_widening(context)
            widen(model, narrow_types)
            precision = self._trainers.use_widened_module(required_autocast(model), self._device)
        context.placement.mixed_precision = _MIXED_PRECISIONS.get(precision, "")

        if not context.evaluator:
            train = examples_of(train, sources[0], "train_dataloader")
        if overrides(model, "validation_step"):
            test = examples_of(test, sources[0], "val_dataloader")
        elif test is not None:
            raise TypeError(f"{type(model).__name__} has no validation_step() for the held-out examples: define it")

        super().__init__(context, model, send)
        self._tokenizer_holders = (datamodule,)
        self._begin_with(train, test, collate)
        self._progress = KeptProgress(context, keep_optimizer)
        self._best_values = BestValues()
        context.logger.info("learning rates come from configure_optimizers(), not from training.learningRate")

    def check_one_batch(self) -> None:
        """Check the Trainer's configuration and the optimisers. This method runs no training step, because a step could
        change the module irreversibly."""
        if self.context.evaluator:
            return

        def check(trainer: Any, module: Any) -> None:
            self._progress.state_of(trainer)
            raise _CheckComplete

        task = TrainingTask(round=1, epochs=1, batch_size=1, learning_rate=0.0, seed=0)
        with suppress(_CheckComplete), self._trainers.new(self._device, on_fit_start=check) as trainer:
            trainer.fit(self.model, self._train_data_for_trainer(iter(()), task), self._val_data_for_trainer())

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        if task.steps:
            task = replace(task, steps=task.steps * self._batches_per_trainer_step)
        fitting = LightningFitting(task, self._progress, self._terms)

        def note_validation(trainer: Any, module: Any) -> None:
            self._best_values.add_local(trainer.callback_metrics)

        with (
            self._during_training(weights, task) as batches,
            self._trainers.new(self._device, on_validation_end=note_validation, **fitting.hooks()) as trainer,
        ):
            try:
                trainer.fit(self.model, self._train_data_for_trainer(batches, task), self._val_data_for_trainer())
            except TaskCancelled:
                self._progress.keep_cancelled(trainer)
                raise
            self._progress.keep(trainer, fitting.means.result())
            # Free the optimisers now. A Trainer has reference cycles, so it is itself freed late.
            trainer.optimizers = []

        check_setting(self.context, task, "learning_rate", "configure_optimizers() sets it", fitting.learning_rates)
        trained = self._weights()
        without_terms = {self._tensor_names.of(name) for name in fitting.without_terms(self.model)}
        check_steps(self, task, weights, trained, without_terms)

        # Lightning does not count the steps of optimisers that the module uses without its wrapper. The planned number
        # is then reported.
        steps = fitting.steps or task.steps or task.epochs * self._train.an_epoch(task)
        return TrainingResult(
            trained,
            self.train_examples,
            batches=steps,
            metrics=fitting.means.result(),
            epochs=self._train.passes(task),
        )

    def evaluate(self, weights: Weights) -> Evaluation:
        pooled = PooledMetrics(self._pooled_metrics)

        def begin(trainer: Any, module: Any, batch: Any, index: int, *_: Any) -> None:
            self._note_held_out_targets(targets_of(batch))
            batches = sum(trainer.num_val_batches)
            self.context.report((index + 1) / batches if math.isfinite(batches) else None)

        hooks = {"on_validation_batch_start": begin, **pooling_hooks(pooled)}
        with self._during_evaluation(weights), self._trainers.new(self._device, **hooks) as trainer:
            self._progress.restore_counters(trainer)
            (logged,) = trainer.validate(self.model, self._val_data_for_trainer(), verbose=False)
        self._best_values.add_global(logged, self.context.warn)
        if not logged and not pooled.names:
            self.context.warn("NoMetricsLogged", "validation_step() logs no metrics: call self.log('val_loss', loss)")
        metrics = _without_prefix(metric_names(logged))
        return Evaluation(self.test_examples, metrics, sums=pooled.sums)

    def _train_data_for_trainer(self, batches: Iterator[Any], task: TrainingTask) -> Epochs:
        """Wrap a task's batches in an object that the Trainer accepts as its training DataLoader.

        If the model has batch normalisation and an epoch ends with a batch of one example, that batch is skipped.
        """
        batches_per_epoch = self._train.an_epoch(task)
        batch_size = self._train.size(task)
        length = task.steps or batches_per_epoch

        ends_with_one_example = isinstance(self._train, DatasetBatches) and self.train_examples % batch_size == 1
        # The last example is not alone if it was merged into the previous batch.
        ends_with_one_example &= batches_per_epoch * batch_size > self.train_examples
        if ends_with_one_example and normalises_batches(self.model.modules()):
            batches = without_last(batches, batches_per_epoch, task.usage)
            length -= length // batches_per_epoch
        return Epochs(batches, length, self._train.dataset, batch_size)

    def _val_data_for_trainer(self) -> Any:
        return held_out(self._test, self._training_batch_size or _BATCH_WITHOUT_TRAINING)


def _without_prefix(metrics: Mapping[str, float]) -> dict[str, float]:
    """Remove the prefix "val_" from the metrics' names, unless the shorter name is already taken."""
    renamed = {}
    for name, value in metrics.items():
        short = re.sub(r"^val_(?=[A-Za-z])", "", name)
        renamed[name if short in metrics else short] = value
    return renamed
