"""Private trainings that spend a known part of a budget."""

from unittest.mock import Mock

from metisfl.differential_privacy.accountant import divergences, epsilon_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner.privacy.budgets import Budgets, ChargedSteps
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.user_code.checks import OutOfBudgetError
from tests.unit.learner.privacy.policy_terms import terms

STEPS = ChargedSteps(rate=0.1, count=10, rounds_left=1, rounds=1)
NOISE = 1.5
AFFORDABLE = max(n for n in range(1, 20) if epsilon_of(divergences(0.1, NOISE, 10 * n), 1e-5) <= 3)


def private(uid="first", epsilon=3, noise=NOISE, delta=1e-5, **fields):
    budget = pb.DifferentialPrivacy(epsilon=epsilon, delta=delta, clip_norm=1, noise_multiplier=noise)
    return terms(federation_uid=uid, differential_privacy=budget, **fields)


def trainings(folder, offered, site=None, most=100, known=()):
    """How many are allowed, each by a new process."""
    for done in range(most):
        try:
            Budgets(folder, site).charge(offered, STEPS, known, Mock())
        except OutOfBudgetError, PolicyError:
            return done
    return most
