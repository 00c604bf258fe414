"""Selects with the user's subclass of `metisfl.extensions.Selection`, and checks its result."""

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import Any, ClassVar

from metisfl.extensions import Candidate
from metisfl.extensions.loading import SELECTION, ExtensionError, described, load
from metisfl.extensions.results import selected
from metisfl.extensions.shared_state import watching_shared_state
from metisfl.logs import logger
from metisfl.spec.custom import CustomSelectionSpec

SLOW_SECONDS = 1.0
"""The user's code runs on the event loop, so a longer call is reported."""


@dataclass(frozen=True)
class CustomSelection:
    """Selects with the user's class. Both methods raise ExtensionError."""

    spec: CustomSelectionSpec
    rule_state: Callable[[], Mapping[str, Any]] = field(default=dict, compare=False)
    """Returns the read-only state of the user's rule."""

    metric: ClassVar[str | None] = None

    def select(self, ready: Sequence[Candidate], round: int, extra: int = 0) -> list[str]:
        return self.replacements(ready, round, self.spec.learners + extra, ())

    def replacements(
        self, idle: Sequence[Candidate], round: int, count: int, staying: Sequence[Candidate]
    ) -> list[str]:
        """Let a new instance of the user's class choose `count` of the `idle` learners, and warn if that is slow."""
        count = min(count, len(idle))
        if not count:
            return []

        policy_class = load(SELECTION, self.spec)
        policy = policy_class(self.spec.parameters, round, self.spec.seed, state=self.rule_state())
        began = time.monotonic()
        try:
            with watching_shared_state(type(policy), _log_once):
                chosen = selected(policy, idle, count)
        except ExtensionError as error:
            raise ExtensionError(f"round {round}: {error}") from error

        seconds = time.monotonic() - began
        if seconds > SLOW_SECONDS:
            logger(__name__).warning(
                "%s took %.1f s, in which the controller answered no learner", described(policy, "select"), seconds
            )
        return [candidate.learner for candidate in chosen]


@cache
def _log_once(message: str) -> None:
    logger(__name__).warning("%s", message)
