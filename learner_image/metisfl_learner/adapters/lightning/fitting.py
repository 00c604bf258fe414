"""The hooks that make `Trainer.fit` perform one task."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import Any

from torch import nn
from torch.amp.grad_scaler import OptState
from torch.optim.lr_scheduler import ReduceLROnPlateau

from metisfl_learner.adapters.lightning.progress import KeptProgress
from metisfl_learner.adapters.torch.gradients import TorchStepTerms
from metisfl_learner.adapters.torch.means import Mean, Means
from metisfl_learner.adapters.torch.optimizers import learning_rates
from metisfl_learner.adapters.torch.tensors.parameter_names import parameters_in_state
from metisfl_learner.checks.example_sets.forms import (
    batch_size,
)
from metisfl_learner.learner import TrainingTask


class LightningFitting:
    """Provides the Trainer's hooks for one training task.

    They restore the last task's progress, add the FedProx and SCAFFOLD terms to each step, and stop after the task's
    epochs. A task that is given in steps runs as one epoch.
    """

    def __init__(
        self,
        task: TrainingTask,
        progress: KeptProgress,
        terms: Callable[[Iterable[nn.Parameter], TrainingTask], TorchStepTerms],
    ) -> None:
        self._task = task
        self._progress = progress
        self._create_terms = terms
        self._terms: dict[Any, TorchStepTerms] = {}
        self._correction = TorchStepTerms(task.learning_rate)
        self._stepped_optimizers: set[Any] = set()
        self._epochs_left = 1 if task.steps else task.epochs
        self._last_global_step = 0
        self.steps = 0
        """The number of batches after which at least one optimiser took a step."""
        self.means = Means()
        self.learning_rates: list[float] = []
        """The learning rates that configure_optimizers() has chosen."""

    def hooks(self) -> dict[str, Callable[..., None]]:
        return {
            "on_fit_start": self._start,
            "on_before_optimizer_step": self._add_proximal_term,
            "on_train_batch_end": self._finish_batch,
            "on_train_epoch_end": self._count_epoch,
        }

    def without_terms(self, module: nn.Module) -> set[str]:
        """Return the names of the parameters that got no FedProx or SCAFFOLD term, because Lightning saw no step of
        their optimisers.
        """
        stepped_ids = _trainable_parameter_ids(self._stepped_optimizers)
        missed_ids = _trainable_parameter_ids(self._terms.keys()) - stepped_ids
        parameters = parameters_in_state(module)
        if not stepped_ids:
            return set(parameters)
        return {name for name, parameter in parameters.items() if id(parameter) in missed_ids}

    def _start(self, trainer: Any, module: Any) -> None:
        """Restore the last task's progress, and create the FedProx and SCAFFOLD terms.

        Raises ValueError if earlier rounds have already used up the Trainer's `max_epochs` or `max_steps`.
        """
        self.learning_rates = [rate for optimizer in trainer.optimizers for rate in learning_rates(optimizer)]
        self._progress.restore(trainer)
        self._last_global_step = trainer.global_step

        for name, done in (("max_epochs", trainer.current_epoch), ("max_steps", trainer.global_step)):
            limit = getattr(trainer.fit_loop, name)
            if 0 <= limit <= done:  # -1 means no limit.
                raise ValueError(
                    f"{name}={limit} was reached before round {self._task.round}; it must cover all rounds"
                )

        proximal_only = replace(self._task, correction=None)
        for optimizer in trainer.optimizers:
            self._terms[optimizer] = self._create_terms(_trainable_parameters(optimizer), proximal_only)
        # The control variate assumes one correction for each of `steps`, however many optimisers take part in it.
        correction_only = replace(self._task, proximal_mu=0.0)
        self._correction = self._create_terms(module.parameters(), correction_only)

        if not _needs_validation(trainer):
            trainer.limit_val_batches = 0

    def _add_proximal_term(self, trainer: Any, module: Any, optimizer: Any) -> None:
        if self._task.proximal_mu:  # Reading the loss scale waits for the GPU.
            self._terms[optimizer].before_step(_gradient_scale(trainer, optimizer))
        self._stepped_optimizers.add(optimizer)

    def _finish_batch(self, trainer: Any, module: Any, outputs: Any, batch: Any, index: int) -> None:
        """Apply SCAFFOLD's correction if an optimiser took a step in this batch, and record the batch's loss."""
        if trainer.global_step > self._last_global_step:
            self._correction.after_step(*trainer.optimizers)
            self.steps += 1
        self._last_global_step = trainer.global_step

        if isinstance(outputs, Mapping) and outputs.get("loss") is not None:
            # Lightning has divided the loss by the number of accumulated batches.
            loss = outputs["loss"] * trainer.accumulate_grad_batches
            self.means.add({"train_loss": Mean(loss, batch_size(batch) or 1)})

    def _count_epoch(self, trainer: Any, module: Any) -> None:
        self._epochs_left -= 1
        if not self._epochs_left:
            trainer.should_stop = True


def _trainable_parameters(optimizer: Any) -> list[nn.Parameter]:
    return [p for group in optimizer.param_groups for p in group["params"] if p.requires_grad]


def _trainable_parameter_ids(optimizers: Iterable[Any]) -> set[int]:
    return {id(parameter) for optimizer in optimizers for parameter in _trainable_parameters(optimizer)}


def _gradient_scale(trainer: Any, optimizer: Any) -> float:
    """Return the loss scale if the gradients still have it, and otherwise 1. Fused optimisers only unscale them in
    their step."""
    scaler = getattr(trainer.precision_plugin, "scaler", None)
    if scaler is None or not scaler.is_enabled():
        return 1.0
    is_scaled = scaler._per_optimizer_states[id(optimizer)]["stage"] is OptState.READY
    return float(scaler.get_scale()) if is_scaled else 1.0


def _needs_validation(trainer: Any) -> bool:
    """Return whether a scheduler or a callback monitors metrics, so that the Trainer must validate during training.

    Otherwise validation is skipped, because the federation evaluates only the global model.
    """
    configs = trainer.lr_scheduler_configs
    on_plateau = any(config.reduce_on_plateau or isinstance(config.scheduler, ReduceLROnPlateau) for config in configs)
    return on_plateau or any(getattr(callback, "monitor", None) for callback in trainer.callbacks)
