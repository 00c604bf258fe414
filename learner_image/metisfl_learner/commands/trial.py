"""Runs a learner without a controller, for `metisfl check`: trains it on one batch, and evaluates it."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import replace

import numpy as np

from metisfl.differential_privacy.budget import Budget, BudgetSpentError
from metisfl.federation.terms import differential_privacy_of, required_capabilities, training_of, transport_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import Federation
from metisfl.spec.training import TrainingSpec
from metisfl.wire.capabilities import announced, refusal
from metisfl.wire.layout import Buffer, Layout
from metisfl.wire.transport import Transport
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.learner import LearnerContext, Progress
from metisfl_learner.private_training import PrivateTraining
from metisfl_learner.tasks import execution
from metisfl_learner.tasks.execution import PreparedLearner, ReceivedModel
from metisfl_learner.updates.encoder import Stores, UpdateEncoder
from metisfl_learner.user_code.checks import own_metrics
from metisfl_learner.user_code.loading import load_class


def prepare(federation: Federation, context: LearnerContext) -> PreparedLearner:
    """Create a learner like its process does when it joins. Raises EntrypointError, and FatalError if the controller
    would refuse it."""
    spec = federation.spec
    learner_class = load_class(spec.learner.entrypoint)
    if message := refusal(required_capabilities(spec), announced(learner_class.supports), "learner"):
        raise FatalError(ExitCode.REFUSED, message)
    context = replace(context, private_training=differential_privacy_of(spec.differential_privacy) is not None)
    return execution.prepare(spec.learner.entrypoint, learner_class, context, transport_of(spec))


def initial_model(learner: PreparedLearner) -> Buffer:
    """The learner's initial weights. Raises LearnerError."""
    (model,) = execution.initialise(learner, pb.Task()).content.buffers
    return model


def metrics_of(learner: PreparedLearner, model: Buffer) -> dict[str, float]:
    """The metrics that `evaluate` returns; empty without held-out examples. Raises LearnerError."""
    return own_metrics(execution.evaluate(learner, pb.Task(), model))


def trained_on_one_batch(
    learner: PreparedLearner, training: TrainingSpec, model: Buffer, plan: PrivateTraining | None = None
) -> tuple[Buffer, pb.TrainingReport]:
    """`model` after training on one batch, as in the first round of a federation. `plan`: with differential
    privacy, the steps of that round. Raises LearnerError."""
    settings = replace(training_of(training, seed=0), steps=1).message()
    control = learner.encoder.downloads.control
    # The result is not sent, so it does not have to be encoded.
    lossless = Transport(control=control is not None)
    learner = replace(learner, encoder_for=lambda layout: UpdateEncoder(lossless, layout, Stores()))
    received = ReceivedModel(model, None if control is None else control.layout.allocate())
    task = pb.Task(task_id="check", round=1, training=settings)
    result = execution.train(learner, task, received, Progress(), privacy=plan and replace(plan, steps=1))
    return result.content.buffers[0], result.report


def private_plan(federation: Federation, learner: PreparedLearner) -> PrivateTraining | None:
    """The steps of the learner's first round; None if it adds no noise. Raises FatalError if the budget allows none."""
    spec = federation.spec
    if (terms := differential_privacy_of(spec.differential_privacy)) is None:
        return None
    rate, steps = execution.private_steps(learner, pb.Task(training=training_of(spec.training, seed=0).message()))
    budget, rounds = Budget(terms.epsilon, terms.delta), spec.termination.max_rounds
    try:
        noise = terms.noise_multiplier or budget.noise_for(rate, steps, rounds, rounds)
        budget.charged(rate, noise, steps)
    except BudgetSpentError:
        message = "one round would exceed the privacy budget: raise epsilon or noiseMultiplier, or train less"
        raise FatalError(ExitCode.REFUSED, message) from None
    return PrivateTraining(learner.description.train_examples, rate, steps, terms.clip_norm, noise)


def same_metrics(one: Mapping[str, float], other: Mapping[str, float]) -> bool:
    """Whether they are equal except for rounding, which may differ on GPUs."""
    return one.keys() == other.keys() and all(math.isclose(one[name], other[name], rel_tol=1e-3) for name in one)


def largest_difference(layout: Layout, one: Buffer, other: Buffer) -> tuple[str, float] | None:
    """The tensor with the largest difference between two models, and that difference; None if they are equal bit for
    bit."""
    if np.array_equal(one, other):
        return None
    theirs = layout.views(other)
    differences = {
        name: float(np.max(np.abs(view.astype(np.float64) - theirs[name].astype(np.float64)), initial=0.0))
        for name, view in layout.views(one).items()
    }
    name = max(differences, key=differences.__getitem__)
    return name, differences[name]
