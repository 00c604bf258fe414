"""Chooses the learners that `metisfl check` tries, and gives each the variables of its group."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

from metisfl.federation.partitions import PartitionPlan
from metisfl.spec import Federation
from metisfl_cli.learners import chosen_learner
from metisfl_driver.local.plan import group_variables
from metisfl_learner.tasks.local import LocalTerms
from metisfl_learner.terms import Terms


def first_learners(federation: Federation) -> list[Terms]:
    """Return the first learner of each local group, beginning with one that trains.

    If only external groups train, the first of them is tried too, with this machine's data. Raises click.UsageError.
    """
    spec = federation.spec
    terms = LocalTerms(federation, PartitionPlan.of(spec))
    trainers = [terms.of(group.name, 0) for group in spec.training_groups if group.pods]
    evaluators = [terms.of(group.name, 0) for group in spec.evaluator_groups if group.pods]
    return (trainers or [chosen_learner(federation, None)]) + evaluators


def group_name(learner: Terms) -> str:
    """Return the name of a learner's group, which is its id without the ordinal."""
    return learner.learner_id.rpartition("-")[0]


@contextmanager
def group_environment(federation: Federation, learner: Terms) -> Iterator[None]:
    """Set the `env` of the learner's group in this process, and restore the earlier values afterwards."""
    (group,) = (candidate for candidate in federation.spec.learner_groups if candidate.name == group_name(learner))
    previous_environment = dict(os.environ)
    variables = group_variables(group, previous_environment)
    os.environ.update(variables)
    try:
        yield
    finally:
        for name in variables:
            if name in previous_environment:
                os.environ[name] = previous_environment[name]
            else:
                os.environ.pop(name, None)
