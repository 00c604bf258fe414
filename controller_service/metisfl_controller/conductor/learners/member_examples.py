"""How many training examples the members of a federation have, including members that are not connected."""

from __future__ import annotations

from metisfl_controller.rounds.plan import Plan
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.registry import Registry


def member_examples(plan: Plan, registry: Registry, committed: CommittedState) -> dict[str, int]:
    """The examples that each learner has announced. The history covers those that this controller has not met."""
    examples = dict(committed.examples)
    for name, learner in registry.learners.items():
        if learner.train_examples and not learner.evaluator:
            examples[name] = learner.train_examples
    return {name: count for name, count in examples.items() if plan.is_member(name)}
