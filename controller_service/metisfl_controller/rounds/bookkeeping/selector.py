"""Applies a selection policy, and keeps the information about learners that it needs."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.policies.selection.policy import Candidate, Selection
from metisfl_controller.rounds.values.names import by_number


@dataclass(frozen=True)
class History:
    """The rounds of one learner, and the last value of each of its metrics."""

    last_round: int = 0
    rounds: int = 0
    metrics: Mapping[str, float] = field(default_factory=dict)


class Selector:
    """The selection for one federation. `policy` may be replaced between rounds."""

    def __init__(self, policy: Selection, history: Mapping[str, History] | None = None) -> None:
        self.policy = policy
        self._examples: dict[str, int] = {}
        self._warned: str | None = None
        self._known = dict(history or {})

    def choose(self, ready: Iterable[str], round: int, extra: int = 0) -> list[str]:
        """The participants of this round, chosen from `ready`, in natural order. `extra`: how many to select in
        addition to those needed."""
        candidates = [self._candidate(learner) for learner in by_number(ready)]
        return by_number(self.policy.select(candidates, round, extra))

    def remark(self, ready: Iterable[str]) -> str:
        """A warning about the policy for users, returned once; empty otherwise."""
        metric, known = self.policy.metric, [self._known[learner] for learner in ready if learner in self._known]
        reported = sorted({name for each in known for name in each.metrics})
        if metric is None or metric in reported or not reported or metric == self._warned:
            return ""
        self._warned = metric
        return (
            f"selection uses metric '{metric}', which no learner has reported; reported metrics: "
            f"{', '.join(reported)}. Until one reports it, only the number of examples counts"
        )

    def examples(self, learner: str) -> int:
        """Size of the learner's training data."""
        return self._examples.get(learner, 0)

    # ---- what becomes known

    def observe(self, event: m.Event) -> None:
        """Learn the size of learners' data and their metrics from events."""
        match event:
            case m.LearnerReady(learner):
                self._examples[learner] = event.examples
            case m.UpdateVerified(task, report):
                self._reported(task.learner, report.metrics)
            case m.Evaluated(learner, _, report):
                self._reported(learner, report.metrics)
            case _:
                pass

    def took_part(self, learner: str, round: int) -> None:
        """Counts each round once, however often it is called."""
        known = self._known.get(learner, History())
        if known.last_round != round:
            self._known[learner] = replace(known, last_round=round, rounds=known.rounds + 1)

    def _reported(self, learner: str, metrics: Mapping[str, float]) -> None:
        known = self._known.get(learner, History())
        self._known[learner] = replace(known, metrics={**known.metrics, **metrics})

    def _candidate(self, learner: str) -> Candidate:
        known = self._known.get(learner, History())
        return Candidate(learner, self._examples.get(learner, 0), known.last_round, known.rounds, known.metrics)
