"""Sums updates that the controller can read."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager, nullcontext

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.layout import Buffer
from metisfl_controller.aggregation.registry import rule_of
from metisfl_controller.aggregation.rule import Rule, RuleContext
from metisfl_controller.rounds import messages as m
from metisfl_controller.transfers.downloads import Download


class ClearSummation:
    """Implements `Summation`. The federation's rule gets the uploads as they are, so there are no further steps."""

    def rule_of(self, context: RuleContext) -> Rule:
        return rule_of(context)

    async def resume(self, progress: m.SummationEvent) -> None:
        pass

    async def begin(self) -> None:
        pass

    async def flaw(self, task_id: str, content: Buffer) -> str | None:
        return None

    def execute(self, command: m.SummationCommand) -> None:
        raise TypeError(f"{type(command).__name__} is not a command for updates in the clear")

    def receive(self, learner: str, reply: pb.MaskingReply) -> None:
        pass

    def update(self, learner: str, task_id: str) -> AbstractAsyncContextManager[Download | None]:
        return nullcontext()

    async def before_finish(self, commit: m.CommitRound) -> m.Event | None:
        return None
