"""Stores what a Trainer needs to continue in the next task: counters, optimisers, schedulers and the loss scale.

Lightning's own checkpoints are not used, because they also contain the model and are loaded with pickle.
"""

import io
from collections import Counter
from collections.abc import Mapping
from typing import Any

import numpy as np
import torch

from metisfl_learner.adapters.kept_arrays import KeptArrays
from metisfl_learner.adapters.lightning.schedules import advance, contradicts
from metisfl_learner.adapters.torch.batches import tensors_in
from metisfl_learner.adapters.torch.kept_state import bytes_in, is_finite, read_state, write_state
from metisfl_learner.adapters.torch.precision import has_collapsed
from metisfl_learner.adapters.torch.weight_copies import move_copies, offsets_of
from metisfl_learner.learner import Array, LearnerContext
from metisfl_learner.state.array_stores import Flat
from metisfl_learner.state.optimizer_store import OptimizerStore

_SCALER_SETTINGS = ("growth_factor", "backoff_factor", "growth_interval")

_OPTIMIZER_DEFAULTS = 1
"""The position of the optimisers' defaults in the list that `_describe_setup` returns."""

type _Moments = dict[str, Any]
"""The part of a Trainer's state that has the size of the model: the optimisers' states for their parameters."""


class KeptProgress:
    """A Trainer's progress, kept in the learner's state directory, or in memory without one."""

    def __init__(self, context: LearnerContext, keep_optimizer: bool) -> None:
        self._store = OptimizerStore[_Moments](context, "trainer-state", write_state, read_state)
        self._counters = KeptArrays(context, "trainer-counters")
        self._warn = context.warn
        self._keep_optimizer = keep_optimizer
        self._settings: list[str] = []
        """For each optimiser of the current task, a description of the settings that configure_optimizers() gave it and
        its schedulers.
        """
        self._loss_scale: dict[str, Any] = {}
        """The state of the precision plug-in with which the task in progress began."""

    def restore_counters(self, trainer: Any) -> None:
        """Set `current_epoch`, `global_step` and the step of loggers, for which a Trainer has no setters."""
        counters = self._counters.load([_counters(trainer)])[0]
        epoch, step, logged_step = counters.tolist()

        epochs = trainer.fit_loop.epoch_progress.current
        loop = trainer.fit_loop.epoch_loop
        epochs.ready = epochs.started = epochs.processed = epochs.completed = epoch
        loop.automatic_optimization.optim_progress.optimizer.step.total.completed = step
        loop.manual_optimization.optim_step_progress.total.completed = step
        loop._batches_that_stepped = logged_step

    def restore(self, trainer: Any) -> None:
        """Restore the progress of the last task, but keep the settings that configure_optimizers() has just made.

        The Trainer must have created its optimisers.
        """
        self._settings = [_describe_settings(trainer, optimizer) for optimizer in trainer.optimizers]
        self.restore_counters(trainer)
        self._loss_scale = trainer.precision_plugin.state_dict()
        stored, moments = self._store.take()
        if stored is None:
            return

        # The stored state only fits a Trainer with the same setup.
        saved = torch.load(io.BytesIO(stored.tobytes()), map_location="cpu", weights_only=True)
        if moments is not None and moments["kinds"] == saved["kinds"]:
            saved["offsets"] = moments["offsets"]
            for state, of_parameters in zip(saved["states"], moments["states"], strict=False):
                state["state"] = of_parameters
        kinds = _describe_setup(trainer)
        if "settings" in saved:
            # Ignore the optimisers' defaults here. They are compared below, as part of the settings.
            kinds[_OPTIMIZER_DEFAULTS] = saved["kinds"][_OPTIMIZER_DEFAULTS]
        if saved["kinds"] != kinds:
            self._warn("OptimizerChanged", "the optimisers, schedulers or precision have changed, and start anew")
            return

        states = {id(part): state for part, state in zip(_stateful_parts(trainer), saved["states"], strict=True)}
        saved_settings = saved.get("settings", self._settings)
        for optimizer, before, now in zip(trainer.optimizers, saved_settings, self._settings, strict=True):
            self._restore_optimizer(optimizer, _schedulers(trainer, optimizer), states, changed=before != now)
        for optimizer, offsets in zip(trainer.optimizers, saved.get("offsets", ()), strict=False):
            move_copies(optimizer, offsets)

        # Restore the loss scale, but keep the scaler's current settings.
        precision = trainer.precision_plugin
        loss_scale = {name: value for name, value in states[id(precision)].items() if name not in _SCALER_SETTINGS}
        self._loss_scale |= loss_scale
        precision.load_state_dict(self._loss_scale)

    def _restore_optimizer(
        self, optimizer: Any, schedulers: list[Any], states: Mapping[int, Any], *, changed: bool
    ) -> None:
        """Restore one optimiser and its schedulers. `states` maps the id of each to its stored state."""
        optimizer_state = states[id(optimizer)]
        scheduler_states = [states[id(scheduler)] for scheduler in schedulers]
        if not self._keep_optimizer:
            optimizer_state["state"] = {}

        if not changed and not any(map(contradicts, schedulers, scheduler_states, strict=False)):
            optimizer.load_state_dict(optimizer_state)
            for scheduler, state in zip(schedulers, scheduler_states, strict=True):
                scheduler.load_state_dict(state)
            return

        # Keep the new settings. Restore only the state of each parameter, and advance the schedulers.
        optimizer.load_state_dict(optimizer.state_dict() | {"state": optimizer_state["state"]})
        if not_advanced := advance(schedulers, scheduler_states):
            name = type(not_advanced[0]).__name__
            self._warn("OptimizerChanged", f"the scheduler {name} starts anew, as it or its optimiser has new settings")

    def keep(self, trainer: Any, metrics: Mapping[str, float]) -> None:
        """Save the Trainer's progress for the next task.

        Nothing is saved if an optimiser's state is not finite, because that would spoil all later tasks.
        """
        state = self.state_of(trainer)
        # The states are in the order of `_stateful_parts`: optimisers, schedulers, and last the precision plug-in.
        states = state["states"]
        if has_collapsed(states[-1].get("scale", 1), metrics):
            states[-1] = self._loss_scale

        optimizer_states = states[: len(trainer.optimizers)]
        if not all(map(is_finite, tensors_in(optimizer_states))):
            return
        nbytes = bytes_in(optimizer_states)
        if self._store.is_large(nbytes):
            moments = _pop_moments(state, trainer)
            self._store.hold(moments, nbytes, _encode(state))
        else:
            self._store.save(_encode(state))
        self._counters.save([_counters(trainer)])

    def keep_cancelled(self, trainer: Any) -> None:
        """Keep the moments of a cancelled training, if nothing better is left for the next task."""
        if self._store.needs_cancelled:
            moments = _pop_moments(self.state_of(trainer), trainer)
            if all(map(is_finite, tensors_in(moments["states"]))):
                self._store.hold_cancelled(moments)

    def state_of(self, trainer: Any) -> dict[str, Any]:
        """Return the Trainer's state in the form that is stored. Raises TypeError for a state that cannot be stored."""
        states = [_storable(part.state_dict(), type(part).__name__) for part in _stateful_parts(trainer)]
        if not self._keep_optimizer:
            for state in states[: len(trainer.optimizers)]:
                state["state"] = {}
        offsets = list(map(offsets_of, trainer.optimizers)) if self._keep_optimizer else []
        return {"kinds": _describe_setup(trainer), "settings": self._settings, "states": states, "offsets": offsets}


def _pop_moments(state: dict[str, Any], trainer: Any) -> _Moments:
    """Remove the moments from a result of `state_of`, and return them."""
    moments = {"kinds": state["kinds"], "offsets": state.pop("offsets"), "states": []}
    for optimizer_state in state["states"][: len(trainer.optimizers)]:
        moments["states"].append(optimizer_state["state"])
        optimizer_state["state"] = {}
    return moments


def _encode(state: dict[str, Any]) -> Flat:
    file = io.BytesIO()
    torch.save(state, file)
    return np.frombuffer(file.getbuffer(), np.uint8)


def _counters(trainer: Any) -> Array:
    """Return the Trainer's epoch, its global step, and the step that its loggers use."""
    return np.array([trainer.current_epoch, trainer.global_step, trainer.fit_loop.epoch_loop._batches_that_stepped])


def _stateful_parts(trainer: Any) -> list[Any]:
    """Return the objects whose state is stored: the optimisers, the schedulers, and last the precision plug-in."""
    schedulers = [config.scheduler for config in trainer.lr_scheduler_configs]
    return [*trainer.optimizers, *schedulers, trainer.precision_plugin]


def _schedulers(trainer: Any, optimizer: Any) -> list[Any]:
    return [config.scheduler for config in trainer.lr_scheduler_configs if config.scheduler.optimizer is optimizer]


def _describe_settings(trainer: Any, optimizer: Any) -> str:
    """Return a string that describes the settings of an optimiser and its schedulers.

    Call this before the first step, when their state dictionaries contain only settings.
    """
    scheduler_states = [
        _storable(scheduler.state_dict(), type(scheduler).__name__) for scheduler in _schedulers(trainer, optimizer)
    ]
    param_groups = _storable(optimizer.state_dict()["param_groups"], type(optimizer).__name__)
    return repr([param_groups, scheduler_states])


def _describe_setup(trainer: Any) -> list[Any]:
    """Describe the Trainer's setup, which must be unchanged for a stored state to be restored.

    The description has the classes of the stateful parts, the optimisers' defaults, the parameters' shapes and the
    precision.
    """
    groups = [group for optimizer in trainer.optimizers for group in optimizer.param_groups]
    defaults = [value for optimizer in trainer.optimizers for value in optimizer.defaults.values()]
    return [
        [type(part).__name__ for part in _stateful_parts(trainer)],
        [float(value) for value in defaults if isinstance(value, float)],
        [_shapes(group) for group in groups],
        trainer.precision,
    ]


def _shapes(group: Mapping[str, Any]) -> list[list[int]]:
    return [list(parameter.shape) for parameter in group["params"]]


def _storable(value: Any, owner: str) -> Any:
    """Convert a state to types that `torch.load` can read with `weights_only=True`.

    Functions in dictionaries are dropped, because the object that loads the state already has them. Raises TypeError
    for other types that cannot be stored; `owner` is the class name for that message.
    """
    if isinstance(value, np.generic | np.ndarray):
        return value.tolist()
    if isinstance(value, torch.Tensor | Counter | int | float | str | None):
        return value
    if isinstance(value, Mapping):
        return {key: _storable(item, owner) for key, item in value.items() if not callable(item)}
    if isinstance(value, list | tuple):
        items = [_storable(item, owner) for item in value]
        return items if isinstance(value, list) else tuple(items)
    raise TypeError(
        f"{owner}.state_dict() contains a {type(value).__name__}, which cannot be kept for the next round; it may "
        "only contain tensors, numbers, strings, lists and dictionaries"
    )
