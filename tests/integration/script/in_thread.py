"""Plays the controller for a script that runs in a thread."""

from contextlib import suppress

from safetensors.numpy import save_file

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner.script.job import ScriptError
from metisfl_learner.script.learner import ScriptLearner
from tests.conformance.rounds import context, received
from tests.integration.script.started_scripts import task
from tests.support.script_threads import scripts


def federate(folder, main, *, repeat=None, inexact=False, site=context, **settings):
    """Three rounds of one site. `repeat`: a round whose result is lost together with the learner's process."""
    warnings = set()

    def train(number):
        learner.context.timeline.enter(pb.Task(round=number, model_version=number - 1))
        if learner.test_examples:
            metrics.append(learner.evaluate_before_training(weights, task(number, **settings)).metrics)
        return received(learner.train(weights, task(number, **settings)).weights)

    with scripts() as start:
        learner, metrics = start(site(folder), main), []
        weights = received(learner.initial_weights())
        for number in (1, 2, 3):
            trained = None
            with suppress(ScriptError):
                trained = train(number)
            if number == repeat:
                warnings.update(learner.context.warnings.messages)
                learner, trained = start(site(folder), main), None
            weights = trained or train(number)
        save_file({**weights, **learner.frozen_weights()}, folder / "published")
        learner.publish(folder / "published")
        ScriptLearner.finish()
    assert warnings | set(learner.context.warnings.messages) == ({"ScriptRestarted"} if inexact else set())
    assert len(list(folder.glob("script-states/*"))) == 3
    return metrics
