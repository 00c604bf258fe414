"""What the comparisons of a predictor with its learner share."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

if TYPE_CHECKING:
    from metisfl.tables.preparation import Preparation
    from metisfl_learner.tables.table import Table

TRANSFORMED_INPUTS = "It must build the same model as the constructor, and transform the inputs in the same way"


@dataclass(frozen=True)
class Comparison:
    """`subject` says what was compared, and is empty if nothing could be. `problem` describes a difference."""

    subject: str = ""
    problem: str = ""


class HeldOutRows:
    """The held-out rows of a learner's table, as `metisfl predict` would prepare them. Without a table, it is empty."""

    def __init__(self) -> None:
        self.preparation: Preparation | None = None
        self.x: NDArray[Any] = np.empty(0)
        self.y: NDArray[Any] = np.empty(0)

    def note(self, table: Table, preparation: Preparation) -> None:
        self.preparation = preparation
        if len(table.test.x):
            self.x = table.test.x.copy()
            self.y = table.test.y.copy()
