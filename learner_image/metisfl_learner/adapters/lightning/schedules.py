"""Continues schedulers whose settings have changed since their state was stored.

A scheduler's state contains its settings, such as its length. Loading it would undo the user's changes.
"""

from __future__ import annotations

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
        # Its functions are not in the state.
        factors = [function(stored["last_epoch"]) for function in scheduler.lr_lambdas]
        if [rate * factor for rate, factor in zip(scheduler.base_lrs, factors, strict=True)] != stored["_last_lr"]:
            return True
    if any(map(contradicts, getattr(scheduler, "_schedulers", ()), stored.get("_schedulers", ()))):
        return True
    # Schedulers of other libraries may change these attributes as they go.
    names = _SETTINGS if type(scheduler).__module__ == LRScheduler.__module__ else ()
    return any(name in stored and stored[name] != getattr(scheduler, name, None) for name in names)


def advance(schedulers: Sequence[Any], stored: Sequence[Mapping[str, Any]]) -> list[Any]:
    """Step the new schedulers of one optimiser as often as the stored ones were stepped. Returns those for which that
    is not possible, because they depend on metrics or do not count their steps."""
    steps = []
    left = []
    for scheduler, state in zip(schedulers, stored, strict=True):
        done = _position(state)
        if done is None or not isinstance(scheduler, LRScheduler) or isinstance(scheduler, ReduceLROnPlateau):
            left.append(scheduler)
            continue
        count = done - (_position(scheduler.state_dict()) or 0)
        steps += [((number + 1) / count, scheduler) for number in range(count)]
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", r"Detected call of `lr_scheduler\.step\(\)` before")
        for _, scheduler in sorted(steps, key=lambda step: step[0]):
            scheduler.step()
    return left


def _position(state: Mapping[str, Any]) -> int | None:
    """Return how often a scheduler was stepped. A ChainedScheduler has no count of its own, so that of its first part
    is used."""
    first_part = (state.get("_schedulers") or [{}])[0]
    position = state.get("last_epoch", first_part.get("last_epoch"))
    return position if isinstance(position, int) else None
