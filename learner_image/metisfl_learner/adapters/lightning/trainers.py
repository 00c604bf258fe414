"""Creates a Trainer for each task."""

import importlib
import logging
import sys
import warnings
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import torch
import torchmetrics

from metisfl_learner.adapters.torch.widening import faster_autocast, widened_batch

_DEFAULTS = {
    "logger": False,
    "enable_checkpointing": False,
    "enable_progress_bar": False,
    "enable_model_summary": False,
    "num_sanity_val_steps": 0,
    "max_epochs": -1,
    # Modules that keep tensors from one forward pass for the next could not train after an evaluation.
    "inference_mode": False,
}
_REFUSED_OPTIONS = {
    ("accelerator", "devices", "num_nodes", "strategy"): "a learner uses one device, which parameter device chooses",
    ("min_epochs", "min_steps", "max_time", "limit_train_batches", "overfit_batches", "fast_dev_run"): (
        "training.epochs or training.steps sets the length of a round"
    ),
    ("limit_val_batches",): "all held-out examples are evaluated",
    ("reload_dataloaders_every_n_epochs",): "a learner loads its data once",
}
_REFUSED_CALLBACKS = {
    "EarlyStopping": "use termination.plateau of the Federation",
    "BaseFinetuning": "it would freeze the layers again in each round",
    "StochasticWeightAveraging": "its average would not continue from round to round",
    "WeightAveraging": "its average would not continue from round to round",
}
_LENGTHS = ("max_epochs", "max_steps", "estimated_stepping_batches")
_IRRELEVANT_WARNINGS = (
    ".*does not have many workers",
    ".*available but not used",
    "The `srun` command is available",
    "You defined a `validation_step` but have no `val_dataloader`",
    r"`isinstance\(treespec, LeafSpec\)` is deprecated",
)


class Trainers:
    """Creates the Trainers of one module. Raises TypeError unless `module` is a LightningModule, and ValueError for
    options that a learner cannot use."""

    def __init__(self, module: Any, datamodule: Any, options: Mapping[str, Any]) -> None:
        for names, reason in _REFUSED_OPTIONS.items():
            for name in names:
                if name in options:
                    raise ValueError(f"LightningLearner does not take the Trainer's option {name}: {reason}")

        self._module = module
        self._datamodule = datamodule
        self._widens_batches = False
        self._lightning = _package_of(module)
        base = self._lightning.Trainer
        length_properties = {name: _guarded_length_property(base, name) for name in _LENGTHS}
        self._trainer_class = type("Trainer", (base,), {**length_properties, "_teardown": _teardown})

        given_options = {name: value for name, value in options.items() if value is not None}
        self._options: dict[str, Any] = _DEFAULTS | given_options
        self._callbacks = _as_list(self._options.pop("callbacks", []))

        plugins = _as_list(self._options.get("plugins", []))
        environments = importlib.import_module(f"{self._lightning.__name__}.plugins.environments")
        # Without this plug-in, Lightning would mistake the other tasks of a Slurm or MPI job for ranks of this Trainer.
        if not any(isinstance(plugin, environments.ClusterEnvironment) for plugin in plugins):
            self._options["plugins"] = [*plugins, environments.LightningEnvironment()]

    def use_widened_module(self, required: torch.dtype | None, device: torch.device) -> str:
        """Prepare for a module that was converted to float32, and return the precision of further Trainers.

        Unless the user has chosen one, it is mixed if autocast is `required`, or if the device is faster with it.
        """
        self._widens_batches = True
        plugins = _as_list(self._options.get("plugins", []))
        has_plugin = any(isinstance(plugin, self._lightning.plugins.Precision) for plugin in plugins)
        autocast = required or faster_autocast(device)
        if autocast and not has_plugin:
            # On a CPU, Lightning has only bfloat16.
            needs_float16 = autocast == torch.float16 and device.type != "cpu"
            self._options.setdefault("precision", "16-mixed" if needs_float16 else "bf16-mixed")
        with self.new(device) as trainer:
            return str(trainer.precision)

    @contextmanager
    def new(self, device: torch.device, **hooks: Callable[..., None]) -> Iterator[Any]:
        """Yield a new Trainer with a callback that has these hooks."""
        callback = self._lightning.callbacks.LambdaCallback(setup=self._set_up, **hooks)
        with _quiet(), _restored_on_error(self._module):
            trainer = self._trainer_class(
                accelerator=device.type,
                devices=[device.index] if device.type == "cuda" and device.index is not None else 1,
                callbacks=[*self._callbacks, callback],
                **self._options,
            )
            if self._widens_batches:
                trainer.precision_plugin.convert_input = widened_batch
            self._module.trainer = trainer
            if self._datamodule is not None:
                trainer.datamodule = self._datamodule
                self._datamodule.trainer = trainer
            try:
                yield trainer
            except BaseException:
                # The Trainer holds the optimisers and the last batch, which would stay until the next task has its own.
                self._module.trainer = None
                if self._datamodule is not None:
                    self._datamodule.trainer = None
                self._module.zero_grad()
                raise

    def _set_up(self, trainer: Any, module: Any, stage: str) -> None:
        """Check the Trainer's callbacks, and attach the data module's hooks.

        This runs once the Trainer has its data and the callbacks of configure_callbacks().
        """
        _check_callbacks(trainer)
        # A Trainer takes either batches or a data module, but hooks such as on_after_batch_transfer() must still run.
        trainer._data_connector._datahook_selector.datamodule = self._datamodule


def unwrapped(module: Any) -> Any:
    """Return the LightningModule that torch.compile has wrapped, or `module` itself if it is not compiled.

    As in `Trainer.fit`, the steps of the returned module stay compiled.
    """
    original = getattr(module, "_orig_mod", None)
    if original is None:
        return module
    compile_utilities = importlib.import_module(f"{_package_of(original).__name__}.utilities.compile")
    return compile_utilities.from_compiled(module)


def _as_list(value: Any) -> list[Any]:
    return list(value) if isinstance(value, list | tuple) else [value]


def _guarded_length_property(base: type, name: str) -> property:
    """Return a replacement for the property `name` of the Trainer class `base`, such as `max_epochs`.

    The replacement raises ValueError if the user's code reads it and the length of the training was not given. A
    learner does not know the number of rounds, so Lightning would return -1 or infinity, and a schedule computed from
    that would be silently wrong. Lightning's own code still gets these values.
    """
    package = base.__module__.partition(".")[0]

    def length(trainer: Any) -> Any:
        unlimited = trainer.fit_loop.max_epochs == trainer.fit_loop.max_steps == -1
        if unlimited:
            calling_module = sys._getframe(1).f_globals.get("__name__", "")
            if not calling_module.startswith(f"{package}."):
                option = "max_steps" if name == "max_steps" else "max_epochs"
                raise ValueError(
                    f"trainer.{name} needs the length of the whole training: pass {option}=… to LightningLearner, with "
                    "the total of all rounds"
                )
        return getattr(base, name).fget(trainer)

    return property(length)


def _teardown(trainer: Any) -> None:
    """End a Trainer's run, but leave the optimisers' state on its device. Lightning would move it to the CPU."""
    optimizers, trainer.optimizers = trainer.optimizers, []
    try:
        super(type(trainer), trainer)._teardown()
    finally:
        trainer.optimizers = optimizers


def _check_callbacks(trainer: Any) -> None:
    """Raise ValueError if the Trainer has a callback that does not work across rounds."""
    for callback in trainer.callbacks:
        for base in type(callback).__mro__:
            if reason := _REFUSED_CALLBACKS.get(base.__name__):
                raise ValueError(f"LightningLearner does not support the callback {type(callback).__name__}: {reason}")


def _package_of(module: Any) -> Any:
    """Return the module's package, lightning.pytorch or pytorch_lightning. The Trainer of each refuses the modules of
    the other."""
    for base in reversed(type(module).__mro__):
        if base.__name__ == "LightningModule":
            return importlib.import_module(base.__module__.partition(".core.")[0])
    raise TypeError(f"{type(module).__name__} is not a LightningModule; use TorchLearner for other modules")


@contextmanager
def _quiet() -> Iterator[None]:
    """Suppress the banner of each new Trainer, and advice about what the learner decides."""
    # Both packages log through the logger of the one that was imported last.
    loggers = [logging.getLogger(f"{name}.utilities.rank_zero") for name in ("lightning.pytorch", "pytorch_lightning")]
    levels = {logger: logger.level for logger in loggers}
    for logger in loggers:
        logger.setLevel(logging.WARNING)
    try:
        with warnings.catch_warnings():
            for message in _IRRELEVANT_WARNINGS:
                warnings.filterwarnings("ignore", message)
            yield
    finally:
        for logger, level in levels.items():
            logger.setLevel(level)


@contextmanager
def _restored_on_error(module: Any) -> Iterator[None]:
    """After an exception, undo what validation and toggle_optimizer() change temporarily, and reset torchmetrics."""
    training_flags = [(layer, layer.training) for layer in module.modules()]
    requires_grad_flags = [(parameter, parameter.requires_grad) for parameter in module.parameters()]
    try:
        yield
    except BaseException:
        for layer, training in training_flags:
            layer.training = training
            if isinstance(layer, torchmetrics.Metric):
                layer.reset()
        for parameter, requires_grad in requires_grad_flags:
            parameter.requires_grad_(requires_grad)
        raise
