"""Chooses the device on which a JAX model is trained, and reports it."""

from collections.abc import Collection
from functools import partial
from typing import Any

import jax

from metisfl_learner.adapters.jax.weights import Tree, is_placed
from metisfl_learner.context.devices import warn_of_unused_gpu
from metisfl_learner.learner import LearnerContext


def placed(context: LearnerContext, model: Tree) -> Tree:
    """Move a model's arrays to the learner's device, record that device, and return the model.

    If the user has already placed or sharded any of the arrays, none of them is moved.
    """
    model = jax.tree.map(jax.numpy.asarray, model)
    leaves = jax.tree.leaves(model)
    user_devices = {device for leaf in leaves if is_placed(leaf) for device in leaf.devices()}
    if user_devices:
        record_devices(context, user_devices)
        return model

    device = _choose_device(context)
    record_devices(context, [device])
    if all(leaf.devices() == {device} for leaf in leaves):
        return model
    return jax.device_put(model, device)


def record_devices(context: LearnerContext, devices: Collection[Any]) -> None:
    """Record the model's devices, and warn if it is on the CPU although the machine has a GPU."""
    ordered = sorted(devices, key=lambda device: device.id)
    first = ordered[0]
    placement = context.placement
    if first.platform == "cpu":
        cause = f"JAX {jax.__version__} does not use it. Install jax[cuda13], or jax[cuda12] for an older driver"
        warn_of_unused_gpu(context.parameters, context.warn, cause)
        return
    placement.device = ", ".join(map(str, ordered))
    placement.name = first.device_kind
    placement.peak_memory = partial(_peak_memory, first.platform, [device.id for device in ordered])
    context.logger.info("training on %s", placement.device)


def _choose_device(context: LearnerContext) -> Any:
    """Return the device that parameter `device` names. By default, learners on one machine use its GPUs in turn."""
    if name := context.parameters.get("device"):
        platform, _, index = name.partition(":")
        try:
            return jax.local_devices(backend=platform)[int(index or 0)]
        except RuntimeError, ValueError, IndexError:
            # Not an error, because the parameter may be meant for a federation's learners that use PyTorch.
            context.warn("GpuNotUsed", f"parameter device is '{name}', which JAX does not have: it uses its default")

    (default,) = jax.numpy.zeros(()).devices()
    devices = jax.local_devices()
    is_automatic = default.platform != "cpu" and jax.config.jax_default_device is None
    return devices[context.partition.index % len(devices)] if is_automatic else default


def _peak_memory(platform: str, ids: Collection[int]) -> int | None:
    """Return the highest peak memory in bytes among the devices with these ids, or None if it is unknown.

    The function takes ids because devices cannot be pickled with a context.
    """
    statistics = (device.memory_stats() or {} for device in jax.local_devices(backend=platform) if device.id in ids)
    return max(int(device_statistics.get("peak_bytes_in_use", 0)) for device_statistics in statistics) or None
