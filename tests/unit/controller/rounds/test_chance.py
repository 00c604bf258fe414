"""A seed must select the same learners in every release."""

from metisfl_controller.rounds.policies.selection.chance import in_random_order, uniform


def test_the_random_order_is_that_of_the_learners_numbers():
    learners = [f"a-{ordinal}" for ordinal in range(300)]
    assert in_random_order(7, 3, learners) == sorted(learners, key=lambda learner: uniform(7, 3, learner))
