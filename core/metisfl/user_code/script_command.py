"""The command that starts a training script (docs/learners/scripts.md), and how it reaches a learner's process.

It only travels in environment variables, which a site or the owner of the pods sets. No message has a field for it.
"""

import json
import math
import os
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from metisfl.time_limits import HANG_SECONDS
from metisfl.variables import LearnerVariable

ENTRYPOINT = "metisfl_learner.script.learner:ScriptLearner"
"""The class that runs a command."""

# The defaults of the parameters cancelSeconds and saveSeconds.
CANCEL_SECONDS = 1800.0
SAVE_SECONDS = HANG_SECONDS

SLOWER_FACTOR = 3
"""Unless cancelSeconds is set, a cancelled task may continue for this multiple of the longest earlier one."""

PUBLISH_FACTOR = 2
"""The multiple of cancelSeconds for which a learner waits for its script at the end.

The script gets that time once to finish a cancelled task, and once more to restart for the published model.
"""


def has_cancel_limit(parameters: Mapping[str, str]) -> bool:
    """Return whether the user has set cancelSeconds. Otherwise, code that is only slow gets more time."""
    return "cancelSeconds" in parameters


def publish_seconds(parameters: Mapping[str, str]) -> float:
    """Return how long a learner waits for its code to take the final model. Raises ValueError."""
    if has_cancel_limit(parameters):
        return PUBLISH_FACTOR * float(parameters["cancelSeconds"])
    return HANG_SECONDS


def ending_seconds(parameters: Mapping[str, str]) -> float:
    """How long a learner with these parameters may wait for its script after the federation has ended."""
    try:
        seconds = publish_seconds(parameters)
        seconds += float(parameters.get("saveSeconds", SAVE_SECONDS))
    except ValueError:
        return 0.0  # The learner refuses such parameters.
    return seconds if math.isfinite(seconds) else 0.0


@dataclass(frozen=True)
class Command:
    arguments: Sequence[str]
    """The program and its arguments. No shell reads them."""

    folder: Path = Path()
    """The folder in which the command runs."""

    @classmethod
    def of_environment(cls, environment: Mapping[str, str]) -> Command | None:
        """The command in a learner's environment; None if there is none. Raises ValueError."""
        text = environment.get(LearnerVariable.COMMAND)
        if not text:
            return None
        try:
            arguments = json.loads(text)
        except ValueError:
            arguments = None
        if not (isinstance(arguments, list) and arguments and all(isinstance(word, str) for word in arguments)):
            raise ValueError(f'{LearnerVariable.COMMAND} must be a JSON list of strings, as in ["python", "train.py"]')
        return cls(arguments, Path(environment.get(LearnerVariable.COMMAND_DIR, "")))

    def variables(self) -> dict[str, str]:
        """Return the environment variables that pass this command to a learner's process."""
        # Kubernetes would expand $(NAME) and $$ in a variable.
        text = json.dumps(list(self.arguments)).replace("$", r"\u0024")
        return {LearnerVariable.COMMAND: text, LearnerVariable.COMMAND_DIR: str(self.folder)}

    def local_variables(self, around: Mapping[str, str]) -> dict[str, str]:
        """Return the environment variables that pass this command to a learner on this machine.

        `around` is the environment that the learner inherits. The folder of this process's interpreter is put first in
        its PATH, so that `python` in the command means the learner's own Python, as it does in a pod.
        """
        path = os.pathsep.join([str(Path(sys.executable).parent), *os.get_exec_path(around)])
        return self.variables() | {"PATH": path}
