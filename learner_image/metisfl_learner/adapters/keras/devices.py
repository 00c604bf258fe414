"""Where a Keras model is. Its backend has chosen that when the model was built."""

import sys
from functools import partial

import keras

from metisfl_learner.context.devices import warn_of_unused_gpu
from metisfl_learner.learner import LearnerContext


def record_placement(context: LearnerContext, model: keras.Model) -> None:
    """Record a built model's device and precision, and warn if it is on the CPU although the machine has a GPU."""
    layers = model._flatten_layers()
    mixed_dtypes = {str(layer.compute_dtype) for layer in layers if layer.compute_dtype != layer.variable_dtype}
    context.placement.mixed_precision = " and ".join(sorted(mixed_dtypes))
    context.placement.cpu_scope = partial(keras.device, "cpu:0")

    if not model.weights:
        return
    first_weight = model.weights[0].value
    # Only the framework of the backend is installed.
    match keras.backend.backend():
        case "torch":
            from metisfl_learner.adapters.torch.devices import record_device

            record_device(context, first_weight.device)
        case "jax":
            from metisfl_learner.adapters.jax.devices import record_devices

            record_devices(context, first_weight.devices())
        case "tensorflow":
            _record_tensorflow_device(context, first_weight.device.rpartition("device:")[2])


def _record_tensorflow_device(context: LearnerContext, device: str) -> None:
    """Record a TensorFlow device, such as "GPU:0", and warn if it is the CPU although the machine has a GPU."""
    if device.startswith("GPU"):
        context.placement.device = device.lower()
        context.placement.peak_memory = partial(_tensorflow_peak_memory, device)
    else:
        cause = "TensorFlow does not use it. Install tensorflow[and-cuda] in place of tensorflow-cpu"
        warn_of_unused_gpu(context.parameters, context.warn, cause)


def _tensorflow_peak_memory(device: str) -> int:
    return int(sys.modules["tensorflow"].config.experimental.get_memory_info(device)["peak"])
