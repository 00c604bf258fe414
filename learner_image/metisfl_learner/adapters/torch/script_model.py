"""The module that a script trains with a loop of its own."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from typing import Any
from weakref import WeakKeyDictionary

import torch
from torch import nn
from torch.optim.optimizer import register_optimizer_step_post_hook

from metisfl.faults import Fault
from metisfl.wire.layout import TensorSpec
from metisfl_learner.adapters.stepped import about_unsent, trained_by, warn_of_unsent
from metisfl_learner.adapters.torch.generators import DeviceGenerator, accelerators_of
from metisfl_learner.adapters.torch.names import module_names
from metisfl_learner.adapters.torch.own_loops import widen_for_own_loops
from metisfl_learner.adapters.torch.saving import observe_saving
from metisfl_learner.adapters.torch.tensors import quantized, shards
from metisfl_learner.adapters.torch.tensors import weights as state
from metisfl_learner.adapters.torch.tensors.checksums import changed, checksums
from metisfl_learner.adapters.torch.tensors.lazy_layers import require_shapes
from metisfl_learner.adapters.torch.tensors.modes import switching_layers, training_mode
from metisfl_learner.adapters.torch.tensors.parameter_names import (
    memory_of,
    parameters_in_state,
    parameters_outside_state,
    tensors_outside,
)
from metisfl_learner.adapters.torch.tensors.sending import (
    Send,
    constant_tensors,
    roles,
    stop_at_missing_parameters,
    stop_at_other_values,
)
from metisfl_learner.adapters.torch.tensors.structure import Structure
from metisfl_learner.adapters.torch.tensors.wrappers import SentNames, own_patterns, plain_names, unwrapped
from metisfl_learner.adapters.torch.weight_copies import Offsets, move_copies, offsets_of
from metisfl_learner.adapters.torch.widening import types_to_widen
from metisfl_learner.learner import Array, Weights


class ScriptModule:
    """Adapts a script's PyTorch module to `metisfl_learner.script.models.ScriptModel`.

    Tensor names lack the prefixes of wrappers.
    """

    def __init__(
        self,
        model: nn.Module,
        send: Send,
        *,
        evaluator: bool = False,
        earlier_layout: bool = False,
        widens_16_bits: bool = False,
        keep_bfloat16: bool = False,
    ) -> None:
        require_shapes(model)
        shards.reshard(model)
        shards.require_loadable(model)
        self._module = module = unwrapped(model)
        narrow_types = types_to_widen(module, keep_bfloat16=keep_bfloat16)
        self.has_widened = widens_16_bits and bool(narrow_types)
        if self.has_widened:
            widen_for_own_loops(module, narrow_types)
        self._names = names = SentNames(plain_names(module))
        quantized.keep_format(module)
        self._structure = Structure(module)

        # Decide which tensors are sent, frozen or personal.
        send = send if isinstance(send, str) else own_patterns(send, module)
        current_roles = roles(module, send)
        earlier_roles = roles(module, send, earlier_layout=True)
        self._roles = chosen = earlier_roles if earlier_layout else current_roles
        if evaluator and chosen.personal:
            raise ValueError(
                f"'{chosen.personal[0]}' is trained and not sent, so an evaluator has no values for it: send it, or "
                "use no evaluators"
            )
        self.has_earlier_layout = current_roles != earlier_roles

        # Describe the tensors by their names in the federation.
        self.sent: Sequence[str] = [names.of(name) for name in chosen.sent]
        self.frozen: Sequence[str] = [names.of(name) for name in chosen.frozen]
        self.personal: Sequence[str] = [names.of(name) for name in chosen.personal]
        self.not_trainable: Sequence[str] = [names.of(name) for name in chosen.not_trainable]
        self.ties: Mapping[str, str] = {names.of(name): names.of(first) for name, first in chosen.ties.items()}
        self.sharded = bool(self._sharded_tensors())
        self.warnings: dict[str, str] = {}
        stop_at_missing_parameters(module, self.warnings.setdefault)

        # Remember what `end_training` compares with.
        self._constant_checksums = checksums(self._constant_tensors())
        self._required_grad_at_start = {name: parameter.requires_grad for name, parameter in module.named_parameters()}
        """Whether each parameter needed a gradient when the loop began."""
        self._checksums_before_round: dict[str, int] = {}
        """The checksums of the trainable parameters at the start of the round."""
        self._steps: Counter[Any] = Counter()
        self._offsets: WeakKeyDictionary[Any, Offsets] = WeakKeyDictionary()
        """For each optimiser with copies of the weights, their offsets at the end of the last training."""
        self._hook: Any = None
        """The hook that counts the optimisers' steps during a round. It is None between rounds."""

    def input_names(self, train: Any, test: Any, holders: Iterable[Any], /) -> dict[str, list[str]]:
        return module_names(self._module, self._roles.personal, train, test, holders)

    def specs(self, names: Collection[str]) -> list[TensorSpec]:
        return [
            TensorSpec(name, state.array_of(name, _empty_like(value)).dtype.name, tuple(value.shape))
            for name, value in self._state(names).items()
        ]

    def arrays(self, names: Collection[str]) -> Iterator[Array]:
        with training_mode(self._structure.refresh()) as needs_copies:
            tensors = {name: value.clone() if needs_copies else value for name, value in self._state(names).items()}
        for name, value in tensors.items():
            yield state.array_of(name, shards.whole(value))

    def load(self, weights: Weights) -> None:
        sharded = self._sharded_tensors() if self.sharded else {}
        with training_mode(self._structure.refresh()), torch.no_grad():
            for name in filter(sharded.__contains__, weights):
                shards.load_part(sharded[name], state.tensor_of(weights[name]))

        unsharded = {}
        for name in weights:
            if name not in sharded:
                # Each array of a sharded model is a memory map with a file descriptor of its own, so few may exist at
                # once.
                unsharded[name] = weights[name].copy() if sharded else weights[name]
        if unsharded and (differing := state.load(self._structure.refresh(), self._names.own(unsharded))):
            stop_at_other_values(differing[0], self.warnings.setdefault)
        for optimizer, offsets in self._offsets.items():
            move_copies(optimizer, offsets)
        if not weights.keys().isdisjoint(self.frozen):
            self._constant_checksums = checksums(self._constant_tensors())

    def personal_state(self) -> dict[str, Any]:
        with training_mode(self._structure.refresh()) as needs_copies:
            own = self._module.state_dict()
            return {name: own[name].clone() if needs_copies else own[name] for name in self._roles.personal}

    def load_personal_state(self, saved: Mapping[str, Any], /) -> None:
        with training_mode(self._structure.refresh()), torch.no_grad():
            own = self._module.state_dict() | parameters_in_state(self._module)
            for name in self._roles.personal:
                own[name].copy_(saved[name])

    def record_offsets(self, optimizer: Any, /) -> Offsets:
        offsets = offsets_of(optimizer)
        self.restore_offsets(optimizer, offsets)
        return offsets

    def restore_offsets(self, optimizer: Any, offsets: Offsets, /) -> None:
        if optimizer in self._offsets:
            del self._offsets[optimizer]
        if offsets:
            # The newest entry is applied last, because a wrapper and its optimiser can share their state.
            self._offsets[optimizer] = offsets

    def trained_outside(self, optimizers: Iterable[Any]) -> list[Any]:
        return tensors_outside(self._module, (tensor for optimizer in optimizers for tensor in trained_by(optimizer)))

    def device_generators(self) -> list[Any]:
        return [DeviceGenerator(device) for device in accelerators_of(self._module.parameters())]

    @contextmanager
    def evaluating(self) -> Iterator[None]:
        """Switch to evaluation mode, and restore the modes of the layers and the random numbers of training
        afterwards."""
        modes = [(layer, layer.training) for layer in self._module.modules()]
        self._module.eval()
        with ExitStack() as restore:
            for generator in (torch.default_generator, *self.device_generators()):
                restore.callback(generator.set_state, generator.get_state())
            yield
        shards.reshard(self._module)

        # Call train(), because layers may do more than set a flag: those of loralib unmerge their adapter.
        _, root_was_training = modes[0]
        self._module.train(root_was_training)
        for layer, training in modes:
            layer.training = training

    def begin_training(self) -> None:
        # A layer that has merged its adapter for an evaluation gets its frozen weight back with rounding errors.
        if switching_layers(self._structure.refresh()):
            self._constant_checksums = checksums(self._constant_tensors())
        self._checksums_before_round = checksums(self._trainable_parameters())
        self._steps.clear()
        self._hook = register_optimizer_step_post_hook(lambda optimizer, *_: self._steps.update([optimizer]))

    def count_steps(self) -> int:
        counts = list(self._steps.values())  # The script's thread may add an optimiser meanwhile.
        return max(counts, default=0)

    def watch_checkpoints(self) -> None:
        observe_saving(self._note_saved)

    def end_training(self) -> tuple[int, str]:
        self._hook.remove()
        self._hook = None
        shards.reshard(self._module)
        shards.require_loadable(self._module)
        if shards.has_stale_shard(self._module):
            self.warnings[Fault.GLOBAL_MODEL_IGNORED] = (
                "FSDP2 computes with an old copy of a parameter, which ignores the optimiser and the global model; "
                "with tied embeddings, make the size of the vocabulary a multiple of the number of ranks"
            )
        parameters = dict(self._module.named_parameters())
        self._require_same_roles(parameters)
        trained_checksums = checksums(self._trainable_parameters())

        # Refuse parameters that have changed only as copies of other tensors that an optimiser trains.
        model_ids = {id(parameter) for parameter in parameters.values()}
        ids_by_optimizer = {optimizer: _parameter_ids(optimizer) for optimizer in self._steps}
        stepped_ids: set[int] = set().union(*ids_by_optimizer.values())
        copied = [
            name
            for name in changed(self._checksums_before_round, trained_checksums)
            if id(parameters[name]) not in stepped_ids
        ]
        if copied and stepped_ids - model_ids:
            raise ValueError(
                f"the optimiser does not update parameter '{min(copied)}' but other tensors, such as float32 master "
                "weights, which would ignore the global model; give it the model's parameters, and use torch.autocast"
            )
        # What another optimiser trains, such as a discriminator or a personal model, may stay at the site on purpose.
        of_model = [optimizer for optimizer in self._steps if ids_by_optimizer[optimizer] & model_ids]
        if unsent := self.trained_outside(of_model):
            self.warnings[Fault.PARAMETER_NOT_IN_STATE] = about_unsent(unsent)
        else:
            warn_of_unsent(self.trained_outside(self._steps), self.warnings.setdefault)

        for optimizer in {*self._offsets, *self._steps}:
            self.record_offsets(optimizer)

        step_counts = [self._steps[optimizer] for optimizer in of_model]
        return max(step_counts, default=0), self._digest(trained_checksums, parameters)

    def _digest(self, trained: Mapping[str, int], parameters: Mapping[str, nn.Parameter]) -> str:
        """Combine the checksums of the trained parameters that must be equal in all ranks."""
        in_state = parameters_in_state(self._module)
        sent = [in_state[name] for name in self._roles.sent if name in in_state]
        # Shards differ between the ranks on purpose.
        compared = {id(parameter) for parameter in sent if not shards.is_sharded(parameter)}
        return str(hash(tuple(value for name, value in trained.items() if id(parameters[name]) in compared)))

    def process_group(self) -> tuple[int, int] | None:
        if torch.distributed.is_available() and torch.distributed.is_initialized():
            return torch.distributed.get_rank(), torch.distributed.get_world_size()
        return None

    def _note_saved(self, address: int) -> None:
        """Warn if the storage at `address` holds parameters that this round has changed."""
        if self._hook is None or "MetricOfLocalModel" in self.warnings:
            return
        plain = {
            name: parameter
            for name, parameter in self._trainable_parameters().items()
            if type(parameter) is nn.Parameter and parameter.numel()
        }
        saved = {
            name: parameter for name, parameter in plain.items() if parameter.untyped_storage().data_ptr() == address
        }
        # The optimisers' steps would not show this, because a script may update its parameters by hand.
        if changed(self._checksums_before_round, checksums(saved)):
            self.warnings["MetricOfLocalModel"] = (
                "the script saves a checkpoint inside its loop, where the model is this site's own, before averaging; "
                "save the global model after the loop or in the function `evaluate`, or set evaluation.best"
            )

    def _state(self, names: Collection[str]) -> dict[str, Any]:
        """Return these entries of the module's state dict. `names` are the tensors' names in the federation."""
        own = self._names.sent(self._module.state_dict())
        return {name: own[name] for name in names}

    def _sharded_tensors(self) -> dict[str, torch.Tensor]:
        """Return the module's sharded tensors, by their names in the federation. Raises ValueError if the state hides
        which they are."""
        parameters = parameters_in_state(self._module)
        buffer_memory = set(map(memory_of, self._module.buffers()))
        sharded = {}
        for name, value in self._module.state_dict(keep_vars=True).items():
            tensor = parameters.get(name, value)
            if shards.is_sharded(tensor):
                if name not in parameters and memory_of(value) not in buffer_memory:
                    raise ValueError(
                        f"'{name}' is a copy of a sharded tensor; change state_dict() only to save the model"
                    )
                sharded[self._names.of(name)] = tensor
        return sharded

    def _constant_tensors(self) -> dict[str, torch.Tensor]:
        return constant_tensors(self._structure.refresh(), self._roles)

    def _trainable_parameters(self) -> dict[str, nn.Parameter]:
        return {name: parameter for name, parameter in self._module.named_parameters() if parameter.requires_grad}

    def _require_same_roles(self, parameters: Mapping[str, nn.Parameter]) -> None:
        """Check that training has neither added a parameter nor changed a frozen tensor, as these would not be sent.

        Raises ValueError otherwise.
        """
        if added := parameters.keys() - self._required_grad_at_start.keys():
            raise ValueError(f"parameter '{min(added)}' was added during training; build the model before the loop")
        outside = parameters_outside_state(self._module)
        watched = self._constant_tensors()
        watched |= {name: parameter for name, parameter in outside.items() if not self._required_grad_at_start[name]}
        if changed_names := changed(self._constant_checksums, checksums(watched)):
            raise ValueError(
                f"'{min(changed_names)}' needed no gradient when the loop began, so it is not sent, but the script has "
                "changed it; pass send='all'"
            )


def _parameter_ids(optimizer: Any) -> set[int]:
    return {id(parameter) for group in optimizer.param_groups for parameter in group["params"]}


def _empty_like(value: object) -> object:
    """Return an empty CPU tensor with the dtype of `value`, or `value` itself if it is not a tensor."""
    return torch.empty(0, dtype=value.dtype, device="cpu") if isinstance(value, torch.Tensor) else value
