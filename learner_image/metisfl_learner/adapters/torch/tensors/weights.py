"""A module's state as arrays, and back."""

from collections.abc import Container, Iterable, Mapping
from types import SimpleNamespace
from typing import Any

import ml_dtypes
import numpy as np
import torch
from torch import Tensor, nn

from metisfl_learner.adapters.torch.tensors.buffers import is_expanded, unexpanded
from metisfl_learner.adapters.torch.tensors.modes import training_mode
from metisfl_learner.adapters.torch.tensors.parameter_names import memory_of
from metisfl_learner.adapters.torch.tensors.quantized import load_scales, scale_names
from metisfl_learner.adapters.torch.tensors.structure import Structure
from metisfl_learner.learner import Array, Weights


def weights_of(structure: Structure, names: Iterable[str]) -> Weights:
    """Return copies of these tensors of the module's state. Raises TypeError for what is not a tensor, or of a type
    that NumPy does not have."""
    return {name: array.copy() for name, array in views_of(structure, names).items()}


def views_of(structure: Structure, names: Iterable[str]) -> Weights:
    """Return these tensors of the module's state as arrays in the module's own memory, unless that is on a GPU or
    has other values than in training mode."""
    with training_mode(structure) as needs_copies:
        if structure.state is None:
            state = structure.module.state_dict()
            views = {name: array_of(name, state[name]) for name in names}
        else:
            # The caller gets its own array objects, whose shapes and flags it may change.
            views = {name: _plain_array(structure, name).view() for name in names}
        return {name: view.copy() for name, view in views.items()} if needs_copies else views


def _plain_array(structure: Structure, name: str) -> Array:
    """Return a tensor of a plain state as an array, which the structure keeps if it is in the tensor's own memory."""
    array = structure.views.get(name)
    if array is None:
        assert structure.state is not None
        tensor = structure.state[name]
        array = array_of(name, tensor)
        if tensor.is_cpu:
            structure.views[name] = array
    return array


def load(structure: Structure, weights: Weights) -> list[str]:
    """Copy the arrays into the module's tensors, on whichever device these are.

    Tensors without an array stay as they are. Returns the names of the tensors that have other values afterwards,
    because of the module's own loading code. Raises ValueError if `load_state_dict()` refuses one of the module's own
    names, and the tensor cannot be written directly either.
    """
    with training_mode(structure):
        state = structure.state
        if state is None or not _has_place_for(state, weights):
            differing = _load_through_module(structure.module, weights)
            structure.refresh()
            return differing
        for name, tensor in state.items():
            if name not in weights:
                continue
            array = np.asarray(weights[name])
            # NumPy copies a small array in less time than it takes to make a tensor of a read-only one.
            if tensor.is_cpu and tensor.dtype is torch.float32 and array.dtype == np.float32:
                _plain_array(structure, name)[...] = array
            else:
                tensor.detach().copy_(tensor_of(array))
    # PyTorch does not notice what NumPy writes, and caches such as that of autocast rely on these counters.
    torch.autograd.graph.increment_version(tuple(state.values()))
    return []


def _has_place_for(state: Mapping[str, Tensor], weights: Weights) -> bool:
    """Return whether `state` has a tensor of the same name and shape for each array."""
    return all(name in state and state[name].shape == np.shape(array) for name, array in weights.items())


def _load_through_module(module: nn.Module, weights: Weights) -> list[str]:
    """Do what `load` does, with the module's `load_state_dict()`."""
    only_copies = all(map(_only_copies, module.modules()))
    prepare = _writable if only_copies else np.copy
    tensors = {name: _tensor(prepare(np.asarray(array))) for name, array in weights.items()}

    # Quantisation scales and expanded buffers are loaded separately from the other tensors.
    load_scales(module, {name: tensors.pop(name) for name in scale_names(module, tensors)})
    expanded = _expanded_buffers(module, tensors)
    for name, buffer in expanded.items():
        unexpanded(buffer).copy_(unexpanded(tensors[name], like=buffer))

    others = {name: tensor for name, tensor in tensors.items() if name not in expanded}
    refused_names = getattr(module.load_state_dict(others, strict=False), "unexpected_keys", ())
    if only_copies and not refused_names and not expanded:
        return []

    # The module's own loading code may have changed `tensors`, so compare with the original arrays.
    given = {name: tensor_of(weights[name]) for name in tensors}
    if not refused_names:
        return _differing(module, given)
    _copy_into_state(module, given)
    return []


def _copy_into_state(module: nn.Module, given: Mapping[str, Tensor]) -> None:
    """Write directly into the tensors that `state_dict()` returns. Raises ValueError if that misses the module."""
    # state_dict() renames its keys, as in many LoRA scripts. Its tensors still share the memory of the module's.
    with torch.no_grad():
        for name, target in module.state_dict().items():
            if name in given and isinstance(target, Tensor):
                unexpanded(target).copy_(unexpanded(given[name], like=target))
    if missed := _differing(module, given):
        raise ValueError(
            f"the global model cannot be loaded into '{missed[0]}': load_state_dict() does not accept this name, and "
            "state_dict() returns a copy; change state_dict() only when you save the model"
        )


def tensor_of(array: Any) -> Tensor:
    """Return a tensor in the array's memory, for code that only reads it."""
    return _tensor(_writable(np.asarray(array)))


def not_trainable(module: nn.Module, parameters: Mapping[str, nn.Parameter]) -> list[str]:
    """Return the names of buffers, such as the running statistics of BatchNorm, and of parameters that need no
    gradient."""
    return [name for name in module.state_dict() if name not in parameters or not parameters[name].requires_grad]


def tied_names(module: nn.Module) -> dict[str, str]:
    """Find tied weights, that is, tensors that appear under several names in `module.state_dict()`. Return a dictionary
    that maps each additional name of such a tensor to its first name.

    For example, if a language model's output layer shares its weights with the embedding, the result is {"head.weight":
    "embedding.weight"}.
    """
    first_name_by_id: dict[int, str] = {}
    tied = {}
    for name, value in module.state_dict(keep_vars=True).items():
        if isinstance(value, Tensor) and (first_name := first_name_by_id.setdefault(id(value), name)) != name:
            tied[name] = first_name
    return tied


def _expanded_buffers(module: nn.Module, names: Container[str]) -> dict[str, Tensor]:
    """Return the expanded buffers that have one of these names. `load_state_dict()` refuses them."""
    buffers = module.named_buffers(remove_duplicate=False)
    return {name: buffer for name, buffer in buffers if name in names and is_expanded(buffer)}


def _differing(module: nn.Module, given: Mapping[str, Tensor]) -> list[str]:
    """Return the names under which the module's state does not have these values."""
    state = {name: value for name, value in module.state_dict().items() if name in given and isinstance(value, Tensor)}
    # A lossy codec can give the names of a tied tensor different values, of which it can only have one.
    matching_memory = {memory_of(value) for name, value in state.items() if _equal(value, given[name])}
    return [name for name, value in state.items() if memory_of(value) not in matching_memory]


def _equal(own: Tensor, given: Tensor) -> bool:
    """Return whether two tensors are equal except for rounding: the state may have wider copies of bfloat16 or float16
    parameters."""
    given = given.to(own.dtype).reshape(own.shape)
    own = own.cpu()
    if torch.equal(own, given):
        return True
    narrowed = (given.to(dtype).to(own.dtype) for dtype in (own.dtype, torch.float32, torch.bfloat16, torch.float16))
    if not own.is_floating_point():
        return False
    return any(torch.allclose(own, rounded, rtol=0, atol=0, equal_nan=True) for rounded in narrowed)


def _only_copies(module: nn.Module) -> bool:
    """Return whether a module loads its state with PyTorch's own code. Other code might keep or change the tensors that
    it gets."""
    methods = (getattr(module, name) for name in ("load_state_dict", "_load_from_state_dict", "set_extra_state"))
    hooks = getattr(module, "_load_state_dict_pre_hooks", True) or getattr(module, "_load_state_dict_post_hooks", True)
    return not hooks and all(getattr(method, "__module__", "").startswith("torch.nn.modules.") for method in methods)


def _writable(array: Any) -> Any:
    """Return a writable array in the same memory, for code that only reads it. The received arrays are read-only, which
    a tensor cannot be."""
    if not array.flags.c_contiguous or not array.size:
        return array.copy()
    content = array.reshape(-1).view(np.uint8)
    # In the array interface, "data" is (address, read-only flag). `owner` keeps the original array alive.
    interface = {**content.__array_interface__, "data": (content.ctypes.data, False)}
    writable = np.asarray(SimpleNamespace(__array_interface__=interface, owner=array))
    return writable.view(array.dtype).reshape(array.shape)


def _tensor(array: Any) -> Tensor:
    if array.dtype == ml_dtypes.bfloat16:
        return torch.from_numpy(array.view(np.int16)).view(torch.bfloat16)
    return torch.from_numpy(array)


def array_of(name: str, value: object) -> Any:
    """Return a value of a module's state as an array, in its own memory if that is on the CPU. Raises as `weights_of`
    does."""
    if not isinstance(value, Tensor):
        raise TypeError(
            f"'{name}' in the module's state is of type {type(value).__name__}; only tensors can be averaged. It comes "
            "from the module's get_extra_state(): keep what learners must share in a buffer (register_buffer), and the "
            "rest out of the state"
        )
    if value.dtype == torch.bfloat16:
        # torch cannot convert bfloat16 to NumPy, so the bits are passed as int16.
        return value.detach().cpu().view(torch.int16).numpy().view(ml_dtypes.bfloat16)
    try:
        return value.detach().cpu().numpy()
    except TypeError:
        raise TypeError(f"tensor '{name}' is {value.dtype}, which NumPy does not have; keep it as float32") from None
