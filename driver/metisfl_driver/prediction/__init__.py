"""Applies the result of a run to new data, for `metisfl predict`, `metisfl evaluate` and `metisfl.load`.

`stored` finds the result and its code in a folder or an archive, and `code` makes that code importable. `models` turns
a learner's predictor or boosted trees into a stream of batches, for which `tables` reads the rows. `answers` writes or
scores the batches.

A run's code changes the process that runs it: its modules, its search path and its working folder. A command owns its
process, and calls `load_model` itself. `python_api` and `loaded` are guests in a program, so they leave that to a child
process, which `process` controls and `child` implements.
"""

from collections.abc import Callable

type Notify = Callable[[str], None]
"""A function that shows a line to the user."""


class PredictionError(Exception):
    """Raised by `load`, `predict` and `evaluate` if the run, its code or the data cannot be used. The message says
    why."""


class PredictionWarning(UserWarning):
    """Issued by a `LoadedModel` if its answers may be wrong, for example because a category is unknown."""
