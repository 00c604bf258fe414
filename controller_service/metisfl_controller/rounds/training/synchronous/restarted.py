"""Rounds with shared noise in simulations, which leave out the masks."""

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.learners import by_number
from metisfl_controller.rounds.bookkeeping.participation import OpenRound, Standing
from metisfl_controller.rounds.training.synchronous.training import RoundTraining
from metisfl_controller.rounds.values.tasks import Kind


class RestartedTraining(RoundTraining):
    """Makes each attempt a new sum with new tasks, as `MaskedTraining` does. So all shares of a sum belong to one step,
    and learners that have delivered pay again."""

    def _ask_again(self, open_round: OpenRound, now: float) -> None:
        """Discard the round's sum, and give all remaining participants and their replacements new tasks."""
        ready = self._learners.ready
        staying = [name for name in open_round.having(Standing.DONE) if name in ready]
        added = self._next_attempt(open_round, staying, now)
        if open_round.evaluation is not None and open_round.evaluation.settled:
            open_round.evaluation = None
        self._emit(m.BeginRound(open_round.number))

        remaining_participants = open_round.having(Standing.DONE, Standing.PENDING, Standing.LOST)
        for learner in by_number({*remaining_participants, *added}):
            earlier_task_id = str(open_round.participants[learner].task) if learner in open_round.participants else ""
            task = self._learners.task(Kind.TRAIN, open_round.base_version, learner, open_round.attempt)
            open_round.assign(task)
            if learner in ready:
                self._learners.selector.took_part(learner, open_round.number)
                self._dispatch(open_round, task, continues=earlier_task_id)
            else:
                self.lost(learner)
