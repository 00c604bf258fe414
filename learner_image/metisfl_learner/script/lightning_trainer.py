"""The callback that exchanges the model during one `fit()` of a Lightning trainer."""

import importlib
from collections.abc import Sized
from dataclasses import replace
from functools import partial
from typing import Any

from metisfl_learner.adapters.best_values import BestValues
from metisfl_learner.adapters.torch.batch_sizes import step_sizes
from metisfl_learner.checks.example_sets.counting import count_in_script
from metisfl_learner.script.exchange import Exchange
from metisfl_learner.script.hooks import run_early
from metisfl_learner.script.keeping import Kept, generators_of
from metisfl_learner.script.loop import Loop, Version, refusals
from metisfl_learner.script.names import GivenNames, ScriptNames
from metisfl_learner.script.progress import OWN_PROGRESS

_REFUSED_CALLBACKS = {
    "EarlyStopping": "would end one site alone; set termination.targetMetric or termination.plateau instead",
    "StochasticWeightAveraging": "keeps its own copy of the weights, which would ignore the global model",
    "WeightAveraging": "keeps its own copy of the weights, which would ignore the global model",
}


def add_rounds(
    trainer: Any,
    exchange: Exchange,
    *,
    keep: bool,
    send: Any,
    input_names: GivenNames,
    version: Version,
    keep_bfloat16: bool,
) -> None:
    """Add the callback that runs the rounds to a trainer. Raises ValueError for a trainer that cannot be federated."""
    with refusals(exchange):
        _require_supported(trainer)
    # Lightning has two packages, each of which only accepts its own callbacks.
    package = type(trainer.fit_loop).__module__.partition(".loops.")[0]
    callback_class = type("Rounds", (_Rounds, importlib.import_module(package).Callback), {})
    keep_bfloat16 |= trainer.precision == "bf16-true"
    trainer.callbacks.insert(0, callback_class(exchange, keep, send, ScriptNames(input_names), version, keep_bfloat16))


class _Rounds:
    def __init__(
        self, exchange: Exchange, keep: bool, send: Any, names: ScriptNames, version: Version, keep_bfloat16: bool
    ) -> None:
        self._keep_bfloat16 = keep_bfloat16
        self._exchange = exchange
        self._names = names
        self._keep = keep
        self._version = version
        self._send = send
        self._ended = False
        self._steps_left: int | None = None
        """The number of steps that are left in the current round; None if the round ends with an epoch."""
        self._global_step = 0
        self._position: dict[str, Any] = {}
        """Lightning's counters at the end of the last round. They are kept, and only applied after a restart."""
        self._best_values = BestValues()
        self._is_evaluating_global_model = False

    def on_train_start(self, trainer: Any, module: Any) -> None:
        with refusals(self._exchange):
            _require_supported(trainer)  # The module may have added callbacks.
            loader = _one_loader(trainer.train_dataloader, "training")
            held_out = _validation_loader(trainer)
            examples = count_in_script(loader)
            test_examples = count_in_script(held_out)

        step_size, smallest_step_size = step_sizes(
            loader, examples, trainer.num_training_batches, trainer.accumulate_grad_batches
        )
        stateful = self._stateful_objects(trainer, loader)
        kept = Kept(stateful, self._exchange.read_settings()) if self._keep else None

        # Join the federation, and wait for the first round. A kept position means that the script was restarted.
        evaluate = partial(self._evaluate, trainer) if test_examples else None
        names = replace(self._names, holders=(trainer.datamodule,))
        self._loop = Loop(self._exchange, evaluate, kept, names, self._version)
        self._epochs = self._loop.run(
            module, self._send, loader, held_out, step_size, smallest_step_size, keep_bfloat16=self._keep_bfloat16
        )
        self._advance(trainer)
        if self._position and not self._ended:
            self._restore_position(trainer)

        # Run after the other callbacks, which may still change the weights at the end of a round, but before the
        # checkpoints, so that they get the global model.
        checkpoints = trainer.checkpoint_callbacks
        others = [callback for callback in trainer.callbacks if callback is not self and callback not in checkpoints]
        trainer.callbacks = [*others, self, *checkpoints]

    def _stateful_objects(self, trainer: Any, loader: Any) -> list[Any]:
        """Return the objects whose state a restarted script needs, in the order in which they are stored."""
        schedulers = [config.scheduler for config in trainer.lr_scheduler_configs]
        objects = [*trainer.optimizers, *schedulers, trainer.precision_plugin, self._position, *generators_of(loader)]
        return objects + [callback for callback in trainer.callbacks if _has_own_state(callback)]

    def on_train_batch_end(self, trainer: Any, module: Any, *arguments: Any) -> None:
        if self._ended or self._steps_left is None:
            return
        # Lightning counts the steps of each optimiser, so that one batch of a GAN would count twice.
        if trainer.global_step > self._global_step:
            self._steps_left -= 1
        self._global_step = trainer.global_step
        if not self._steps_left:
            run_early(module, "on_train_batch_end", *arguments)
            self._note_position(trainer)
            self._advance(trainer)

    def on_train_epoch_end(self, trainer: Any, module: Any) -> None:
        if self._ended:
            run_early(module, "on_train_epoch_end")
            self._loop.load_published_again()
        # This hook also runs if max_steps or max_time have cut the epoch short.
        elif self._steps_left is None and trainer.is_last_batch:
            run_early(module, "on_train_epoch_end")
            if not trainer.fit_loop.restarting:  # ReduceLROnPlateau gets this epoch's metric before it is saved.
                run_early(trainer.fit_loop.epoch_loop, "update_lr_schedulers", "epoch", True)
            self._note_position(trainer)
            self._advance(trainer)

    def on_train_end(self, trainer: Any, module: Any) -> None:
        if not self._ended:
            with refusals(self._exchange):
                raise ValueError(
                    f"the Lightning trainer stopped at step {trainer.global_step}, before the federation ended; raise "
                    "its max_epochs and max_steps, so that all rounds fit"
                )
        self._loop.load_published_again()

    def on_validation_batch_end(self, trainer: Any, module: Any, outputs: Any, batch: Any, index: int, *_: Any) -> None:
        OWN_PROGRESS.report()
        if self._is_evaluating_global_model:
            OWN_PROGRESS.report((index + 1) / sum(trainer.num_val_batches))

    def on_validation_end(self, trainer: Any, module: Any) -> None:
        if not self._is_evaluating_global_model:
            self._best_values.add_local(trainer.callback_metrics, sanity_check=trainer.sanity_checking)

    def _evaluate(self, trainer: Any) -> dict[str, Any]:
        """Run a validation, and return the metrics that the module logs, as the mean of all ranks."""
        # The validation runs in the middle of training, so the state that it changes is restored afterwards.
        connector = trainer._logger_connector
        first_iteration = connector._first_loop_iter
        trainer.validating = True
        self._is_evaluating_global_model = True
        (metrics,) = trainer.fit_loop.epoch_loop.val_loop.run() or [{}]
        self._is_evaluating_global_model = False
        connector._first_loop_iter = first_iteration
        trainer.training = True

        self._best_values.add_global(metrics, self._loop.warn)
        device = trainer.strategy.root_device
        return {name: trainer.strategy.reduce(metrics[name].to(device, copy=True)) for name in sorted(metrics)}

    def _note_position(self, trainer: Any) -> None:
        """Record Lightning's counters at the end of a round, so that they are saved with the script's state."""
        self._position.update(
            epochs=trainer.current_epoch + bool(trainer.is_last_batch),
            counters=[counter.state_dict() for counter in _counters(trainer)],
            epoch_ended=self._steps_left is None,
        )

    def _restore_position(self, trainer: Any) -> None:
        """Restore Lightning's counters after a restart. In any epoch but the first, Lightning also shuffles with the
        restored random numbers."""
        if trainer.ckpt_path:
            self._loop.warn_of_inexact_restart("Lightning counts epochs and steps from those in ckpt_path")
            return
        epochs = trainer.fit_loop.epoch_progress
        for tracker in (epochs.total, epochs.current):
            tracker.load_state_dict(dict.fromkeys(tracker.state_dict(), self._position["epochs"]))
        for counter, saved in zip(_counters(trainer), self._position["counters"], strict=True):
            counter.load_state_dict(saved)
        self._global_step = trainer.global_step
        if not self._position["epoch_ended"]:
            self._loop.warn_of_inexact_restart(
                "Lightning cannot continue within an epoch, so the order of the data and random numbers differ, and "
                "ReduceLROnPlateau may lack a metric; to avoid that, set training.epochs instead of training.steps"
            )
        elif getattr(trainer.train_dataloader, "persistent_workers", False):
            self._loop.warn_of_inexact_restart("random numbers differ, because the loader has persistent workers")

    def _advance(self, trainer: Any) -> None:
        """Wait for the next epoch, and note its number of steps. After the last round, stop the trainer."""
        if (epoch := next(self._epochs, None)) is None:
            self._ended = trainer.should_stop = True
            # Lightning ignores `should_stop` until these minimums are reached.
            trainer.fit_loop.min_epochs = trainer.fit_loop.epoch_loop.min_steps = None
        else:
            self._steps_left = epoch.steps or None
            self._global_step = trainer.global_step


def _counters(trainer: Any) -> list[Any]:
    """Return Lightning's counters of batches and of optimiser steps."""
    loop = trainer.fit_loop.epoch_loop
    steps = [loop.automatic_optimization.optim_progress, loop.manual_optimization.optim_step_progress]
    return [loop.batch_progress, *steps]


def _has_own_state(callback: Any) -> bool:
    """Return whether a callback has a `state_dict` other than those of Lightning's own callbacks, such as timers and
    checkpoints."""
    return not callback.state_dict.__module__.startswith(("lightning.", "pytorch_lightning."))


def _validation_loader(trainer: Any) -> Any:
    """Return the DataLoader of the validation, or an empty tuple if there is no validation."""
    if not trainer.enable_validation:
        return ()
    # The float 1.0 means all batches, but the integer 1 means one batch.
    if trainer.limit_val_batches != 1.0 or isinstance(trainer.limit_val_batches, int):
        raise ValueError("limit_val_batches would report the metrics of a part as those of all examples; pass a Subset")
    trainer.validating = True
    trainer.fit_loop.epoch_loop.val_loop.setup_data()
    trainer.training = True
    return _one_loader(trainer.val_dataloaders, "validation")


def _one_loader(loader: Any, purpose: str) -> Any:
    """Return the DataLoader, unpacking a list of one for validation.

    Raises ValueError unless it is a single DataLoader whose data set has a length.
    """
    if isinstance(loader, list | tuple) and len(loader) == 1 and purpose == "validation":
        (loader,) = loader
    if not isinstance(getattr(loader, "dataset", None), Sized):
        raise ValueError(f"the {purpose} data must be one DataLoader whose data set has a length, the site's weight")
    return loader


def _require_supported(trainer: Any) -> None:
    """Raise ValueError if one of the trainer's callbacks or its strategy cannot be federated."""
    for callback in trainer.callbacks:
        for kind in type(callback).__mro__:
            if reason := _REFUSED_CALLBACKS.get(kind.__name__):
                raise ValueError(f"the callback {type(callback).__name__} {reason}")
    if "DeepSpeed" in type(trainer.strategy).__name__:
        raise ValueError("DeepSpeed keeps its own copy of the weights, which would ignore the global model")
    if getattr(trainer.strategy, "_start_method", "popen") != "popen":
        raise ValueError("this strategy trains in processes whose model the script does not keep; use strategy='ddp'")
