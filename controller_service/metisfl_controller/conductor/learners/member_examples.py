"""How many training examples the members of a federation have, including members that are not connected."""

from metisfl_controller.rounds.plan import Plan
from metisfl_controller.state.parts.membership import Membership
from metisfl_controller.state.registry import Registry


def member_examples(plan: Plan, registry: Registry, membership: Membership) -> dict[str, int]:
    """Return the number of training examples of each member.

    For a learner that has not joined this controller, the number comes from the stored history. Any thread may
    call this.
    """
    examples = dict(membership.examples)
    for name, learner in registry.learners.copy().items():
        if learner.train_examples and not learner.evaluator:
            examples[name] = learner.train_examples
    return {name: count for name, count in examples.items() if plan.is_member(name)}
