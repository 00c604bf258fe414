"""The checks for adapters of frameworks with devices, mixed precision and optimisers that have state.

Each changes one factor of the adapter's set-up, and compares the result with the framework's own training.
"""

import copy
from dataclasses import replace

import numpy as np
import pytest

from tests.conformance.problems import PROBLEMS, TRAIN_EXAMPLES
from tests.conformance.rounds import ROUNDS, context, federate, tasks
from tests.conformance.suite import Conformance, assert_close
from tests.support.devices import SECOND_DEVICE

RATE_CHANGE = 0.5
STEPS_BEFORE_CHANGE = sum(task.batch_count(TRAIN_EXAMPLES) for task in tasks()[:-1])

for_each_problem = pytest.mark.parametrize(
    "name", [name if name == "regression" else pytest.param(name, marks=pytest.mark.slow) for name in PROBLEMS]
)


class ConformanceWithFactors(Conformance):
    """`learner` and `train_natively` follow these attributes."""

    mixed = False
    """Use mixed precision. With float16, the first loss scale is too large, so that steps are skipped."""
    continued = False
    """`train_natively` multiplies the learning rate by RATE_CHANGE after STEPS_BEFORE_CHANGE steps."""
    rate_factor = 1.0
    """The factor of the learning rate in the code of `learner`."""

    second_device = SECOND_DEVICE
    device_tolerance = 1e-5
    without_gradient = ()
    """Tensors whose exact gradient is 0. Adam makes whole steps of their rounding errors, which differ by device."""
    mixed_tolerance = 1e-6

    def with_factors(self, **factors):
        changed = copy.copy(self)
        vars(changed).update(factors)
        return changed

    def device_of(self, learner) -> str:
        """Where the learner's model is, according to its framework."""
        raise NotImplementedError

    def run_on_second_device(self, name, folder):
        def create(site):
            learner = self.learner(replace(site, parameters={"device": self.second_device}), PROBLEMS[name])
            assert self.device_of(learner) == self.second_device
            return learner

        return federate(create, folder, restarts=True)

    @pytest.fixture
    def with_second_device(self, second_device):
        """Calls a function in a process that has the device."""
        return second_device

    @for_each_problem
    def test_a_second_device(self, name, with_second_device, run_of, tmp_path):
        run = with_second_device(type(self)().run_on_second_device, name, tmp_path)
        expected = self.train_natively(PROBLEMS[name], run.initial, tasks())
        ignored = {tensor: run.final[tensor] for tensor in self.without_gradient}
        assert_close(run.final, {**expected, **ignored}, self.device_tolerance)
        assert dict(run.evaluation.metrics) == pytest.approx(dict(run_of(name).evaluation.metrics), rel=1e-3)

    @for_each_problem
    def test_mixed_precision(self, name, run_of, tmp_path):
        mixed, problem = self.with_factors(mixed=True), PROBLEMS[name]
        run = federate(lambda site: mixed.learner(site, problem), tmp_path, restarts=True)
        assert_close(run.final, mixed.train_natively(problem, run.initial, tasks()), self.mixed_tolerance)
        for other in (run.initial, run_of(name).final):
            assert _largest_difference(run.final, other) > 2 * self.mixed_tolerance

    @for_each_problem
    def test_continuing_with_another_learning_rate(self, name, tmp_path):
        continued, problem, sites = self.with_factors(continued=True), PROBLEMS[name], []

        def create(site):
            sites.append(site)
            return continued.with_factors(rate_factor=RATE_CHANGE if len(sites) >= ROUNDS else 1).learner(site, problem)

        *earlier, last = tasks()
        rounds = [*earlier, replace(last, learning_rate=RATE_CHANGE * last.learning_rate)]
        run = federate(create, tmp_path, restarts=True, rounds=rounds)
        assert_close(run.final, continued.train_natively(problem, run.initial, tasks()), tolerance=1e-5)
        assert not {"OptimizerChanged", "NoStepTaken"} & {reason for site in sites for reason in site.warnings.messages}

    @pytest.mark.slow
    def test_overlap_with_int4(self, tmp_path):
        """Also with mixed precision: a discarded training must not change the loss scale."""
        Conformance.test_overlap_with_int4(self.with_factors(mixed=True), tmp_path)

    def test_a_training_that_changes_no_weight_gets_a_warning(self):
        learner = self.with_factors(continued=True, rate_factor=0.0).learner(context(), PROBLEMS["regression"])
        learner.train(learner.initial_weights(), replace(tasks()[0], learning_rate=0.0))
        assert "NoStepTaken" in learner.context.warnings.messages


def _largest_difference(one, other):
    return max(np.abs(np.subtract(one[name], other[name])).max() for name in one)
