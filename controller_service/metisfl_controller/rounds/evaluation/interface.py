"""The interface between the state machine and the evaluation that runs while nobody trains."""

from abc import ABC, abstractmethod
from dataclasses import dataclass

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion
from metisfl_controller.rounds.values.deadline import Deadline
from metisfl_controller.rounds.values.evaluation import Evaluation


@dataclass(frozen=True)
class Resume:
    """Return to the rounds, unless the `metrics` of the newest version end the run."""

    metrics: Evaluation | None = None


@dataclass(frozen=True)
class Finish:
    """End the run with the version `published`, after the evaluations that its result may still need."""

    conclusion: Conclusion
    published: int
    deadline: Deadline
    """The deadline for evaluators that have skipped the result."""

    has_compared: bool = False
    """Whether the learners have just evaluated the earlier results."""


@dataclass(frozen=True)
class End:
    """End the run now, with the version `published`."""

    conclusion: Conclusion
    published: int


Outcome = Resume | Finish | End


class CurrentEvaluation(ABC):
    """The work of the phase `evaluating`. It sends its first commands when it is created."""

    @abstractmethod
    def handle(self, event: m.Event) -> None:
        """Process an event of the state machine. Events that do not concern this evaluation are ignored."""

    def appeared(self, learner: str, now: float) -> bool:
        """Return whether a learner that has become ready gets a task. By default, it waits for the next work."""
        return False

    @abstractmethod
    def step(self, plan: Plan, now: float, ending: Conclusion | None) -> Outcome | None:
        """Return what follows this evaluation, or None while it goes on.

        `ending` is set if a user or a limit ends the run, so that no round can follow.
        """
