"""Tests whether the first site's learner can stand for all sites in the baseline `central`.

A constructor may compute more than examples from a site's data, such as class weights. So each site's learner takes the
same steps, from the same weights and on the same examples.
"""

import math
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Any

from metisfl.federation.terms import training_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import FederationSpec
from metisfl.wire.layout import Buffer
from metisfl_learner.context.devices import step_deviation
from metisfl_learner.learner import Progress
from metisfl_learner.tasks import execution
from metisfl_learner.tasks.execution import PreparedLearner
from metisfl_learner.updates.results import ReceivedModel, Trained
from metisfl_learner.user_code.checks import LearnerError
from metisfl_simulation.baselines import site_names

_MAX_SITES = 20
_STEPS = 3
"""One step is not enough, because initial weights of 0 give the same loss for any inputs."""
_LOSS_TOLERANCE = 0.001
_STEP_TOLERANCE = 0.01


def require_same_training(
    spec: FederationSpec, with_all_examples: Callable[[str], AbstractContextManager[PreparedLearner]]
) -> None:
    """Raise LearnerError if a site's learner trains differently from the first one. Of many sites, some are tried."""
    sites = site_names(spec)
    first, *others = sites[:: math.ceil(len(sites) / _MAX_SITES)]
    # An augmentation may have its own random generator, as in MONAI and Albumentations. So the first pass only reads
    # the examples. It cannot be the one to compare with, because reading may use the random numbers of dropout.
    examples: dict[int, Any] = {}
    for _ in range(2):
        with with_all_examples(first) as prepared:
            prepared.learner._remember_examples(examples)
            partition = prepared.context.partition
            starts = [prepared.pack("initial_weights()", prepared.learner.initial_weights())]
            expected = []
            try:
                for step in range(_STEPS):
                    expected.append(_step(spec, prepared, step, ReceivedModel(starts[-1].copy())))
                    starts.append(expected[-1].model)
            except LearnerError:
                return  # The first real task reports it.

    for site in others:
        with with_all_examples(site) as prepared:
            prepared.learner._remember_examples(examples)
            # The seed of batches and dropout depends on the partition. This instance is not used for anything else.
            object.__setattr__(prepared.context, "partition", partition)
            for step, wanted in enumerate(expected):
                found = _step(spec, prepared, step, ReceivedModel(starts[step].copy()))
                if not _is_same_step(prepared, starts[step], wanted, found):
                    raise LearnerError(
                        f"no baseline: it trains differently from {first} on the same examples; give all sites the "
                        "same class weights, batch size and seeds, and normalise the examples outside the model"
                    )


def _step(spec: FederationSpec, prepared: PreparedLearner, step: int, start: ReceivedModel) -> Trained:
    settings = replace(training_of(spec.training, seed=step + 1), steps=1).message()
    task = pb.Task(round=1, training=settings, max_rounds=spec.termination.max_rounds)
    return execution.fit(prepared, task, start, Progress())


def _is_same_step(prepared: PreparedLearner, start: Buffer, wanted: Trained, found: Trained) -> bool:
    # Losses are preferred, because a weight decay that follows a site's size would change Adam's steps.
    if wanted_losses := _losses(prepared, wanted):
        found_losses = _losses(prepared, found)
        return all(
            math.isclose(value, found_losses.get(name, math.nan), rel_tol=_LOSS_TOLERANCE)
            for name, value in wanted_losses.items()
        )
    return step_deviation(*map(prepared.layout.views, (start, wanted.model, found.model))) <= _STEP_TOLERANCE


def _losses(prepared: PreparedLearner, trained: Trained) -> dict[str, float]:
    """Return the losses that a step has minimised. Two adapters only measure theirs afterwards, in another way."""
    if prepared.learner.framework in ("numpy", "sklearn"):
        return {}
    return {metric.name: metric.value for metric in trained.report.metrics if "loss" in metric.name}
