"""Applies the result of a run to new data, for `metisfl predict` and `metisfl evaluate`.

`stored` finds the result and its code in a folder or an archive, and `code` makes that code importable. `models` turns
a learner's predictor or boosted trees into a stream of batches, for which `tables` reads the rows. `output` writes the
batches, and `scores` compares them with the true answers.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

Notify: TypeAlias = Callable[[str], None]
"""A function that shows a line to the user."""


class PredictionError(Exception):
    """Raised by `predict` and `evaluate` if the run, its code or the data cannot be used. The message says why."""
