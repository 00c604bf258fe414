"""Runs a trainer's hook early, so that its effect belongs to the round that a callback is about to end."""

from typing import Any


def run_early(owner: Any, hook: str, *arguments: Any) -> None:
    """Call a method now, and skip the trainer's next call of it. What the hook does, such as clipping the weights or
    updating their moving average, belongs to the round that ends."""
    result = getattr(owner, hook)(*arguments)
    instance_override = vars(owner).get(hook)

    def skip(*_: Any, **__: Any) -> Any:
        """Put the real hook back, and return the result of its early call."""
        if instance_override:
            setattr(owner, hook, instance_override)
        else:
            delattr(owner, hook)
        return result

    setattr(owner, hook, skip)
