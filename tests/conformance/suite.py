"""The checks that every adapter passes. Each adapter has a test module with a subclass of `Conformance`."""

import functools
import statistics
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from metisfl.wire.codecs import Codec
from metisfl_learner import Learner, LearnerContext, TrainingTask, Weights
from metisfl_learner.learner import Progress, TaskCancelled
from tests.conformance.overlap import check_overlap
from tests.conformance.problems import PROBLEMS, TEST_EXAMPLES, Problem
from tests.conformance.rounds import context, federate, received, tasks

ROOT = Path(__file__).parents[2]


class Conformance:
    problems: Sequence[str] = tuple(PROBLEMS)
    tolerance = 1e-6
    """The largest absolute difference from the weights of the framework's own training."""

    evaluates_in_batches = False
    sees_targets = True

    def learner(self, context: LearnerContext, problem: Problem) -> Learner:
        """A new learner, with the same initial weights each time. Where the adapter supports it, use an optimiser with
        state and a layer with statistics, which a restart or the published file could lose."""
        raise NotImplementedError

    def train_natively(self, problem: Problem, initial: Weights, tasks: Sequence[TrainingTask]) -> Weights:
        """The weights, under the learner's names, after one training without the adapter on the batches of `tasks`."""
        raise NotImplementedError

    def predict(self, problem: Problem, model_file: Path) -> np.ndarray:
        """Load the file as the documentation says, and return the outputs for `problem.test`. Runs in a new process."""
        raise NotImplementedError

    def expected_metrics(self, problem: Problem, outputs: np.ndarray) -> Mapping[str, float]:
        """All metrics that the learner must report. Override it if the adapter has other names."""
        return problem.metrics(outputs)

    def pytest_generate_tests(self, metafunc):
        if "problem" in metafunc.fixturenames:
            metafunc.parametrize("problem", [PROBLEMS[name] for name in self.problems], ids=self.problems)

    @pytest.fixture(scope="class")
    @classmethod
    def run_of(cls, tmp_path_factory):
        """From the name of a problem to its run without restarts, which the checks share."""

        @functools.cache
        def run(name):
            return federate(lambda context: cls().learner(context, PROBLEMS[name]), tmp_path_factory.mktemp(name))

        return run

    @pytest.fixture(scope="class")
    @classmethod
    def published_outputs(cls, run_of, tmp_path_factory):
        """The results of `predict` by problem. One process computes all, as importing a framework takes seconds."""
        result = tmp_path_factory.mktemp("outputs") / "outputs.npz"
        files = [f"{name}={run_of(name).model_file}" for name in cls.problems]
        command = [sys.executable, "-m", "tests.conformance.predict", f"{cls.__module__}:{cls.__name__}"]
        subprocess.run([*command, result, *files], cwd=ROOT, check=True)
        with np.load(result) as outputs:
            return dict(outputs)

    def test_three_rounds_equal_the_frameworks_own_training(self, problem, run_of):
        run = run_of(problem.name)
        expected = self.train_natively(problem, run.initial, tasks())
        assert any(not np.allclose(run.final[name], array) for name, array in run.initial.items())
        assert_close(run.final, expected, self.tolerance)

    def test_reported_metrics_are_those_of_the_published_file(self, problem, run_of, published_outputs):
        evaluation = run_of(problem.name).evaluation
        expected = self.expected_metrics(problem, published_outputs[problem.name])
        assert evaluation.examples == TEST_EXAMPLES
        assert dict(evaluation.metrics) == pytest.approx(expected, rel=1e-4, abs=1e-6)

    def test_restarts_change_nothing(self, problem, run_of, tmp_path):
        restarted = federate(lambda context: self.learner(context, problem), tmp_path, restarts=True)
        run = run_of(problem.name)
        assert_close(restarted.final, run.final, tolerance=0)
        assert dict(restarted.evaluation.metrics) == pytest.approx(dict(run.evaluation.metrics), rel=1e-5, abs=1e-7)

    def test_a_site_knows_its_events_without_pooled_metrics(self, problem, tmp_path):
        learner = self.learner(replace(context(tmp_path), has_sites=True), problem)
        weights, targets = received(learner.initial_weights()), problem.test[1]
        learner.evaluate(weights)
        learner.evaluate(weights)

        if problem.name in ("regression", "tokens") or not self.sees_targets:
            assert learner._count_events() is None
        elif problem.name == "multi_label":
            assert learner._count_events() == min(np.sum(label == 0) for label in targets.T)
        else:
            assert learner._count_events() == np.sum(targets != statistics.mode(targets.ravel()))

    def test_overlap_equals_the_recurrence_of_ordinary_trainings(self, tmp_path):
        check_overlap(lambda site: self.learner(site, PROBLEMS["classification"]), tmp_path)

    def test_an_evaluation_in_batches_reports_its_progress_and_can_be_cancelled(self, tmp_path):
        learner = self.learner(context(tmp_path), PROBLEMS["regression"])
        weights, progress = received(learner.initial_weights()), Progress()
        with learner.context.reporter.to(progress, hides_fraction=False):
            metrics = dict(learner.evaluate(weights).metrics)
            assert progress.fraction == int(self.evaluates_in_batches)
            if self.evaluates_in_batches:
                progress.cancel()
                with pytest.raises(TaskCancelled):
                    learner.evaluate(weights)
        assert dict(learner.evaluate(weights).metrics) == pytest.approx(metrics)

    def test_overlap_with_int4(self, tmp_path):
        check_overlap(lambda site: self.learner(site, PROBLEMS["regression"]), tmp_path, Codec.INT4)


def check_received_weights_are_returned(create: Callable[[LearnerContext], Learner], folder: Path) -> None:
    """Check a learner whose optimiser has a learning rate of 0, and a copy of the weights that must not come back.

    Each round has another global model, as it would with other sites. The learner is restarted before the last one.
    """
    for task in tasks():
        if task.round != 2:
            learner = create(context(folder))
            initial = received(learner.initial_weights())
        trainable = initial.keys() - set(learner.not_trainable)
        weights = received({**initial, **{name: initial[name] + task.round for name in trainable}})
        trained = learner.train(weights, task).weights
        for name in trainable:
            np.testing.assert_allclose(trained[name], weights[name], atol=1e-5, err_msg=name)


def assert_close(found: Weights, expected: Weights, tolerance: float) -> None:
    assert set(found) == set(expected)
    for name, array in expected.items():
        np.testing.assert_allclose(found[name], array, rtol=0, atol=tolerance, equal_nan=False, err_msg=name)
