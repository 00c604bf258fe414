"""The interface between the conductor and the schemes that protect updates."""

from contextlib import AbstractAsyncContextManager, nullcontext

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.layout import Buffer
from metisfl_controller.aggregation.registry import rule_of
from metisfl_controller.aggregation.rule import Rule, RuleContext
from metisfl_controller.rounds import messages as m
from metisfl_controller.transfers.downloads import Download


class Summation:
    """Does the I/O for a scheme. The scheme's decisions are made by its training, in `rounds.training`.

    This class sums updates that the controller can read, which needs no further steps. Other schemes subclass it.
    """

    def rule_of(self, context: RuleContext) -> Rule:
        """Create the rule that adds the uploads. Called once, in the engine's thread."""
        return rule_of(context)

    async def resume(self, progress: m.SummationEvent) -> None:
        """Load the uncommitted sum of an earlier controller (`Resumed.summation`). Raises StateError."""

    async def begin(self) -> None:
        """Prepare for a round that begins, or begins again."""

    async def flaw(self, task_id: str, content: Buffer) -> str | None:
        """Return why the encrypted result of a task cannot be used, or None if nothing is wrong that shows without the
        key."""
        return None

    def execute(self, command: m.SummationCommand) -> None:
        """Execute a command of the scheme's training. Its result is reported as an event."""
        raise TypeError(f"{type(command).__name__} is not a command for updates in the clear")

    def receive(self, learner: str, reply: pb.MaskingReply) -> None:
        """Report a learner's reply to a step of the scheme as an event. Raises ValueError if it is invalid."""

    def update(self, learner: str, task_id: str) -> AbstractAsyncContextManager[Download | None]:
        """Return a context that lets `learner` download the update of another learner's task.

        The context yields None if the learner may not download it.
        """
        return nullcontext()

    async def before_finish(self, commit: m.CommitRound) -> m.Event | None:
        """Prepare the round's sum for the aggregation rule, for example by removing its masks.

        Returns the event that reports a failure, or None if the version can be committed.
        """
        return None
