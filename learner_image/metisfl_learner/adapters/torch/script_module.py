"""The module that a script trains with a loop of its own."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

import torch
from torch import nn
from torch.optim.optimizer import register_optimizer_step_post_hook

from metisfl_learner.adapters.torch import quantized
from metisfl_learner.adapters.torch import weights as state
from metisfl_learner.adapters.torch.checksums import changed, checksums
from metisfl_learner.adapters.torch.identities import parameters_in_state, parameters_outside_state
from metisfl_learner.adapters.torch.sending import Send, constant_tensors, loading_warning, roles, sending_warnings
from metisfl_learner.adapters.torch.wrappers import SentNames, own_patterns, plain_names, unwrapped
from metisfl_learner.learner import Weights

_SHARDED = {"DTensor", "ShardedTensor", "FlatParameter", "FullyShardedDataParallel", "FSDPModule", "DeepSpeedEngine"}


class ScriptModule:
    """Implements `metisfl_learner.script.models.Model`. Names are those without wrappers."""

    def __init__(self, model: nn.Module, send: Send, *, evaluator: bool = False, earlier_layout: bool = False) -> None:
        _require_whole(model)
        self._module = module = unwrapped(model)
        self._names = names = SentNames(plain_names(module))
        quantized.keep_format(module)
        send = send if isinstance(send, str) else own_patterns(send, module)
        current, earlier = (roles(module, send, earlier_layout=each) for each in (False, True))
        self._roles = found = earlier if earlier_layout else current
        if evaluator and found.personal:
            raise ValueError(
                f"'{found.personal[0]}' is trained and not sent, so an evaluator has no values for it: send it, or use "
                "no evaluators"
            )
        self.has_earlier_layout = current != earlier
        self.sent: Sequence[str] = [names.of(name) for name in found.sent]
        self.frozen: Sequence[str] = [names.of(name) for name in found.frozen]
        self.not_trainable: Sequence[str] = [names.of(name) for name in found.not_trainable]
        self.ties: Mapping[str, str] = {names.of(name): names.of(first) for name, first in found.ties.items()}
        self.warnings = dict(sending_warnings(module))
        self._constants = checksums(constant_tensors(module, found))
        self._known = {name: parameter.requires_grad for name, parameter in module.named_parameters()}
        """Whether each parameter needed a gradient when the loop began."""
        self._before: dict[str, int] = {}
        self._steps: Counter[Any] = Counter()
        self._hook: Any = None

    def views(self, names: Collection[str]) -> Weights:
        return self._names.sent(state.views_of(self._module, self._names.own(dict.fromkeys(names))))

    def load(self, weights: Weights) -> None:
        if differing := state.load(self._module, self._names.own(weights)):
            self.warnings.update([loading_warning(differing[0])])
        if not weights.keys().isdisjoint(self.frozen):
            self._constants = checksums(constant_tensors(self._module, self._roles))

    def personal_state(self) -> dict[str, Any]:
        own = self._module.state_dict()
        return {name: own[name] for name in self._roles.personal}

    def load_personal_state(self, saved: Mapping[str, Any], /) -> None:
        own = self._module.state_dict() | parameters_in_state(self._module)
        with torch.no_grad():
            for name in self._roles.personal:
                own[name].copy_(saved[name])

    @contextmanager
    def evaluating(self) -> Iterator[None]:
        """Evaluation changes neither the modes of the layers nor the random numbers of training."""
        modes = [(layer, layer.training) for layer in self._module.modules()]
        self._module.eval()
        with torch.random.fork_rng({p.device.index for p in self._module.parameters() if p.is_cuda}):
            yield
        self._module.train(modes[0][1])  # Layers may do more than set a flag; those of loralib unmerge their adapter.
        for layer, training in modes:
            layer.training = training

    def begin_training(self) -> None:
        self._before = checksums(self._trained())
        self._steps.clear()
        self._hook = register_optimizer_step_post_hook(lambda optimizer, *_: self._steps.update([optimizer]))

    def end_training(self) -> tuple[int, str]:
        self._hook.remove()
        _require_whole(self._module)
        parameters = dict(self._module.named_parameters())
        self._require_same_roles(parameters)
        after = checksums(self._trained())
        own = {id(parameter) for parameter in parameters.values()}
        held = {each: {id(p) for group in each.param_groups for p in group["params"]} for each in self._steps}
        stepped: set[int] = set().union(*held.values())
        copied = [name for name in changed(self._before, after) if id(parameters[name]) not in stepped]
        if copied and stepped - own:
            raise ValueError(
                f"the optimiser does not update parameter '{min(copied)}' but other tensors, such as float32 master "
                "weights, which would ignore the global model; give it the model's parameters, and use torch.autocast"
            )
        steps = max((count for each, count in self._steps.items() if held[each] & own), default=0)
        in_state = parameters_in_state(self._module)
        sent = {id(in_state[name]) for name in self._roles.sent if name in in_state}
        return steps, str(hash(tuple(value for name, value in after.items() if id(parameters[name]) in sent)))

    def process_group(self) -> tuple[int, int] | None:
        if torch.distributed.is_available() and torch.distributed.is_initialized():
            return torch.distributed.get_rank(), torch.distributed.get_world_size()
        return None

    def _trained(self) -> dict[str, nn.Parameter]:
        return {name: parameter for name, parameter in self._module.named_parameters() if parameter.requires_grad}

    def _require_same_roles(self, parameters: Mapping[str, nn.Parameter]) -> None:
        """Raises ValueError if training has changed anything that is not sent, other than personal tensors."""
        if added := parameters.keys() - self._known.keys():
            raise ValueError(f"parameter '{min(added)}' was added during training; build the model before the loop")
        outside = parameters_outside_state(self._module)
        watched = constant_tensors(self._module, self._roles) | {n: p for n, p in outside.items() if not self._known[n]}
        if thawed := changed(self._constants, checksums(watched)):
            raise ValueError(
                f"'{min(thawed)}' needed no gradient when the loop began, so it is not sent, but the script has "
                "changed it; pass send='all'"
            )


def _require_whole(model: nn.Module) -> None:
    for part in (*model.modules(), *model.parameters()):
        if hasattr(part, "ds_id") or _SHARDED.intersection(kind.__name__ for kind in type(part).__mro__):
            raise ValueError(
                "the model's weights are sharded, as with FSDP or DeepSpeed, so the global model cannot be loaded into "
                "them; use DistributedDataParallel"
            )
