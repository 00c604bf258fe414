"""Applies a selection policy, and keeps the information about learners that it needs."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.policies.selection.policy import Candidate, Selection
from metisfl_controller.rounds.values.evaluation import LossOffer
from metisfl_controller.rounds.values.names import by_number


@dataclass(frozen=True)
class History:
    """The rounds of one learner, and the last value of each of its metrics."""

    last_round: int = 0
    rounds: int = 0
    metrics: Mapping[str, float] = field(default_factory=dict)
    seconds: float | None = None
    """Duration of its last training that counted."""


class Selector:
    """Selects the participants of a federation's rounds. `policy` may be replaced between rounds."""

    def __init__(self, policy: Selection, history: Mapping[str, History] | None = None) -> None:
        self.policy = policy
        self._warned_metric: str | None = None
        self._lacks_evaluations = bool(history)
        """The history has only the metrics of training, so the others are unknown until a learner evaluates again."""
        self._kept_back: set[str] = set()
        """The losses that learners have sent only in masked totals."""
        self._known = {
            learner: Candidate(learner, 0, past.last_round, past.rounds, past.metrics, past.seconds)
            for learner, past in (history or {}).items()
        }
        self._order: list[str] = []
        """The known learners in natural order. They are sorted again only if there are new ones."""

    def choose(self, ready: Collection[str], round: int, extra: int = 0) -> list[str]:
        """Choose the participants of a round from the `ready` learners, and return them in natural order.

        `extra` is the number to select in addition to those needed.
        """
        return by_number(self.policy.select(self._candidates(ready), round, extra))

    def replacements(self, idle: Collection[str], round: int, count: int, staying: Iterable[str]) -> list[str]:
        """Choose up to `count` of the `idle` learners to replace missing participants.

        `staying` are the participants that need no replacement.
        """
        if count <= 0:
            return []
        return self.policy.replacements(self._candidates(idle), round, count, list(map(self._candidate, staying)))

    def remark(self, ready: Collection[str]) -> str:
        """Describe the problem if the policy uses a metric that no learner reports, or else return an empty text.

        The description is returned only once.
        """
        metric = self.policy.metric
        if metric is None or metric == self._warned_metric or self._lacks_evaluations:
            return ""
        if any(metric in candidate.metrics for candidate in self._known.values()):
            return ""

        reported_names = sorted({name for learner in ready for name in self._candidate(learner).metrics})
        if not reported_names:
            return ""
        self._warned_metric = metric
        is_kept_back = metric in self._kept_back
        why = (
            "leaves the sites only in totals because one has few events" if is_kept_back else "no learner has reported"
        )
        return (
            f"selection uses metric '{metric}', which {why}; reported metrics: "
            f"{', '.join(reported_names)}. Without it, only the number of examples counts"
        )

    def examples(self, learner: str) -> int:
        """Size of the learner's training data."""
        return self._candidate(learner).examples

    # ---- what becomes known

    def observe(self, event: m.Event) -> None:
        """Learn the size of learners' data and their metrics from events."""
        match event:
            case m.LearnerReady(learner):
                self._known[learner] = replace(self._candidate(learner), examples=event.examples)
            case m.UpdateVerified(task, report):
                candidate = self._candidate(task.learner)
                metrics = {**candidate.metrics, **report.metrics}
                self._known[task.learner] = replace(candidate, metrics=metrics, seconds=report.seconds)
            case m.Evaluated(learner, version, report):
                if report.metrics:
                    self._lacks_evaluations = False
                    candidate = self._candidate(learner)
                    self._known[learner] = replace(candidate, metrics={**candidate.metrics, **report.metrics})
                if report.losses and report.losses.kept:
                    self._note_kept_losses(report.losses, version)
            case _:
                pass

    def _note_kept_losses(self, losses: LossOffer, version: int) -> None:
        self._kept_back |= losses.names
        if version == 0:
            # Those of a given initial model are always kept back, so the next version may have them.
            self._lacks_evaluations = True
        elif not losses.few_events:
            # All learners keep them back from now on, so earlier values would never be renewed.
            for learner, candidate in self._known.items():
                metrics = {name: value for name, value in candidate.metrics.items() if name not in losses.names}
                self._known[learner] = replace(candidate, metrics=metrics)

    def took_part(self, learner: str, round: int) -> None:
        """Record that a learner has taken part in a round. Each round counts once, however often this is called."""
        candidate = self._candidate(learner)
        if candidate.last_round != round:
            self._known[learner] = replace(candidate, last_round=round, rounds=candidate.rounds + 1)

    def _candidate(self, learner: str) -> Candidate:
        return self._known.get(learner) or Candidate(learner)

    def _candidates(self, learners: Collection[str]) -> list[Candidate]:
        """Return these learners as candidates, in natural order."""
        if 2 * len(learners) < len(self._known):
            # Most learners that were ever known have left, as in a simulation of a large population.
            return [self._candidate(learner) for learner in by_number(learners)]

        # Otherwise, filtering the cached order of all known learners is faster than sorting these.
        self._known |= {learner: Candidate(learner) for learner in learners if learner not in self._known}
        if len(self._order) != len(self._known):
            self._order = by_number(self._known)
        return [self._known[learner] for learner in self._order if learner in learners]
