"""Runs a learner without a controller, for `metisfl check`: trains it on one batch, and evaluates it."""

import math
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from fractions import Fraction
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np

from metisfl.differential_privacy.accountant import as_divergences
from metisfl.differential_privacy.budget import BudgetSpentError
from metisfl.differential_privacy.shares import statistics_cost
from metisfl.federation.shared_steps import shared_step
from metisfl.federation.terms import required_capabilities, training_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import Federation, FederationSpec
from metisfl.spec.gradient_steps import CLASS_REMEDY, planned_steps, steps_refusal
from metisfl.wire.capabilities import announced, refusal
from metisfl.wire.layout import Buffer, Layout
from metisfl_cli.trial.extensions import first_instruction
from metisfl_learner.context.devices import gpu_allocations, step_deviation
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.learner import PartitionPlace
from metisfl_learner.tasks import execution
from metisfl_learner.tasks.execution import PreparedLearner
from metisfl_learner.tasks.local import local_context, local_steps, without_codec
from metisfl_learner.tasks.steps import PaidTraining
from metisfl_learner.terms import Terms
from metisfl_learner.updates.results import ReceivedModel
from metisfl_learner.user_code.checks import OutOfBudgetError, own_metrics
from metisfl_learner.user_code.loading import construct, load_class


def prepare(federation: Federation, terms: Terms, parameters: Mapping[str, str]) -> PreparedLearner:
    """Create a learner in the same way as its process does when it joins.

    Raises EntrypointError, and FatalError if the controller would refuse the learner.
    """
    spec = federation.spec
    learner_class = load_class(spec.learner.entrypoint)
    if message := refusal(required_capabilities(spec), announced(learner_class.supports)):
        raise FatalError(ExitCode.REFUSED, message)
    context = local_context(terms, parameters)
    return execution.prepare(spec.learner.entrypoint, learner_class, context, terms.transport, checks_predictor=True)


def check_gradient_steps(spec: FederationSpec, terms: Terms, learner: PreparedLearner) -> None:
    """Raise FatalError if the controller would refuse the learner, because it cannot take the run's steps."""
    if planned_steps(spec) and not (terms.evaluator or learner.description.takes_gradient_steps):
        raise FatalError(ExitCode.REFUSED, steps_refusal(terms.learner_id, CLASS_REMEDY))


def read_table(federation: Federation, terms: Terms, parameters: Mapping[str, str]) -> None:
    """Create a learner without asking for its model. Raises EntrypointError."""
    entrypoint = federation.spec.learner.entrypoint
    construct(entrypoint, load_class(entrypoint), local_context(terms, parameters))


def initial_model(learner: PreparedLearner) -> Buffer:
    """Return the learner's initial weights as a flat buffer. Raises LearnerError."""
    (model,) = local_steps(pb.Task(), learner).initialise().content.buffers
    return model


def metrics_of(learner: PreparedLearner, spec: FederationSpec, model: Buffer) -> dict[str, float]:
    """Evaluate a model, and return its metrics. They are empty without held-out examples. Raises LearnerError."""
    task = pb.Task(instruction=first_instruction(spec, learner.context.learner_id))
    return own_metrics(local_steps(task, learner).evaluate(model))


def trained_on_one_batch(
    learner: PreparedLearner, spec: FederationSpec, model: Buffer, paid: PaidTraining | None = None
) -> tuple[Buffer, pb.TrainingReport]:
    """Return `model` after training on one batch, as in a federation's first round, and the training's report.

    With differential privacy, `paid` has the steps of that round. Raises LearnerError.
    """
    settings = replace(training_of(spec.training, seed=0), steps=1).message()
    control = learner.encoder.downloads.control
    learner = without_codec(learner)
    received = ReceivedModel(model, None if control is None else control.layout.allocate())

    task = pb.Task(task_id="check", round=1, training=settings, max_rounds=spec.termination.max_rounds)
    if (instruction := first_instruction(spec, learner.context.learner_id)) is not None:
        task.instruction.CopyFrom(instruction)
    task.explicit_settings.extend(spec.training.explicit_fields)
    if paid is not None:
        paid = replace(paid, privacy=replace(paid.privacy, steps=1))
    result = local_steps(task, learner).train(received, paid)
    return result.content.buffers[0], result.report


@dataclass(frozen=True)
class CpuComparison:
    """How much a learner's results on its device differ from those on the CPU."""

    step: float | None
    """The distance between the trained models, as a fraction of the length of the CPU's step; None without a step."""
    metrics: float
    """The largest relative difference between metrics of the initial model."""
    chance: float
    """Like `step`, between two steps on the CPU with different random numbers. A device has its own, too."""


def compare_with_cpu(
    federation: Federation, terms: Terms, parameters: Mapping[str, str], initial: Buffer
) -> CpuComparison | None:
    """Evaluate and train a learner on its device and on the CPU, and return how much the results differ.

    Both instances are new, and train without noise. Returns None if the learner ignores the parameter `device`. Raises
    EntrypointError and LearnerError.
    """
    terms = replace(terms, differential_privacy=None)

    learner = prepare(federation, terms, parameters)
    layout = learner.description.layout
    cpu_scope = learner.context.placement.cpu_scope
    metrics = metrics_of(learner, federation.spec, initial)
    trained, _ = trained_on_one_batch(learner, federation.spec, initial)
    del learner

    allocations_before = gpu_allocations()
    with cpu_scope():
        learner = prepare(federation, terms, {**parameters, "device": "cpu"})
        if not learner.context.placement.on_cpu:
            return None
        cpu_metrics = metrics_of(learner, federation.spec, initial)
        cpu_trained, _ = trained_on_one_batch(learner, federation.spec, initial)
        # The partition seeds dropout, but not `TrainingTask.batches`. This instance is not used for anything else.
        partition = learner.context.partition
        object.__setattr__(learner.context, "partition", PartitionPlace(partition.index + 1, partition.count + 1))
        reseeded, _ = trained_on_one_batch(learner, federation.spec, initial)
    if gpu_allocations() > allocations_before:  # A learner without an adapter does not report its device.
        return None

    step = None
    both_are_unchanged = np.array_equal(initial, cpu_trained) and np.array_equal(initial, trained)
    if not both_are_unchanged:
        step = deviation(layout, initial, cpu_trained, trained)
    chance = deviation(layout, initial, cpu_trained, reseeded)
    return CpuComparison(step=step, metrics=_largest_relative_difference(metrics, cpu_metrics), chance=chance)


def deviation(layout: Layout, initial: Buffer, expected: Buffer, found: Buffer) -> float:
    """Return the distance between two trained models, as a fraction of the step from `initial` to `expected`."""
    return step_deviation(layout.views(initial), layout.views(expected), layout.views(found))


def _largest_relative_difference(metrics: Mapping[str, float], reference: Mapping[str, float]) -> float:
    differences = []
    for name, expected in reference.items():
        value = metrics.get(name, expected)
        if value != expected:
            differences.append(abs(value - expected) / max(abs(value), abs(expected)))
    return max(differences, default=0.0)


def first_charge(federation: Federation, terms: Terms, learner: PreparedLearner) -> PaidTraining | None:
    """Charge the learner's first round to a new privacy budget, and return its steps.

    Returns None without differential privacy. Raises FatalError if the budget does not allow one round.
    """
    plan = pb.PrivacyPlan(rounds=federation.spec.termination.max_rounds)
    if (privacy := terms.differential_privacy) is not None and terms.private_statistics:
        with suppress(BudgetSpentError):  # The training then exceeds the budget, too.
            plan.divergences.extend(statistics_cost(privacy.epsilon, privacy.delta))
    if terms.colluders:
        examples = learner.description.train_examples * participants(federation.spec)
        plan.shared.CopyFrom(shared_step(federation.spec, examples, 1, as_divergences(plan.divergences)).message())

    task = pb.Task(round=1, training=training_of(federation.spec.training, seed=0).message(), privacy=plan)
    try:
        with TemporaryDirectory() as folder:
            return local_steps(task, learner, (terms, Path(folder))).charge()
    except OutOfBudgetError:
        message = "one round would exceed the privacy budget: raise epsilon or noiseMultiplier, or train less"
        raise FatalError(ExitCode.REFUSED, message) from None


def participants(spec: FederationSpec) -> int:
    """Return about how many learners take part in a round."""
    selection = spec.selection
    count = spec.total_learners
    if selection.random is not None:
        count = math.ceil(Fraction(selection.random.fraction) * count)
    elif selection.per_group is not None:
        count = sum(min(group.size, selection.per_group.learners) for group in spec.training_groups)
    elif fixed_size_selection := selection.round_robin or selection.power_of_choice or selection.custom:
        count = fixed_size_selection.learners
    return min(spec.total_learners, count + spec.protocol.synchronous_or_default.over_select)


def same_metrics(one: Mapping[str, float], other: Mapping[str, float]) -> bool:
    """Return whether two sets of metrics are equal except for rounding, which may differ on GPUs."""
    return one.keys() == other.keys() and all(math.isclose(one[name], other[name], rel_tol=1e-3) for name in one)


def largest_difference(layout: Layout, one: Buffer, other: Buffer) -> tuple[str, float] | None:
    """Return the name of the tensor that differs most between two models, and that difference.

    Returns None if the models are equal bit for bit.
    """
    if np.array_equal(one, other):
        return None
    other_views = layout.views(other)
    differences = {
        name: float(np.max(np.abs(view.astype(np.float64) - other_views[name].astype(np.float64)), initial=0.0))
        for name, view in layout.views(one).items()
    }
    name = max(differences, key=differences.__getitem__)
    return name, differences[name]
