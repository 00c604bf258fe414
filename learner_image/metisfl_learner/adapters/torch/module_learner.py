"""What the learners for PyTorch and Lightning share: a module's tensors, and its data."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, ClassVar

import numpy as np
import torch
from torch import nn

from metisfl.faults import Fault
from metisfl.metrics.events import EventCount
from metisfl.wire.model_files import PERSONAL_FILE, PUBLISHED_FOLDER
from metisfl_learner.adapters.kept_arrays import KeptArrays
from metisfl_learner.adapters.stepped import about_unsent, stepped_tensors
from metisfl_learner.adapters.torch.batches import (
    Batches,
    Collate,
    Examples,
    LoaderBatches,
    PooledDataset,
    batches_of,
    labels_of,
)
from metisfl_learner.adapters.torch.export import export_module
from metisfl_learner.adapters.torch.generators import seeded_on
from metisfl_learner.adapters.torch.gradients import Correction, ProximalTerm, TorchStepTerms
from metisfl_learner.adapters.torch.labels import possible_classes
from metisfl_learner.adapters.torch.names import module_names
from metisfl_learner.adapters.torch.tensors import quantized
from metisfl_learner.adapters.torch.tensors import weights as state
from metisfl_learner.adapters.torch.tensors.checksums import changed, checksums
from metisfl_learner.adapters.torch.tensors.modes import switching_layers, training_mode
from metisfl_learner.adapters.torch.tensors.parameter_names import first_names, parameters_in_state, tensors_outside
from metisfl_learner.adapters.torch.tensors.personal import PersonalTensors
from metisfl_learner.adapters.torch.tensors.sending import (
    Send,
    TensorRoles,
    constant_tensors,
    roles,
    stop_at_missing_parameters,
    stop_at_other_values,
)
from metisfl_learner.adapters.torch.tensors.structure import Structure
from metisfl_learner.adapters.torch.tensors.wrappers import SentNames, own_patterns, plain_names
from metisfl_learner.checks.ignored_settings import check_setting
from metisfl_learner.checks.training_checks import warn_of_earlier_layout
from metisfl_learner.learner import Array, Capability, Evaluation, Learner, LearnerContext, TrainingTask, Weights
from metisfl_learner.members import declare
from metisfl_learner.state.seeds import seed_generators, seed_torch

_WITH_WEIGHTS = ("initial_weights", "train", "evaluate", "frozen_weights", "load_frozen_weights", "export_model")


class ModuleLearner(Learner):
    """A learner around a torch module, without loops for training and evaluation. See TorchLearner for arguments.
    Subclasses call `_begin_with` after the constructor."""

    supports: ClassVar[Collection[Capability]] = (Capability.PROXIMAL_TERM, Capability.CONTROL_VARIATES)

    _tokenizer_holders: tuple[Any, ...] = ()
    """The objects in which a tokenizer is looked for first. An adapter sets them before it calls `_begin_with`."""

    _train_before_pooling: Batches | None = None
    """The site's own training data, if the learner has been given those of all sites."""

    def __init__(
        self,
        context: LearnerContext,
        model: nn.Module,
        send: Send,
    ) -> None:
        super().__init__(context)
        torch.set_num_threads(context.threads)
        self.model = model
        self._model_structure = Structure(model)
        self._training_batch_size: int | None = None
        self.__events = EventCount()
        quantized.keep_format(model)

        # Decide which tensors are sent, frozen or personal, both in this release and in the earlier layout.
        send = send if isinstance(send, str) else own_patterns(send, model)
        current_roles = self._tensor_roles(send, earlier_layout=False)
        earlier_roles = self._tensor_roles(send, earlier_layout=True)
        self._roles = earlier_roles if context.earlier_layout else current_roles
        context.layouts.differ = current_roles != earlier_roles
        if context.earlier_layout:
            warn_of_earlier_layout(context)
        stop_at_missing_parameters(model, context.stop_unless_accepted)

        self._constants: dict[str, int] | None = None
        """The checksums of the tensors that training must not change."""
        self._tensor_names = names = self._sent_names()
        declare(self, "ties", {names.of(name): names.of(first) for name, first in self._roles.ties.items()})
        self.not_trainable = [names.of(name) for name in self._roles.not_trainable]
        self._loader_position = KeptArrays(context, "loader-position")

    def _note_held_out_targets(self, targets: Any) -> None:
        """Count the classes of a batch during an evaluation. Only studies with external sites need them."""
        if self.context.has_sites:
            self.__events.add(possible_classes(targets))

    def _count_events(self) -> float | None:
        return self.__events.result()

    def _tensor_roles(self, send: Send, *, earlier_layout: bool) -> TensorRoles:
        return roles(self.model, send, frozen_scales=self.context.frozen_scales, earlier_layout=earlier_layout)

    def _refresh_structure(self) -> Structure:
        """Update and return the description of `self.model`, which a subclass may have replaced."""
        if self._model_structure.module is self.model:
            self._model_structure.refresh()
        else:
            self._model_structure.describe(self.model)
        return self._model_structure

    def _begin_with(self, train: Examples | None, test: Examples | None, collate: Collate | None) -> None:
        """Set the data. This is the part of the construction that differs between the learners of a group."""
        torch.set_num_threads(self.context.threads)
        self._train = batches_of("train", train, collate, self.context.warn)
        self._test = batches_of("test", test, collate, self.context.warn)
        self.train_examples = self._train.examples
        self.test_examples = self._test.examples
        if self.train_examples == 0 and not self.context.evaluator:
            raise ValueError("there are no training examples")
        self._personal = self._personal_tensors()
        if self._personal is not None:
            self.has_personal_weights = True
        names = module_names(self.model, self._roles.personal, train, test, (*self._tokenizer_holders, collate))
        if names:
            declare(self, "input_names", names)

    def initial_weights(self) -> Weights:
        return self._weights()

    _own_initial_weights = initial_weights

    def _initial_views(self) -> Weights:
        is_overridden = self.initial_weights != self._own_initial_weights
        return self.initial_weights() if is_overridden else self._views()

    @property
    def _initial_weights_run_user_code(self) -> bool:
        structure = self._model_structure
        is_overridden = self.initial_weights != self._own_initial_weights
        return is_overridden or structure.state is None or bool(structure.layers_with_own_train)

    def example_sets(self) -> tuple[Any, Any]:
        return self._train.source, self._test.source

    def _pool_examples(self, parts: Sequence[Any]) -> None:
        self._train_before_pooling = self._train
        self._train = self._train.pooled(parts, self.context.warn)
        self.train_examples = self._train.examples

    def _remember_examples(self, remembered: dict[int, Any]) -> None:
        if isinstance(self._train.dataset, PooledDataset):
            self._train.dataset.remembered = remembered

    def train_labels(self) -> Array | None:
        return labels_of(self._train.dataset)

    def frozen_weights(self) -> Weights:
        frozen = self._roles.frozen
        return self._tensor_names.sent(state.views_of(self._refresh_structure(), frozen)) if frozen else {}

    def load_frozen_weights(self, weights: Weights) -> None:
        if scales := quantized.scale_names(self.model, self._roles.personal):
            raise ValueError(
                f"this site has another quantised base than the federation, whose model lacks '{scales[0]}'; load the "
                "same base model with the same quantisation at every site"
            )
        self._refresh_structure()
        self._load_tensors(weights)
        self._constants = None

    def personal_weights(self) -> Weights:
        return {} if self._personal is None else self._tensor_names.sent(self._personal.current())

    def evaluate_before_training(self, weights: Weights, task: TrainingTask) -> Evaluation:
        self._training_batch_size = self._train.size(task)
        return self.evaluate(weights)

    def export_model(self, weights: Weights, folder: Path, *, merge: bool = False) -> None:
        missing = [name for name in map(self._tensor_names.of, self._roles.personal) if name not in weights]
        if missing:
            raise ValueError(
                f"'{missing[0]}' is trained at each site and not sent, so the global model is incomplete; export a "
                f"site's {PERSONAL_FILE}, which a local run has in learners/NAME/{PUBLISHED_FOLDER}"
            )
        with training_mode(self._refresh_structure()):
            self._load_tensors(weights)
            export_module(self.model, folder, self.context, self._export_batch(), merge=merge)

    def _export_batch(self) -> Any:
        """Return the model's keyword arguments for a few examples, to compare the outputs of an export; None if
        unknown."""
        return None

    @contextmanager
    def _during_training(self, weights: Weights, task: TrainingTask) -> Iterator[Iterator[Any]]:
        """Load the weights and provide the task's batches for the block.

        If the block completes, save the loader's position and the personal tensors, and stop at changes that will not
        be sent.
        """
        structure = self._refresh_structure()
        self._enter_training_mode()
        seed_torch(seed_generators(self.context, task.seed))
        self._load(weights)
        # A layer that has merged its adapter for an evaluation gets its frozen weight back with rounding errors.
        if self._constants is None or switching_layers(structure):
            self._constants = checksums(constant_tensors(structure, self._roles))
        self._training_batch_size = self._train.size(task)
        if isinstance(self._train, LoaderBatches):
            check_setting(self.context, task, "batch_size", "the DataLoader has its own", self._train.known_sizes)

        with stepped_tensors() as stepped:
            if task.steps and isinstance(self._train, LoaderBatches):
                # The position is stored because learners miss rounds, and some protocols vary the number of steps.
                (earlier_batches,) = self._loader_position.load([np.array((task.round - 1) * task.steps)])
                yield self._train.for_training(task, int(earlier_batches))
                self._loader_position.save([earlier_batches + task.steps])
            else:
                yield self._train.for_training(task, 0)

        if unsent := tensors_outside(self.model, stepped.values()):
            self.context.stop_unless_accepted(Fault.PARAMETER_NOT_IN_STATE, about_unsent(unsent))
        if self._personal is not None:
            self._personal.keep()
        if not self._constants:
            return
        constants = checksums(constant_tensors(self._refresh_structure(), self._roles))
        if changed_names := changed(self._constants, constants):
            self.context.stop_unless_accepted(
                Fault.FROZEN_TENSOR_CHANGED,
                f"training has changed '{changed_names[0]}', which is frozen and not sent in each round, so the "
                "metrics are not those of the final model; pass send='all'",
            )

    def _enter_training_mode(self) -> None:
        """Switch the module to training mode before the weights are loaded, unless the framework's loop does that."""

    @contextmanager
    def _during_evaluation(self, weights: Weights) -> Iterator[None]:
        """Load the weights. All evaluations draw the same random numbers, for example to mask tokens."""
        structure = self._refresh_structure()
        self._load(weights)
        self.__events = EventCount()
        with seeded_on(self.context.partition.index, structure.accelerators):
            yield

    def _terms(self, parameters: Iterable[nn.Parameter], task: TrainingTask) -> TorchStepTerms:
        """Return the task's FedProx and SCAFFOLD terms for these parameters.

        Personal parameters get none, because they have no global value.
        """
        terms = TorchStepTerms(task.learning_rate)
        if not task.proximal_mu and task.correction is None:
            return terms
        chosen_ids = {id(parameter) for parameter in parameters}
        in_state = parameters_in_state(self.model)
        names = first_names(in_state, self._roles.sent)
        sent = {name: in_state[name] for parameter_id, name in names.items() if parameter_id in chosen_ids}
        if task.proximal_mu:
            terms.proximal = ProximalTerm(sent.values(), task.proximal_mu)
        if task.correction is not None:
            terms.correction = Correction(sent, self._tensor_names.own(task.correction))
        return terms

    def _weights(self) -> Weights:
        return self._tensor_names.sent(state.weights_of(self._refresh_structure(), self._roles.sent))

    def _views(self) -> Weights:
        """Return the sent tensors in the module's own memory. They change with the module, so the user's code must not
        get them."""
        return self._tensor_names.sent(state.views_of(self._refresh_structure(), self._roles.sent))

    def _load_tensors(self, weights: Weights) -> None:
        if differing := state.load(self._model_structure, self._tensor_names.own(weights)):
            stop_at_other_values(differing[0], self.context.stop_unless_accepted)

    def _load(self, weights: Weights) -> None:
        """Load the global weights and the site's personal tensors into the module."""
        self._load_tensors(weights)
        if self._personal is not None:
            self._personal.restore()

    def _sent_names(self) -> SentNames:
        """Return the mapping from the module's tensor names to those in the federation.

        Prefixes that wrappers such as torch.compile add are removed. They are kept if the federation's model has them,
        or if a subclass may look up weights by the module's own names.
        """
        plain = plain_names(self.model)
        wrapped_name = self.context.wrapped_name
        defining_modules = (getattr(getattr(type(self), method), "__module__", "") for method in _WITH_WEIGHTS)
        has_own_code = not all(module.startswith("metisfl_learner.adapters.") for module in defining_modules)
        keeps_prefixes = has_own_code or wrapped_name in plain
        return SentNames({} if keeps_prefixes else plain)

    def _personal_tensors(self) -> PersonalTensors | None:
        """Return the store of the personal tensors, or None if there are none.

        Raises ValueError if there are some and the learner is an evaluator.
        """
        names = self._roles.personal
        if names and self.context.evaluator:
            raise ValueError(
                f"'{names[0]}' is trained and not sent, so an evaluator has no values for it: send it, or use no "
                "evaluators"
            )
        return PersonalTensors(self.context, self._refresh_structure(), names) if names else None
