"""Runs a trainer's hook early, so that its effect belongs to the round that a callback is about to end."""

from __future__ import annotations

from typing import Any


def run_early(owner: Any, hook: str, *arguments: Any) -> None:
    """Call a method now, and skip the trainer's next call of it. What the hook does, such as clipping the weights or
    updating their moving average, belongs to the round that ends."""
    result = getattr(owner, hook)(*arguments)
    own = vars(owner).get(hook)

    def skip(*_: Any, **__: Any) -> Any:
        if own:
            setattr(owner, hook, own)
        else:
            delattr(owner, hook)
        return result

    setattr(owner, hook, skip)
