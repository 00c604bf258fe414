"""Sums updates that the controller can read."""

from __future__ import annotations

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_controller.aggregation.registry import rule_of
from metisfl_controller.aggregation.rule import Rule, RuleContext
from metisfl_controller.rounds import messages as m


class ClearSummation:
    """Implements `Summation`. The federation's rule gets the uploads as they are, so there are no further steps."""

    def rule_of(self, context: RuleContext) -> Rule:
        return rule_of(context)

    async def resume(self, progress: m.SummationEvent) -> None:
        pass

    async def begin(self) -> None:
        pass

    def execute(self, command: m.SummationCommand) -> None:
        raise TypeError(f"{type(command).__name__} is not a command for updates in the clear")

    def receive(self, learner: str, reply: pb.MaskingReply) -> None:
        pass

    async def before_finish(self, commit: m.CommitRound) -> None:
        pass
