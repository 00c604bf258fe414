"""The phases of a federation, and the state from which a restarted controller continues."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from metisfl_controller.rounds.bookkeeping.selector import History
from metisfl_controller.rounds.bookkeeping.termination import Observed
from metisfl_controller.rounds.messages import SummationEvent
from metisfl_controller.rounds.requests import Request
from metisfl_controller.rounds.values.stage import Stage
from metisfl_controller.rounds.values.tasks import TaskId


class Phase(StrEnum):
    GATHERING = "gathering"
    INITIALISING = "initialising"
    BETWEEN = "between"
    TRAINING = "training"
    CLOSING = "closing"
    """The round has its updates, and the training needs the learners once more, to unmask or merge them."""

    COMMITTING = "committing"
    EVALUATING = "evaluating"
    ENDED = "ended"

    @property
    def has_training(self) -> bool:
        """Whether there is a model to train from, and training has not ended."""
        return self in (Phase.BETWEEN, Phase.TRAINING, Phase.CLOSING, Phase.COMMITTING)


@dataclass(frozen=True)
class Resumed:
    """The state that an earlier controller left. The default is a new federation.

    The version is evaluated again even if its metrics are known, because the controller may have stopped after
    recording them and before checking whether they end the federation.
    """

    version: int | None = None
    started_at: float | None = None
    active_seconds: float = 0.0
    ended: bool = False
    observed: Sequence[Observed] = ()
    """Conclusive metrics of earlier versions, oldest first."""

    learners: Mapping[str, History] = field(default_factory=dict)
    """The history of each learner, for the selection."""

    summation: SummationEvent | None = None
    """How far the protected sum of an uncommitted round had got. The training receives it as its first event."""

    request: Request | None = None
    """With rounds on request: the last request, if its model was committed."""

    counted: frozenset[TaskId] = frozenset()
    """Tasks whose results are in versions that tasks of protocol Asynchronous may still refer to."""

    stage: Stage = Stage.LOCAL_TRAINING
    """The stage of the latest round that had begun."""

    @property
    def phase(self) -> Phase:
        if self.ended:
            return Phase.ENDED
        return Phase.GATHERING if self.version is None else Phase.BETWEEN
