"""Sums updates that are encrypted with CKKS."""

import asyncio

from metisfl.wire.layout import Buffer
from metisfl_controller.aggregation.ckks import EncryptedSum, flaw
from metisfl_controller.aggregation.rule import Rule, RuleContext
from metisfl_controller.conductor.summation.base import Summation


class CkksSummation(Summation):
    """The sum is the next version as it is, so rounds have no further steps."""

    def rule_of(self, context: RuleContext) -> Rule:
        return EncryptedSum(context.encoding.layout, context.allocate)

    async def flaw(self, task_id: str, content: Buffer) -> str | None:
        return await asyncio.to_thread(flaw, task_id, content)
