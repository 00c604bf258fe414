"""The federation's warnings as lines for a terminal."""

from __future__ import annotations

from collections.abc import Iterable

from metisfl.api import WarningDocument


def warning_lines(warnings: Iterable[WarningDocument]) -> list[str]:
    """One line for each warning. Learners with the same warning share a line."""
    learners: dict[WarningDocument, list[str]] = {}
    for warning in warnings:
        learners.setdefault(warning.model_copy(update={"learner": ""}), []).append(warning.learner)
    return [
        str(warning.model_copy(update={"learner": ", ".join(filter(None, sorted(names)))}))
        for warning, names in learners.items()
    ]


class NewWarnings:
    """Finds the warnings that have not been shown yet."""

    def __init__(self) -> None:
        self._shown: set[tuple[str, str]] = set()

    def lines(self, warnings: Iterable[WarningDocument]) -> list[str]:
        new = [each for each in warnings if (each.reason, each.learner) not in self._shown]
        self._shown.update((each.reason, each.learner) for each in new)
        return [f"warning: {line}" for line in warning_lines(new)]
