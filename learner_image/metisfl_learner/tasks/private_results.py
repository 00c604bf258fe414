"""Makes sure that the result of a training with differential privacy contains nothing that the noise does not cover."""

import math

import numpy as np

from metisfl.metrics.pooled import scaled_sums
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.wire.layout import Layout, is_float
from metisfl_learner.learner import TrainingResult, TrainingTask, Weights
from metisfl_learner.private_training import PrivateTraining
from metisfl_learner.user_code.checks import LearnerError


def check(
    layout: Layout, privacy: PrivateTraining | None, result: TrainingResult, received: Weights, trained: Weights
) -> None:
    """Raise LearnerError unless the training has followed the steps of `privacy`. That argument is None for an
    aggregator, whose learners make these checks."""
    if privacy is None:
        if result.privacy_spent is None:
            raise LearnerError("the group has trained without differential privacy; run `metisfl join` again")
        return

    changed = [tensor for tensor in layout.tensors if not np.array_equal(received[tensor.name], trained[tensor.name])]
    if privacy.is_shared and (changed or not privacy.was_followed(parameters=0)):
        raise LearnerError(
            "with differentialPrivacy.sharedNoise, train() must pass the clipped sum of task.batches() to "
            "task.privacy.submit(), and return the weights unchanged; if the class overrides train(), it must call "
            "the adapter's"
        )
    for tensor in changed:
        if not (tensor.trainable and is_float(trained[tensor.name].dtype)):
            raise LearnerError(f"train() changed '{tensor.name}', which is not trainable and therefore has no noise")

    # Tied tensors may be listed under several names, so the sum of the sizes could overstate the number of parameters.
    largest_size = max((trained[tensor.name].size for tensor in changed), default=0)
    if not privacy.was_followed(largest_size):
        raise LearnerError(
            "train() did not add task.privacy.noise() in each of task.batches(), so its result has no differential "
            "privacy and is not sent; if the class overrides train(), it must call the adapter's"
        )
    if not privacy.clipped_once:
        raise LearnerError(
            "train() clipped more gradients than its batches have examples or persons, so ε would be too low and its "
            "result is not sent; call task.privacy.noisy_mean() or clipped_sum() once for a batch, with the gradients "
            "of all tensors in one row"
        )
    if not privacy.knew_persons:
        raise LearnerError(
            "the unit is Person, and train() called neither task.privacy.noisy_mean() nor task.privacy.sizes() for "
            "each batch, so it cannot have clipped the gradient of each person; its result is not sent"
        )


def check_values(report: pb.TrainingReport) -> None:
    """Raise LearnerError if a private training has values for the rule."""
    if report.values:
        raise LearnerError(
            "train() returned values, which have no noise, so its result is not sent; with "
            "privacy.differentialPrivacy, return none"
        )


def count_persons(evaluation: pb.Evaluation, persons: int) -> None:
    """Rescale an evaluation's numbers of examples from rows to persons, in place.

    A learner's weight in all metrics is then its number of held-out persons.
    """
    factor = persons / evaluation.examples
    evaluation.examples = persons
    for sums in evaluation.sums:
        sums.values[:] = scaled_sums(sums.name, sums.values, factor).ravel()
    figures: list[model_pb2.Metric | pb.MetricSums] = [*evaluation.metrics, *evaluation.sums]
    for figure in figures:
        if figure.examples:
            figure.examples = max(1, round(figure.examples * factor))
    for name, tokens in dict(evaluation.tokens).items():
        evaluation.tokens[name] = math.ceil(tokens * factor)


def restrict(report: pb.TrainingReport, task: TrainingTask, result: TrainingResult) -> None:
    """Remove from a private training's report all figures that depend on the values of the examples."""
    del report.metrics[:], report.undefined_metrics[:]
    if (privacy := task.privacy) is not None:
        report.examples = privacy.examples
        report.batches = privacy.steps
        report.epochs = task.passes(privacy.examples)
    elif result.privacy_spent is not None:
        report.privacy.CopyFrom(result.privacy_spent)
