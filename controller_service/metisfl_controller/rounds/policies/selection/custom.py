"""Selects with the user's subclass of `metisfl.extensions.Selection`, and checks its result."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import ClassVar

from metisfl.extensions import Candidate
from metisfl.extensions.loading import SELECTION, ExtensionError, call, described, load
from metisfl.logs import logger
from metisfl.spec.custom import CustomSelectionSpec

SLOW_SECONDS = 1.0
"""The user's code runs on the event loop, so a longer call is reported."""


@dataclass(frozen=True)
class Custom:
    """Both methods raise ExtensionError."""

    spec: CustomSelectionSpec

    metric: ClassVar[str | None] = None

    def select(self, ready: Sequence[Candidate], round: int, extra: int = 0) -> list[str]:
        return self.replacements(ready, round, self.spec.learners + extra, ())

    def replacements(
        self, idle: Sequence[Candidate], round: int, count: int, staying: Sequence[Candidate]
    ) -> list[str]:
        count = min(count, len(idle))
        if not count:
            return []
        policy = load(SELECTION, self.spec)(self.spec.parameters, round, self.spec.seed)
        began = time.monotonic()
        chosen = call(policy, "select", lambda: _listed(policy.select(list(idle), count)))
        if (seconds := time.monotonic() - began) > SLOW_SECONDS:
            logger(__name__).warning(
                "%s took %.1f s, in which the controller answered no learner", described(policy, "select"), seconds
            )
        if problem := _problem(chosen, idle, count):
            raise ExtensionError(f"round {round}: {described(policy, 'select')} returned {problem}")
        return [candidate.learner for candidate in chosen]


def _listed(result: Iterable[Candidate]) -> list[Candidate]:
    """A generator runs the user's code only now. `_problem` reports results of other types."""
    return list(result) if isinstance(result, Iterable) else [result]


def _problem(chosen: Sequence[object], candidates: Sequence[Candidate], count: int) -> str | None:
    known, names = {candidate.learner for candidate in candidates}, Counter[str]()
    for each in chosen:
        if not isinstance(each, Candidate):
            return f"{each!r:.80}; it must return a list with items of `candidates`"
        if each.learner not in known:
            return f"{each.learner}, which is not one of the candidates"
        names[each.learner] += 1
    if repeated := [name for name, times in names.items() if times > 1]:
        return f"{repeated[0]} more than once"
    return None if len(chosen) == count else f"{len(chosen)} of the candidates, but count is {count}"
