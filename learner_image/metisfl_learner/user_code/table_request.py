"""Finds out how a learner's code reads its table, without the table.

Reading options can be arguments of `context.table`. The constructor therefore runs until it calls that method, which
interrupts it as it does when statistics are missing.
"""

from collections.abc import Callable, Mapping
from os import PathLike
from typing import Any, NoReturn

from metisfl import logs
from metisfl_learner.learner import Learner, LearnerContext, PartitionPlace

_SET_BY_SITE = "<set by the site>"


class _Parameters(dict[str, str]):
    """The parameters of a run. They lack those that external sites have set themselves, such as the table's path."""

    def __missing__(self, name: str) -> str:
        return _SET_BY_SITE


class _TableRequested(BaseException):
    def __init__(self, source: Any, options: dict[str, Any]) -> None:
        self.source = source
        self.options = options


class _ContextWithoutTable(LearnerContext):
    def table(self, source: Any, **arguments: Any) -> NoReturn:
        options = {name: value for name, value in arguments.items() if name not in ("held_out", "fold", "divide")}
        raise _TableRequested(source, options)


def context_without_data(parameters: Mapping[str, str]) -> LearnerContext:
    """Return a context for code that uses a trained model."""
    return _ContextWithoutTable(
        learner_id="predictor-0",
        federation="",
        parameters=_Parameters(parameters),
        partition=PartitionPlace(0, 1),
        state_dir=None,
        logger=logs.logger("metisfl_learner"),
    )


def options_in_code(
    learner_class: Callable[[LearnerContext], Learner], parameters: Mapping[str, str]
) -> tuple[dict[str, Any], bool]:
    """Return the reading options that the constructor passes to `context.table`, and whether it passes a path.

    Otherwise, it has read the rows itself, or has failed in the attempt, and may have changed them in any way.
    """
    try:
        learner_class(context_without_data(parameters))
    except _TableRequested as requested:
        known = {name: value for name, value in requested.options.items() if _SET_BY_SITE not in repr(value)}
        return known, isinstance(requested.source, str | PathLike) and len(known) == len(requested.options)
    except Exception:  # noqa: BLE001 - the training data may be gone, and the caller warns
        return {}, False
    return {}, False
