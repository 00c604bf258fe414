"""Creates a learner from an entrypoint, `module:Class`, with a specific message for each possible error."""

import multiprocessing
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from metisfl.user_code.entrypoints import INTERMEDIARIES as INTERMEDIARIES
from metisfl.user_code.entrypoints import ClassKind, CodeError
from metisfl.user_code.entrypoints import explain as explain
from metisfl.user_code.entrypoints import location as location
from metisfl_learner.checks.advice import advise
from metisfl_learner.exits import ExitCode, FatalError, FaultError, exit_code_of, is_about_data
from metisfl_learner.learner import Learner, LearnerContext, Reusable
from metisfl_learner.members import check_members
from metisfl_learner.state.seeds import seed_construction
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_learner.user_code import unlisted_files
from metisfl_reader.errors import TableError

_LEARNER: ClassKind[Learner] = ClassKind(Learner, "metisfl_learner.Learner", "learner", "learner")


_WITHOUT_PARTITION = (
    "this site was added after the data was divided, so context.partition.count is 0; its code must use all of its own "
    "data, or context.partition_of()"
)


class EntrypointError(FatalError):
    """The learner cannot be created. `cause` decides whether the exit status blames its entrypoint or its data."""

    def __init__(self, message: str, cause: BaseException | None) -> None:
        super().__init__(exit_code_of(cause, ExitCode.ENTRYPOINT), message)


def load_class(entrypoint: str, where: str = "") -> type[Learner]:
    """Import the class in an entrypoint. `where`: see `ClassKind.load`. Raises EntrypointError."""
    unlisted_files.watch()
    try:
        return _LEARNER.load(entrypoint, where)
    except CodeError as error:
        if error.__cause__ is not None:
            advise(error.__cause__)
        raise EntrypointError(str(error), error.__cause__) from error.__cause__


def preload_in_workers(entrypoint: str) -> None:
    """Let the server that forks a `DataLoader`'s workers import the entrypoint's module, as it does a program's own.

    Otherwise, each worker would import the framework again in every epoch. Call this only in a process that the project
    starts.
    """
    multiprocessing.set_forkserver_preload([entrypoint.partition(":")[0]])


def construct(entrypoint: str, learner_class: Callable[[LearnerContext], Learner], context: LearnerContext) -> Learner:
    """Create an instance with its data. Raises EntrypointError if its code raises, and StatisticsNeeded."""
    seed_construction(context)
    with explained(entrypoint, "the constructor", context):
        learner = learner_class(context)
        check_members(learner)
    load_client(entrypoint, learner, context)
    unlisted_files.warn_if_read(context)
    return learner


def load_client(entrypoint: str, learner: Learner, context: LearnerContext) -> None:
    """Let a `Reusable` learner load the client of its context. Raises as `construct` does."""
    if isinstance(learner, Reusable):
        with explained(entrypoint, "load_client()", context):
            learner.load_client()


@contextmanager
def explained(entrypoint: str, source: str, context: LearnerContext) -> Iterator[None]:
    """Raise the errors of the learner's code in the block as EntrypointError. `source` names that code.

    StatisticsNeeded is not an error. It passes through, and takes the context's warnings and fingerprints along.
    """
    try:
        yield
    except StatisticsNeeded as needed:
        needed.warnings = context.warnings
        needed.fingerprints = context.sources.fingerprints.messages
        raise
    except (TableError, FaultError) as error:
        # The message names the cause. The class need not be wrong, and with analyses it is not even the user's.
        raise EntrypointError(str(error), error) from error
    except BaseException as error:
        advise(error)
        message = f"entrypoint {entrypoint}: {source} raised {explain(error)}"
        if not context.partition.count and not is_about_data(error):
            message = f"{message}; {_WITHOUT_PARTITION}"
        raise EntrypointError(message, error) from error
