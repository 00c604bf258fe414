"""Receives an aggregator's requests for rounds, and executes the commands of `rounds.sources.RequestedRounds`."""

from collections.abc import Callable
from dataclasses import dataclass

from metisfl.api.requests import EndRequest, RoundRequest
from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.layout import Buffer
from metisfl_controller.clock import Clock
from metisfl_controller.conductor.background import Background
from metisfl_controller.conductor.requests.requested_round import RequestedRound
from metisfl_controller.conductor.versions.versions import Versions
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.rounds.values.tasks import Kind
from metisfl_controller.state.parts.store_thread import StoreThread


@dataclass(eq=False)
class RoundRequests:
    """Passes an aggregator's requests to the state machine. `handle` passes an event to `machine`, and executes the
    resulting commands."""

    current: RequestedRound | None
    """The last request. Always None in a federation without a parent."""
    machine: Machine
    versions: Versions
    store_thread: StoreThread
    handle: Callable[[m.Event], None]
    background: Background
    clock: Clock
    log: ContextLogger

    def request_round(self, asked: RoundRequest, model: Buffer) -> None:
        """Request a round from this model, and abandon the previous request if it has not ended. There must be a
        version 0."""
        deadline = asked.deadline_seconds or self.machine.plan.round_deadline
        self.current = RequestedRound(asked, self.clock() + deadline, model)
        self.log.info("a round is requested", extra={"id": asked.id, "train": asked.train})
        self.handle(m.RoundRequested(self.current.request))

    def end_federation(self, asked: EndRequest) -> None:
        self.handle(m.EndRequested(asked.complete, asked.message))

    def budget_spent(self) -> None:
        """Note that a learner's privacy budget does not suffice for the requested round."""
        if self.current is not None:
            self.current.budget_spent = True

    def fill(self, message: pb.Task, kind: Kind) -> None:
        """Add the parent's settings to a learner's task."""
        if self.current is not None and kind is Kind.TRAIN:
            self.current.fill(message)

    def execute(self, command: m.TakeModel | m.RequestEnded) -> None:
        assert self.current is not None
        if isinstance(command, m.TakeModel):
            assert command.request.base_version is not None
            self.background.start(self._take_model(self.current, command.request.base_version))
        else:
            self.background.start(self._end_request(self.current, command))

    async def _take_model(self, requested: RequestedRound, base_version: int) -> None:
        """Commit the request's model as `base_version`, and report the result to the state machine."""
        model = await requested.take_model(base_version, self.store_thread)
        self.handle(await self.versions.take(base_version, model, keep=self.machine.versions))

    async def _end_request(self, requested: RequestedRound, ended: m.RequestEnded) -> None:
        await requested.end(ended, self.store_thread)
        if ended.failure:
            self.log.error("the requested round has failed: %s", ended.failure, extra={"id": requested.asked.id})
