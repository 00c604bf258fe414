"""Creates the training for the protocol in a plan."""

from collections.abc import Callable

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.learners import Learners
from metisfl_controller.rounds.phases import Resumed
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.training.asynchronous.training import BufferTraining
from metisfl_controller.rounds.training.interface import Training
from metisfl_controller.rounds.training.synchronous.quorum import Synchronous
from metisfl_controller.rounds.training.synchronous.sampled import Sampled
from metisfl_controller.rounds.training.synchronous.semi_synchronous import SemiSynchronous
from metisfl_controller.rounds.training.synchronous.training import RoundTraining


def training_of(
    kind: type[RoundTraining], plan: Plan, learners: Learners, emit: Callable[[m.Command], None], resumed: Resumed
) -> Training:
    """Create the training for a plan. `kind` is the scheme's training, which is used if there are rounds. `resumed` is
    the state that an earlier controller left."""
    if plan.buffering is not None:
        return BufferTraining(plan, plan.buffering, learners, emit, resumed)
    if plan.sampling_rate is not None:
        return kind(plan, Sampled(plan), learners, emit)
    protocol = Synchronous(plan) if plan.pacing is None else SemiSynchronous(plan)
    return kind(plan, protocol, learners, emit)
