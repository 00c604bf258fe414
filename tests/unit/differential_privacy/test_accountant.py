"""The accountant against Opacus's, and budgets against the accountant."""

from itertools import product

import pytest
from opacus.accountants.analysis import rdp

from metisfl.differential_privacy.accountant import ORDERS, divergences, epsilon_of
from metisfl.differential_privacy.budget import Budget, BudgetSpentError

DELTA = 1e-5


@pytest.mark.extended
@pytest.mark.filterwarnings("ignore:Optimal order is")
@pytest.mark.parametrize(("rate", "noise"), list(product((0.001, 0.04, 0.3, 1.0), (0.5, 1.12, 8.0))))
def test_epsilon_agrees_with_opacus(rate, noise):
    orders = ORDERS.tolist()
    one = rdp.compute_rdp(q=rate, noise_multiplier=noise, steps=1, orders=orders)
    for steps, delta in product((1, 100, 14_062), (1e-5, 1e-9)):
        expected, _ = rdp.get_privacy_spent(orders=orders, rdp=steps * one, delta=delta)
        assert epsilon_of(divergences(rate, noise, steps), delta) == pytest.approx(expected, abs=1e-6)


def test_the_reference_value_of_opacus():
    assert epsilon_of(divergences(0.04, 1.5, 2250), DELTA) == pytest.approx(7.329111, abs=1e-6)


def spend(budget, rate, steps, numbers, rounds):
    """The budget after the rounds with these numbers, and the noise of each."""
    noises = []
    for number in numbers:
        noises.append(budget.noise_for(rate, steps, rounds - number + 1, rounds))
        budget = budget.charged(rate, noises[-1], steps)
    return budget, noises


@pytest.mark.parametrize(("epsilon", "rate", "steps"), [(3, 0.18, 6), (0.1, 1.0, 1), (8, 0.004, 250)])
def test_the_budget_lasts_exactly_for_the_planned_rounds(epsilon, rate, steps):
    budget, noises = spend(Budget(epsilon, DELTA), rate, steps, range(1, 6), 5)
    assert epsilon * 0.9999 < budget.spent_epsilon <= epsilon
    assert noises == pytest.approx([noises[0]] * 5, rel=1e-4)
    assert epsilon_of(divergences(rate, noises[0] * 0.999, 5 * steps), DELTA) > epsilon
    with pytest.raises(BudgetSpentError):
        budget.noise_for(rate, steps, rounds_left=5, rounds=10)


def test_a_repeated_round_raises_the_noise_of_the_rest():
    budget, noises = spend(Budget(3, DELTA), 0.1, 10, [1, 2, 2, 3, 4], 4)
    assert budget.spent_epsilon <= 3
    assert noises[2] > 1.1 * noises[1]


def test_a_small_rest_is_not_spread_over_many_rounds():
    budget, noises = spend(Budget(3, DELTA), 0.1, 10, [1, 2, 3], 4)
    (fresh,) = spend(Budget(3, DELTA), 0.1, 10, [1], 8)[1]
    assert noises[0] < budget.noise_for(0.1, 10, rounds_left=1000, rounds=8) <= 2 * fresh


def test_the_order_does_not_change_after_the_first_charge():
    budget = Budget(3, DELTA).charged(1.0, 1000, 1)
    noise = Budget(3, DELTA).noise_for(0.001, 100, 1, 1) * 1.01
    assert epsilon_of(budget.spent + divergences(0.001, noise, 100), DELTA) < 3
    with pytest.raises(BudgetSpentError):
        budget.charged(0.001, noise, 100)
