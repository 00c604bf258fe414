"""Which share of a table a learner holds out. Like `access`, this module imports neither pandas nor pydantic."""

import operator
import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from metisfl.logs import ContextLogger

EVALUATE_ON = "table.evaluateOn"
"""The parameter that tells an evaluator which rows to use."""

_ALL = "all"
_HELD_OUT = "heldOut"
_USUAL = 0.2


class Share(NamedTuple):
    """The part of a table that is held out.

    Each row has a pseudorandom place from 0 to 1, and is held out if that is at least `start` and below `end`.
    """

    start: float
    end: float
    is_fold: bool = False

    @classmethod
    def of(cls, held_out: float | None, fold: Sequence[int] | None) -> Share:
        """Return the share that the arguments of `LearnerContext.table` ask for. Raises ValueError."""
        if fold is None:
            if held_out is not None and not 0 <= held_out <= 1:
                raise ValueError(f"held_out is {held_out}; it must be a fraction from 0 to 1")
            return cls(0, _USUAL if held_out is None else held_out)
        if held_out is not None:
            raise ValueError("held_out and fold are both given; fold=(k, n) already holds out one of n parts")
        with suppress(TypeError, ValueError):
            k, n = map(operator.index, fold)
            if 0 <= k < n and n > 1:
                return cls(k / n, (k + 1) / n, is_fold=True)
        raise ValueError(f"fold is {fold!r}; it must be whole numbers (k, n), with n above 1 and k from 0 to n - 1")

    @property
    def divides(self) -> bool:
        """Whether both sides should have rows."""
        return 0 < self.end - self.start < 1


@dataclass(frozen=True)
class Splitting:
    """What a learner's terms and its site say about the split."""

    by_position: bool = False
    """Whether the learner keeps the split of release 0.2, because it has trained with it."""

    trained_on: Mapping[str, bool] = field(default_factory=dict)
    """For an evaluator: whether learners train on a path, if the controller can tell."""

    site_parameters: Collection[str] = ()
    """The values of the parameters that the site has set itself."""

    held_out_only: bool = False
    """For an evaluator: the site's policy protects the training rows, whatever the federation says."""

    by_all_cells: bool = False
    """Whether `table.copiesTogether` is ignored, because the site's policy protects the training rows. A federation
    could otherwise choose these by the columns that it declares, and would learn their exact number."""

    state_dir: Path | None = None
    uids: Sequence[str] = ()
    """The UID of the federation, and then the UIDs of those that it continues."""

    def of_evaluator(self, share: Share, source: Any, choice: str | None, log: ContextLogger) -> Share:
        """Return the rows that an evaluator uses. `choice` is the value of the parameter EVALUATE_ON. Raises
        ValueError."""
        if choice not in (None, _ALL, _HELD_OUT):
            raise ValueError(f"parameter {EVALUATE_ON} is '{choice}'; it must be {_ALL} or {_HELD_OUT}")

        if self.held_out_only:
            if share.divides and choice != _HELD_OUT:
                log.info(
                    "the evaluator uses only its held-out rows, because its site's policy has differentialPrivacy and "
                    "metrics have no noise; if nobody trains on the file, the site can join with "
                    "-p %s=%s",
                    EVALUATE_ON,
                    _ALL,
                )
            return share

        everything = Share(0, 1)
        if choice is not None:
            return everything if choice == _ALL else share
        if share.is_fold or not share.divides or self.by_position:
            return share

        path = os.path.normpath(source) if isinstance(source, str | os.PathLike) else ""
        # Without a choice, use all rows if the site named the file itself, or if no learner trains on it.
        if path in map(os.path.normpath, self.site_parameters):
            log.info(
                "the evaluator uses all rows of its site's file; set parameter %s to %s if learners train on that file",
                EVALUATE_ON,
                _HELD_OUT,
            )
            return everything
        if path in self.trained_on:
            return share if self.trained_on[path] else everything
        log.info(
            "the evaluator uses only the held-out %.3g %% of its rows, as learners may train on the others; set "
            "parameter %s to %s if they do not",
            100 * share.end,
            EVALUATE_ON,
            _ALL,
        )
        return share
