"""Adds PyTorch's types to `metisfl_learner.state.snapshots`."""

from functools import partial

import torch
from torch import Tensor, nn

from metisfl_learner.adapters.torch.tensors.buffers import unexpanded
from metisfl_learner.adapters.torch.tensors.structure import Structure
from metisfl_learner.state.snapshots import GLOBAL_GENERATORS, SAVERS, GlobalGenerator, Saved, digest

_HOOKS = ("_backward_hooks", "_post_accumulate_grad_hooks")


def _save_tensor(tensor: Tensor) -> Saved | None:
    """Save a plain tensor so that it can be restored, or return None for any other kind.

    Subclasses, such as quantised weights, and results of computations have more state than their values.
    """
    if type(tensor) not in (Tensor, nn.Parameter) or not tensor.is_leaf or tensor.grad is not None:
        return None
    if tensor.layout is not torch.strided or tensor.is_quantized or tensor.is_meta or tensor.is_inference():
        return None
    memory = tensor.data
    requires_grad = tensor.requires_grad
    values = unexpanded(memory)
    saved_values = torch.empty(values.shape, dtype=values.dtype, device="cpu").copy_(values)
    hooks = {name: getattr(tensor, name) for name in _HOOKS}

    def restore() -> None:
        if not tensor.is_leaf:  # This happens after `buffer += output`, for example.
            tensor.detach_()
        tensor.grad = None
        tensor.requires_grad = False
        tensor.data = memory
        tensor.requires_grad = requires_grad
        values.copy_(saved_values)
        # Remove hooks that were registered since, if the tensor had none of that kind.
        for name, saved_hooks in hooks.items():
            if saved_hooks is None and (added := getattr(tensor, name)):
                added.clear()

    content = saved_values.view(-1).view(torch.uint8).numpy()
    return Saved([(f".{name}", saved_hooks) for name, saved_hooks in hooks.items()], restore, digest(content))


def _save_generator(generator: torch.Generator) -> Saved:
    before = generator.get_state()
    return Saved((), partial(generator.set_state, before), digest(before.numpy()))


def _save_immutable(value: object) -> Saved:
    return Saved(value=repr(value))


def _gpu_generator_state() -> bytes | None:
    # Asking would start CUDA in a process that may never use it.
    return torch.cuda.get_rng_state().numpy().tobytes() if torch.cuda.is_initialized() else None


def _set_gpu_generator_state(state: bytes | None) -> None:
    if state is not None:
        torch.cuda.set_rng_state(torch.frombuffer(bytearray(state), dtype=torch.uint8))


SAVERS.update(
    {
        Tensor: _save_tensor,
        torch.Generator: _save_generator,
        Structure: lambda _: Saved(),  # It notices by itself that its module has changed.
        **dict.fromkeys((torch.dtype, torch.device, torch.Size, torch.memory_format), _save_immutable),
    }
)
GLOBAL_GENERATORS.append(
    GlobalGenerator(
        torch.default_generator.manual_seed,
        lambda: torch.get_rng_state().numpy().tobytes(),
        lambda state: torch.set_rng_state(torch.frombuffer(bytearray(state), dtype=torch.uint8)),
    )
)
GLOBAL_GENERATORS.append(GlobalGenerator(torch.cuda.manual_seed, _gpu_generator_state, _set_gpu_generator_state))
