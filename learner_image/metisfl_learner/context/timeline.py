"""Tracks which round a learner is working on, so that its kept state can be rolled back if a round is repeated."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from types import MappingProxyType

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.values import Values, decode_values


@dataclass(frozen=True, eq=False)
class Moment:
    """One execution of a task. A repeated task has another Moment with the same values."""

    version: int
    """The model version that it has received."""
    training: tuple[int, int] | None
    """The round and the seed if the task is a training, and otherwise None.

    The pair increases with each training of a learner, even if protocol Asynchronous asks for several in one round.
    Unlike task ids, it is the same after a restart, and behind an aggregator.
    """
    overlaps: bool = False
    """Whether it is a training that has begun before its task arrived, or the evaluation that follows such a
    training."""


@dataclass
class Timeline:
    """Tracks which execution of a task the learner is in. All of a learner's stores of kept state share this object."""

    earlier_uids: tuple[str, ...] = ()
    """The federations whose rounds this one continues, newest first."""
    now: Moment | None = None
    """The current execution. It is None outside of numbered rounds: in the constructor, and if the user calls `train`
    directly."""
    _task: pb.Task | None = field(default=None, init=False, repr=False)
    _values: Values | None = field(default=None, init=False, repr=False)
    _undo: list[Callable[[], None]] = field(default_factory=list, init=False, repr=False)

    def enter(self, task: pb.Task, *, overlaps: bool = False) -> None:
        """Begin the execution of a task, before the learner's code runs.

        An early training that was not confirmed is undone, unless this is the evaluation that overlaps it. Further
        calls with the same message object do nothing.
        """
        if task is self._task:
            return
        self._task = task
        self._values = None

        evaluates = task.kind == pb.TASK_KIND_EVALUATE
        keeps_early_training = overlaps and evaluates
        while self._undo and not keeps_early_training:
            undo = self._undo.pop()
            undo()

        if evaluates:
            self.now = Moment(task.model_version, training=None, overlaps=overlaps)
        elif task.round:
            self.now = Moment(task.model_version, training=(task.round, task.training.seed), overlaps=overlaps)
        else:
            self.now = None

    @property
    def max_rounds(self) -> int:
        """The federation's number of rounds according to the current task, or 0 if that is unknown."""
        return 0 if self._task is None else self._task.max_rounds

    @property
    def values(self) -> Values | None:
        """The values of the current task's instruction, or None if it has no instruction."""
        if self._task is None or not self._task.HasField("instruction"):
            return None
        if self._values is None:
            self._values = MappingProxyType(decode_values(self._task.instruction.values))
        return self._values

    def repeat(self) -> None:
        """Begin another execution of the current task, so that kept state returns to what it was before the task."""
        if self.now is not None:
            self.now = replace(self.now)

    def unless_confirmed(self, undo: Callable[[], None]) -> None:
        """Register a function that undoes what an early training has saved.

        It is called if another task arrives instead of the expected one.
        """
        self._undo.append(undo)

    def confirm(self, task: pb.Task) -> None:
        """Keep what an early training has saved, and enter its task, which has now arrived."""
        self._undo.clear()
        self.enter(task)
