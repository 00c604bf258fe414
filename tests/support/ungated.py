"""A training task without the site's gate."""

from metisfl_learner.tasks.execution import encode, fit


def train(prepared, task, received, *arguments, **options):
    return encode(prepared, task, fit(prepared, task, received, *arguments, **options), received)
