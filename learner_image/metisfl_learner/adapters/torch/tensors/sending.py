"""Which of a module's tensors are sent in each round, and what becomes of the others."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Literal

import torch
from torch import Tensor, nn

from metisfl.faults import Fault
from metisfl_learner.adapters.torch.tensors.parameter_names import parameters_in_state, parameters_outside_state
from metisfl_learner.adapters.torch.tensors.quantized import scale_names, weight_of
from metisfl_learner.adapters.torch.tensors.shards import is_sharded
from metisfl_learner.adapters.torch.tensors.structure import Structure
from metisfl_learner.adapters.torch.tensors.weights import not_trainable, tied_names
from metisfl_learner.adapters.torch.tensors.wrappers import fits_pattern
from metisfl_learner.checks.training_checks import has_large_integers

type Send = Literal["all", "trainable"] | Collection[str]
"""The choice of the tensors to send in each round.

It is `"all"`, `"trainable"`, or a collection of tensor names or patterns such as `"encoder.*"`. `"trainable"` selects
the parameters that need a gradient, and buffers such as the statistics of BatchNorm.
"""


@dataclass(frozen=True)
class TensorRoles:
    """The names in a module's state, grouped by whether their tensors are sent, frozen or personal."""

    sent: tuple[str, ...]
    """The tensors that are sent in each round."""

    frozen: tuple[str, ...]
    """The tensors that never change, and are sent once."""

    personal: tuple[str, ...]
    """The tensors that are trained, and stay with the learner."""

    ties: Mapping[str, str]
    """A mapping from each second name of a sent or frozen tensor to its first name."""

    not_trainable: tuple[str, ...]
    """The sent tensors that are buffers, or parameters that need no gradient."""


def roles(module: nn.Module, send: Send, *, frozen_scales: bool = True, earlier_layout: bool = False) -> TensorRoles:
    """Decide which of a module's tensors are sent, frozen or personal. The keywords are as in `LearnerContext`. Raises
    ValueError if `send` fits no tensor."""
    state = module.state_dict(keep_vars=True)
    names = list(state)
    ties = tied_names(module)
    if earlier_layout:
        parameters = dict(module.named_parameters(remove_duplicate=False))
    else:
        parameters = parameters_in_state(module)

    # Find the tensors that training does not change.
    constant = {name for name, parameter in parameters.items() if not parameter.requires_grad}
    if send == "trainable" and not earlier_layout:
        constant.update(name for name, value in state.items() if _is_rounded_by_mean(value))
    if frozen_scales:
        scales = scale_names(module, names)
        constant.update(name for name in scales if not earlier_layout or weight_of(name) in parameters)

    # A tensor with two names is sent if one of them is.
    chosen = {ties.get(name, name) for name in _names_to_send(names, constant, send)}
    sent = []
    frozen = []
    personal = []
    for name in names:
        if ties.get(name, name) in chosen:
            sent.append(name)
        elif name in constant:
            frozen.append(name)
        else:
            personal.append(name)
    return TensorRoles(
        sent=tuple(sent),
        frozen=tuple(frozen),
        personal=tuple(personal),
        ties={name: first for name, first in ties.items() if name not in personal},
        not_trainable=tuple(name for name in not_trainable(module, parameters) if ties.get(name, name) in chosen),
    )


def constant_tensors(structure: Structure, found: TensorRoles) -> dict[str, Tensor]:
    """Return the tensors that training must not change: frozen ones, and parameters outside of the state that need no
    gradient."""
    if structure.state is not None:  # A plain state has all parameters, and no scales.
        return {name: structure.state[name] for name in found.frozen if name not in found.ties}
    if not found.frozen and len(structure.trainable) == len(structure.parameters):
        return {}
    module = structure.module
    state = module.state_dict(keep_vars=True)
    parameters = parameters_in_state(module)
    scales = set(scale_names(module, found.frozen))
    frozen = {name: parameters.get(name, state[name]) for name in found.frozen if name not in scales}
    outside = {name: p for name, p in parameters_outside_state(module).items() if not p.requires_grad}
    return outside | {name: tensor for name, tensor in frozen.items() if name not in found.ties}


def stop_at_missing_parameters(module: nn.Module, stop: Callable[[str, str], object]) -> None:
    """Call `stop` with a fault if `state_dict()` leaves out a parameter that needs a gradient."""
    names = [name for name, parameter in parameters_outside_state(module).items() if parameter.requires_grad]
    if names:
        stop(
            Fault.PARAMETER_NOT_IN_STATE,
            f"parameter '{names[0]}' needs a gradient, but was not found in the model's state_dict(), so it is not "
            "federated as a parameter; change state_dict() only when you save the model, and choose tensors with send",
        )


def stop_at_other_values(name: str, stop: Callable[[str, str], object]) -> None:
    """Call `stop` with the fault that the module's own loading code has given the tensor `name` other values."""
    stop(
        Fault.GLOBAL_MODEL_IGNORED,
        f"after load_state_dict(), '{name}' does not have the values of the global model, so training and metrics are "
        "those of another model; check the model's code for loading, and keep tensors at the site with send",
    )


def _is_rounded_by_mean(value: object) -> bool:
    """Return whether `value` is an unsharded tensor with integers so large that averaging could change them."""
    return (
        isinstance(value, Tensor)
        and value.dtype == torch.int64
        and not is_sharded(value)
        and has_large_integers(value.cpu().numpy())
    )


def _names_to_send(names: list[str], constant: set[str], send: Send) -> list[str]:
    """Return the names that `send` selects. Raises ValueError if it is invalid, or if an entry matches no name."""
    if send == "all":
        return names
    if send == "trainable":
        chosen = [name for name in names if name not in constant]
        if not chosen:
            raise ValueError("send is 'trainable', and no parameter of the model needs a gradient")
        return chosen
    if isinstance(send, str):
        raise ValueError(f"send is '{send}'; it must be 'all', 'trainable' or a list of names")
    if not send:
        raise ValueError("send names no tensor")
    for wanted in send:
        if not any(fits_pattern(name, wanted) for name in names):
            raise ValueError(f"send has '{wanted}', which fits no tensor of the model; the first is '{names[0]}'")
    return [name for name in names if _fits_any(name, send)]


def _fits_any(name: str, patterns: Collection[str]) -> bool:
    return any(fits_pattern(name, wanted) for wanted in patterns)
