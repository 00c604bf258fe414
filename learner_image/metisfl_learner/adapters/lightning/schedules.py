"""Continues schedulers whose settings have changed since their state was stored.

A scheduler's state contains its settings, such as its length. Loading it would undo the user's changes.
"""

import warnings
from collections.abc import Mapping, Sequence
from typing import Any

from torch.optim.lr_scheduler import LambdaLR, LRScheduler, ReduceLROnPlateau

_SETTINGS = ("base_lrs", "T_max", "T_0", "total_steps", "total_iters", "step_size", "milestones", "gamma", "eta_min")


def contradicts(scheduler: Any, stored: Mapping[str, Any]) -> bool:
    """Return whether a new scheduler's settings visibly differ from those in a stored state.

    States of release 0.2 do not record their initial settings, so this comparison is the only way to notice a change in
    them.
    """
    if isinstance(scheduler, LambdaLR) and "_last_lr" in stored:
        # The state does not contain the functions, so check whether they reproduce the stored learning rates.
        factors = [function(stored["last_epoch"]) for function in scheduler.lr_lambdas]
        rates = [base_rate * factor for base_rate, factor in zip(scheduler.base_lrs, factors, strict=True)]
        if rates != stored["_last_lr"]:
            return True

    # SequentialLR and ChainedScheduler consist of other schedulers.
    if any(map(contradicts, getattr(scheduler, "_schedulers", ()), stored.get("_schedulers", ()), strict=False)):
        return True

    is_from_pytorch = type(scheduler).__module__ == LRScheduler.__module__
    if not is_from_pytorch:  # Schedulers of other libraries may change these attributes during training.
        return False
    return any(name in stored and stored[name] != getattr(scheduler, name, None) for name in _SETTINGS)


def advance(schedulers: Sequence[Any], stored: Sequence[Mapping[str, Any]]) -> list[Any]:
    """Step the new schedulers of one optimiser as often as the stored ones were stepped. Returns those for which that
    is not possible, because they depend on metrics or do not count their steps."""
    steps = []
    not_advanced = []
    for scheduler, state in zip(schedulers, stored, strict=True):
        stored_steps = _step_count(state)
        can_replay = isinstance(scheduler, LRScheduler) and not isinstance(scheduler, ReduceLROnPlateau)
        if stored_steps is None or not can_replay:
            not_advanced.append(scheduler)
            continue
        missing_steps = stored_steps - (_step_count(scheduler.state_dict()) or 0)
        steps += [((number + 1) / missing_steps, scheduler) for number in range(missing_steps)]

    # Each step is paired with the fraction of its scheduler's steps that it completes. Sorting by that fraction
    # interleaves the schedulers as in training, even if one steps per batch and another per epoch.
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", r"Detected call of `lr_scheduler\.step\(\)` before")
        for _, scheduler in sorted(steps, key=lambda step: step[0]):
            scheduler.step()
    return not_advanced


def _step_count(state: Mapping[str, Any]) -> int | None:
    """Return how often a scheduler was stepped. A ChainedScheduler has no count of its own, so that of its first part
    is used."""
    first_part = (state.get("_schedulers") or [{}])[0]
    position = state.get("last_epoch", first_part.get("last_epoch"))
    return position if isinstance(position, int) else None
