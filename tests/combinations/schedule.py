"""Makes learners fail or wait, so that faults and interruptions happen in every run, however fast the machine is."""

from collections.abc import Callable
from dataclasses import dataclass

from metisfl_learner import TrainingTask
from tests.combinations.journal import Journal
from tests.combinations.plan import SPECIAL, Plan, member_of
from tests.support.waiting import eventually


@dataclass(frozen=True)
class Schedule:
    plan: Plan
    journal: Journal

    def after_joining(self, learner: str) -> None:
        """Returns when all have joined. Tied tensors are sent twice if somebody is missing at the start."""
        self.journal.write("joined", learner)
        expected = len(self.plan.learners) + self.plan.has("evaluator")

        def joined() -> set[str]:
            return {entry.learner for entry in self.journal.read("joined", continued=self.journal.continued)}

        eventually(lambda: len(joined()) == expected, "all learners have joined")

    def before_training(self, learner: str, task: TrainingTask) -> None:
        """Returns when the learner may train. Raises TaskCancelled, or the error of a failing learner."""
        self.journal.write("asked", learner, round=task.round)
        if self.plan.row["interruption"] in ("resume", "restore") and not self.journal.continued:
            self._wait_for_interruption(learner, task)
        if self.plan.has("fault") and learner == self.plan.faulty_learner:
            self._inflict_fault(learner, task)
        if self.plan.asynchronous and member_of(learner) != SPECIAL:
            self._wait_for_special_member(learner, task)

    def interruption_is_due(self) -> bool:
        """Whether one update of the interrupted round was accepted or, without rounds, all wait or are held."""
        if self.plan.asynchronous:
            waiting = {entry.learner for entry in self.journal.read("waiting")}
            is_held = {entry.learner: entry.is_held for entry in self.journal.read("told")}
            return bool(waiting) and all(name in waiting or is_held.get(member_of(name)) for name in self.plan.learners)
        if self.plan.overlaps:
            # The update of the round before may be accepted after the training for this one has begun.
            base = str(self.plan.interrupted_round - 1)
            return any(entry.task.split("/")[3] == base for entry in self.journal.read("accepted"))
        return any(self._accepted(entry.learner) > entry.accepted_before for entry in self.journal.read("proceeding"))

    def _wait_for_interruption(self, learner: str, task: TrainingTask) -> None:
        """One learner completes the interrupted round, and so trains it twice. All others wait."""
        if task.round < self.plan.interrupted_round:
            return
        asked = [entry.learner for entry in self.journal.read("asked", round=self.plan.interrupted_round)]
        first = next((name for name in asked if name != self.plan.faulty_learner), None)
        if learner == first and not self.plan.asynchronous:
            self.journal.write("proceeding", learner, accepted_before=self._accepted(learner))
            return
        self.journal.write("waiting", learner)
        _wait(task, lambda: False)

    def _inflict_fault(self, learner: str, task: TrainingTask) -> None:
        """In the learner's first round after round 1 or, without rounds, in its first task."""
        rounds = {entry.round for entry in self.journal.read("fault")}
        due = not rounds if self.plan.asynchronous else task.round > 1 and rounds <= {task.round}
        if self.plan.asynchronous and self.plan.row["fault"] == "failing" and task.privacy is None:
            due = len(self.journal.read("fault")) < 2  # The task fails only if its second attempt does.
        if not due:
            return
        self.journal.write("fault", learner, round=task.round)
        if self.plan.row["fault"] == "failing":
            raise RuntimeError("this learner fails on purpose")
        others = set(self.plan.members) - {SPECIAL}
        _wait(task, lambda: self.plan.asynchronous and all(map(self._accepted, others)))

    def _wait_for_special_member(self, learner: str, task: TrainingTask) -> None:
        """Without rounds, the other members could make all versions before b-0 has delivered once."""
        if self.plan.row["fault"] == "failing" and not self.plan.has("aggregator"):
            # It is only asked again when the others have made a version.
            _wait(task, lambda: self.journal.read("fault"))
        elif self._accepted(learner):
            _wait(task, lambda: self._accepted(SPECIAL))

    def _accepted(self, learner: str) -> int:
        return len(self.journal.read("accepted", learner=learner, continued=self.journal.continued))


def _wait(task: TrainingTask, condition: Callable[[], object]) -> None:
    eventually(lambda: task.cancelled or condition(), "the learner's turn")
    task.report(0)
