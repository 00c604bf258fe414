"""What the processes of the comparison are told, and how they answer. Standard library only."""

import json
import os
from dataclasses import astuple, dataclass
from itertools import pairwise
from pathlib import Path

BATCH = 10
LEARNING_RATE = 0.1

# Variables instead of arguments, because the simulators' own workers need the sizes, too.
_SIZES = "SIMULATORS_SIZES"
_RESULT = "SIMULATORS_RESULT"


@dataclass(frozen=True)
class Sizes:
    clients: int
    per_round: int
    rounds: int
    workers: int
    parameters: int
    """The size of a model that is hardly trained; 0 for the perceptron."""

    @classmethod
    def given(cls) -> Sizes:
        return cls(*json.loads(os.environ[_SIZES]))

    def variables(self, result: Path) -> dict[str, str]:
        """The environment variables that pass on these sizes, and `result`, the file that `report` writes."""
        return {_SIZES: json.dumps(astuple(self)), _RESULT: str(result)}


def report(ends: list[float]) -> None:
    """Write the time of each round. `ends`: when each ended. The first includes the workers' start, and is left out."""
    assert len(ends) == Sizes.given().rounds, ends
    Path(os.environ[_RESULT]).write_text(json.dumps([later - earlier for earlier, later in pairwise(ends)]))
