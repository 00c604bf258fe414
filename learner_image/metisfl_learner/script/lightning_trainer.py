"""The callback that exchanges the model during one `fit()` of a Lightning trainer."""

from __future__ import annotations

import importlib
from collections.abc import Sized
from typing import Any

from metisfl_learner.adapters.torch.step_sizes import step_sizes
from metisfl_learner.script.exchange import Exchange
from metisfl_learner.script.keeping import Kept
from metisfl_learner.script.loop import Loop, refusals

_REFUSED_CALLBACKS = {
    "EarlyStopping": "would end one site alone; set termination.targetMetric or termination.plateau instead",
    "StochasticWeightAveraging": "keeps its own copy of the weights, which would ignore the global model",
    "WeightAveraging": "keeps its own copy of the weights, which would ignore the global model",
}


def add_rounds(trainer: Any, exchange: Exchange, *, keep: bool, send: Any) -> None:
    """Raises ValueError for a trainer that cannot be federated."""
    with refusals(exchange):
        _check(trainer)
    # Lightning has two packages, each of which only accepts its own callbacks.
    package = type(trainer.fit_loop).__module__.partition(".loops.")[0]
    callback = type("Rounds", (_Rounds, importlib.import_module(package).Callback), {})
    trainer.callbacks.insert(0, callback(exchange, keep, send))


class _Rounds:
    def __init__(self, exchange: Exchange, keep: bool, send: Any) -> None:
        self._exchange = exchange
        self._keep = keep
        self._send = send
        self._ended = False
        self._steps_left: int | None = None
        """In the current round; None if that ends with an epoch."""
        self._global_step = 0

    def on_train_start(self, trainer: Any, module: Any) -> None:
        with refusals(self._exchange):
            _check(trainer)  # The module may have added callbacks.
            loader = trainer.train_dataloader
            examples, held_out = _examples(loader, "training"), _held_out(trainer)
        size, smallest = step_sizes(loader, examples, trainer.num_training_batches, trainer.accumulate_grad_batches)
        schedulers = [each.scheduler for each in trainer.lr_scheduler_configs]
        objects = [*trainer.optimizers, *schedulers, trainer.precision_plugin]
        kept = Kept(objects, self._exchange.read_settings()) if self._keep else None
        self._loop = Loop(self._exchange, (lambda: _evaluate(trainer)) if held_out else None, kept)
        self._epochs = self._loop.run(module, self._send, examples, held_out, size, smallest)
        self._advance(trainer)
        # Other callbacks may still change the weights at the end of a round. Checkpoints get the global model.
        checkpoints = trainer.checkpoint_callbacks
        others = [each for each in trainer.callbacks if each is not self and each not in checkpoints]
        trainer.callbacks = [*others, self, *checkpoints]

    def on_train_batch_end(self, trainer: Any, module: Any, *arguments: Any) -> None:
        if self._ended or self._steps_left is None:
            return
        # Lightning counts the steps of each optimiser, so that one batch of a GAN would count twice.
        self._steps_left -= trainer.global_step > self._global_step
        self._global_step = trainer.global_step
        if not self._steps_left:
            _run_early(module, "on_train_batch_end", *arguments)
            self._advance(trainer)

    def on_train_epoch_end(self, trainer: Any, module: Any) -> None:
        if self._ended:
            _run_early(module, "on_train_epoch_end")
            self._loop.load_published_again()
        # This hook also runs if max_steps or max_time have cut the epoch short.
        elif self._steps_left is None and trainer.is_last_batch:
            _run_early(module, "on_train_epoch_end")
            self._advance(trainer)

    def on_train_end(self, trainer: Any, module: Any) -> None:
        if not self._ended:
            with refusals(self._exchange):
                raise ValueError(
                    f"the Lightning trainer stopped at step {trainer.global_step}, before the federation ended; raise "
                    "its max_epochs and max_steps, so that all rounds fit"
                )
        self._loop.load_published_again()

    def _advance(self, trainer: Any) -> None:
        if (epoch := next(self._epochs, None)) is None:
            self._ended = trainer.should_stop = True
            trainer.fit_loop.min_epochs = trainer.fit_loop.epoch_loop.min_steps = None
        else:
            self._steps_left, self._global_step = epoch.steps or None, trainer.global_step


def _run_early(module: Any, hook: str, *arguments: Any) -> None:
    """Run the module's hook now, and skip the call that Lightning makes after all callbacks. What the hook does to the
    weights, such as clipping them or updating their moving average, belongs to the round that ends."""
    getattr(module, hook)(*arguments)
    own = vars(module).get(hook)
    setattr(module, hook, lambda *_: setattr(module, hook, own) if own else delattr(module, hook))


def _evaluate(trainer: Any) -> dict[str, Any]:
    """What the module logs in a validation, as the mean of all ranks."""
    connector = trainer._logger_connector
    first_iteration, trainer.validating = connector._first_loop_iter, True
    (metrics,) = trainer.fit_loop.epoch_loop.val_loop.run() or [{}]
    connector._first_loop_iter, trainer.training = first_iteration, True
    device = trainer.strategy.root_device
    return {name: trainer.strategy.reduce(metrics[name].to(device, copy=True)) for name in sorted(metrics)}


def _held_out(trainer: Any) -> int:
    if not trainer.enable_validation:
        return 0
    if trainer.limit_val_batches != 1.0 or isinstance(trainer.limit_val_batches, int):
        raise ValueError("limit_val_batches would report the metrics of a part as those of all examples; pass a Subset")
    trainer.validating = True
    trainer.fit_loop.epoch_loop.val_loop.setup_data()
    trainer.training = True
    return _examples(trainer.val_dataloaders, "validation")


def _examples(loader: Any, purpose: str) -> int:
    if isinstance(loader, list | tuple) and len(loader) == 1 and purpose == "validation":
        (loader,) = loader
    if not isinstance(dataset := getattr(loader, "dataset", None), Sized):
        raise ValueError(f"the {purpose} data must be one DataLoader whose data set has a length, the site's weight")
    sampler = loader.sampler
    # A SubsetRandomSampler splits one data set into training and validation. Lightning wraps it for several ranks.
    sampler = getattr(getattr(sampler, "dataset", None), "_sampler", sampler)
    return len(sampler.indices if hasattr(sampler, "indices") else dataset)


def _check(trainer: Any) -> None:
    for callback in trainer.callbacks:
        for kind in type(callback).__mro__:
            if reason := _REFUSED_CALLBACKS.get(kind.__name__):
                raise ValueError(f"the callback {type(callback).__name__} {reason}")
    if "DeepSpeed" in type(trainer.strategy).__name__:
        raise ValueError("DeepSpeed keeps its own copy of the weights, which would ignore the global model")
    if getattr(trainer.strategy, "_start_method", "popen") != "popen":
        raise ValueError("this strategy trains in processes whose model the script does not keep; use strategy='ddp'")
