"""Creates a learner from an entrypoint, `module:Class`, with a specific message for each possible error."""

from __future__ import annotations

from metisfl.entrypoints import INTERMEDIARIES as INTERMEDIARIES
from metisfl.entrypoints import ClassKind, CodeError
from metisfl.entrypoints import explain as explain
from metisfl.entrypoints import location as location
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.learner import Learner, LearnerContext
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_learner.tables.errors import TableError

_LEARNER: ClassKind[Learner] = ClassKind(Learner, "metisfl_learner.Learner", "learner", "learner")


class EntrypointError(FatalError):
    """The entrypoint cannot be used."""

    def __init__(self, message: str) -> None:
        super().__init__(ExitCode.ENTRYPOINT, message)


def load_class(entrypoint: str, where: str = "") -> type[Learner]:
    """Import the class in an entrypoint. `where`: see `ClassKind.load`. Raises EntrypointError."""
    try:
        return _LEARNER.load(entrypoint, where)
    except CodeError as error:
        raise EntrypointError(str(error)) from error.__cause__


def construct(entrypoint: str, learner_class: type[Learner], context: LearnerContext) -> Learner:
    """Create an instance. Raises EntrypointError if the constructor raises an exception, and StatisticsNeeded."""
    try:
        return learner_class(context)
    except StatisticsNeeded as needed:
        needed.warnings = context.warnings
        raise
    except TableError as error:
        # The message names the file. The class is not at fault, and with analyses it is not even the user's.
        raise EntrypointError(str(error)) from error
    except BaseException as error:
        raise EntrypointError(f"entrypoint {entrypoint}: the constructor raised {explain(error)}") from error
