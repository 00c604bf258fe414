"""Handles tensors that are sharded among the ranks of a script, as by FSDP2. Only one tensor is gathered at a time."""

import sys
from collections.abc import Set
from typing import Any

import torch
from torch import Tensor, nn

_OTHER_KINDS = {"ShardedTensor", "FlatParameter", "FullyShardedDataParallel", "DeepSpeedEngine"}


def is_sharded(tensor: object) -> bool:
    # Importing this package takes long, and nothing is sharded before the script has imported it.
    package = sys.modules.get("torch.distributed.tensor")
    return package is not None and isinstance(tensor, package.DTensor)


def local(tensor: Any) -> Any:
    """Return this rank's part, in the tensor's own memory."""
    return tensor.detach().to_local() if is_sharded(tensor) else tensor


def whole(tensor: Any) -> Any:
    """Gather a sharded tensor. All ranks must call this for the same tensors in the same order."""
    # An offloaded shard is on the CPU, where the process group may not be able to gather it.
    return tensor.detach().to(tensor.device_mesh.device_type).full_tensor() if is_sharded(tensor) else tensor


def load_part(tensor: Any, values: Tensor) -> None:
    """Copy this rank's part of the whole `values` into a sharded tensor, without communication."""
    from torch.distributed.tensor import distribute_tensor

    own_part = local(tensor)
    distributed = distribute_tensor(values, tensor.device_mesh, tensor.placements, src_data_rank=None)
    own_part.copy_(local(distributed))


def reshard(model: nn.Module) -> None:
    """Make FSDP2 use its shards again. After a forward pass without a backward pass, it keeps whole copies in place of
    some parameters, which the next pass would use instead of the shards."""
    for module in _sharded_modules(model):
        module.reshard()


def has_stale_shard(model: nn.Module) -> bool:
    """Return whether FSDP2 computes with an outdated copy of one of this rank's shards.

    That happens after it has padded the uneven shard of a tied parameter twice. The copy then gets neither the
    optimiser's steps nor the global model.
    """
    parameters = [parameter for group in _groups(model) for parameter in group.fsdp_params]
    # Pair each shard with the memory that FSDP2 really uses for it.
    pairs = [(local(parameter.sharded_param), parameter._sharded_param_data) for parameter in parameters]
    return any(shard.numel() and shard.data_ptr() != used.data_ptr() for shard, used in pairs)


def shards_to_float32(model: nn.Module, tensors: Set[Tensor]) -> None:
    """Convert these sharded tensors of a model in place."""
    model._apply(lambda tensor: tensor.float() if tensor in tensors else tensor)
    # FSDP2 keeps the types of its first forward pass, and the buffers that it has gathered them in.
    for group in _groups(model):
        gathered = [parameter for parameter in group.fsdp_params if parameter.all_gather_outputs]
        for parameter in gathered:
            parameter.all_gather_outputs = []
            del parameter._unsharded_param
        if gathered:
            group.lazy_init()


def _groups(model: nn.Module) -> list[Any]:
    """Return the groups of parameters that FSDP2 gathers together."""
    states = [module._get_fsdp_state() for module in _sharded_modules(model)]
    return [group for state in states for group in getattr(state, "_fsdp_param_groups", None) or _only_group(state)]


def _only_group(state: Any) -> list[Any]:
    """Return a module's groups of parameters in earlier releases of torch, which have at most one."""
    group = getattr(state, "_fsdp_param_group", None)
    return [group] if group else []


def _sharded_modules(model: nn.Module) -> list[Any]:
    package = sys.modules.get("torch.distributed.fsdp")
    return [module for module in model.modules() if package and isinstance(module, package.FSDPModule)]


def require_loadable(model: nn.Module) -> None:
    """Check that the global model can be loaded into this model.

    Raises ValueError if it is sharded by FSDP1 or DeepSpeed, or over only some of the ranks.
    """
    part: Any
    for part in (*model.modules(), *model.parameters()):
        if hasattr(part, "ds_id") or _OTHER_KINDS.intersection(kind.__name__ for kind in type(part).__mro__):
            raise ValueError(
                "the model's weights are sharded by FSDP1 or DeepSpeed, so the global model cannot be loaded into "
                "them; use FSDP2 (fully_shard) or DistributedDataParallel"
            )
        if is_sharded(part) and part.device_mesh.size() != torch.distributed.get_world_size():
            raise ValueError(
                "a parameter is sharded over only some of the ranks, so the training of the others might not count; "
                "give fully_shard a mesh of all ranks, with two dimensions to replicate"
            )
