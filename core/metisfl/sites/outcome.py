"""The files in the state directory through which `metisfl join` and the program that runs it talk to each other."""

import json
from enum import StrEnum
from pathlib import Path

from metisfl.exits import LearnerExit
from metisfl.host.files import regular_file, write_text

OUTCOME_FILE = "outcome.json"
"""The file that says how `metisfl join` has ended. The command removes it when it starts, and writes it at its end."""

LEAVING_FILE = "leaving"
"""A file that contains Paused or Left. A learner that is stopped by a signal tells the controller that reason.

For `metisfl join --decline`, it can also contain Declined or Refused, and then an error for the controller in a second
line.
"""

MODEL_FILE = "model.safetensors"
"""The run's result, in the folder of `metisfl join --output`. Up to release 0.10.0, it was the final version."""

BEST_FILE = "best.safetensors"
"""The best version, in the same folder, if the federation keeps one."""

FINAL_FILE = "final.safetensors"
"""The final version, in a folder that has a best one."""

COMPARISON_FILE = "comparison.json"
"""The result's metrics on the site's own examples beside those of its local baseline, in the same folder."""

CODE_FILE = "kept-code.json"
"""The code and the parameters with which the site has trained, in the same folder."""

CONFINEMENT_FILE = "model-confinement.json"
"""The confinement of that training, if it had one. `metisfl predict` confines the code in the same way."""

PYTHON_FILE = "model-python.txt"
"""The path of that training's interpreter, if the study has named an environment. `metisfl predict` uses it too."""

UNREACHABLE_FILE = "unreachable"
"""A file that exists from when the controller stops answering until the learner has joined again."""

FINISHING_FILE = "finishing"
"""A file in the state directory that exists while the learner's own code runs after the federation's end."""

TOLD = "the site has declined"
"""The message of `metisfl join --decline`, once the controller knows."""

_MAX_BYTES = 1 << 20


class JoinOutcome(StrEnum):
    """How `metisfl join` has ended."""

    COMPLETE = "Complete"
    FAILED = "Failed"
    """The federation has failed."""
    REFUSED = "Refused"
    """The controller or the site's policy has refused."""
    STOPPED = "Stopped"
    """A signal has stopped the learner, or the site has declined."""
    ERROR = "Error"

    @classmethod
    def of_error(cls, status: int) -> JoinOutcome:
        """The outcome of a learner that ends with this exit status, which is not 0."""
        return cls.REFUSED if status in (LearnerExit.REFUSED, LearnerExit.POLICY) else cls.ERROR


def write_outcome(file: Path, outcome: JoinOutcome, message: str) -> None:
    """Write how `metisfl join` has ended. Raises OSError."""
    write_text(file, json.dumps({"outcome": outcome, "message": message}) + "\n")


def read_outcome(file: Path) -> tuple[JoinOutcome, str] | None:
    """The outcome and its message; None if the file is missing or damaged. A study's code can have written it."""
    try:
        with regular_file(file) as opened:
            document = json.loads(opened.read(_MAX_BYTES))
        outcome = JoinOutcome(document["outcome"])
        message = str(document["message"]).encode(errors="replace").decode()
        return outcome, message
    except OSError, ValueError, KeyError, TypeError, RecursionError:
        return None


def has_model(output: Path) -> bool:
    return (output / MODEL_FILE).exists() or (output / BEST_FILE).exists()
