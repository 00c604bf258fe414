"""Passes a run's results on to where the spec wants them."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import Federation
from metisfl_controller.conductor.handover import Handover
from metisfl_controller.output.delivery import Delivery
from metisfl_controller.tracking.trackers import Trackers


@dataclass(frozen=True, eq=False, kw_only=True)
class Outputs:
    """Starts, finishes and closes the three ways on which results leave the controller. No round waits for them."""

    delivery: Delivery
    """Copies committed versions to spec.output."""
    trackers: Trackers
    """Sends metrics to spec.tracking."""
    handover: Handover
    """Offers the final model to the sites."""

    def start(self, federation: Federation) -> None:
        self.delivery.start()
        self.trackers.amend(federation)

    def amend(self, federation: Federation) -> None:
        """Follow a changed spec."""
        self.trackers.amend(federation)
        self.delivery.notify()

    async def finish(self, send: Callable[[str, pb.Task], None]) -> None:
        """Wait until the results of a run that has ended are passed on, or that has taken too long. `send` sends a task
        to a learner."""
        await asyncio.gather(self.delivery.finish(), self.trackers.finish(), self.handover.finish(send))

    async def close(self) -> None:
        self.handover.close()
        await asyncio.gather(self.delivery.close(), self.trackers.close())
