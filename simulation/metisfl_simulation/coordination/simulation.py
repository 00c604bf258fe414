"""The main loop of a simulation: connects clients, passes the controller's messages to them, and advances time."""

import asyncio
import math
import time
from functools import partial
from itertools import takewhile
from weakref import ref

import numpy as np

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec.protocol import ProtocolType
from metisfl.spec.selection import SelectionType
from metisfl_controller.conductor.conductor import Conductor
from metisfl_controller.conductor.learner_calls import LearnerCalls, StreamRefusedError
from metisfl_controller.conductor.view import ConductorView
from metisfl_controller.rounds.phases import Phase
from metisfl_controller.settings import LEASE_SECONDS, TICK_SECONDS
from metisfl_simulation.coordination.clock import SimulatedClock
from metisfl_simulation.coordination.learners import Learners
from metisfl_simulation.coordination.link import Link
from metisfl_simulation.coordination.tally import Tally
from metisfl_simulation.coordination.tasks import ACTIVITIES, Session, Tasks, Traffic
from metisfl_simulation.errors import LearnerEndedError, SimulationError
from metisfl_simulation.population.clients import DAY
from metisfl_simulation.population.pool import Pool
from metisfl_simulation.scenario import Scenario

_WITHOUT_SIZES = (
    SelectionType.ALL,
    SelectionType.RANDOM,
    SelectionType.ROUND_ROBIN,
    SelectionType.PER_GROUP,
    SelectionType.POISSON,
)
"""The selection types that do not use the sizes of the clients' data.

With these, only clients that get a task need to be measured.
"""

_MEASURE_AHEAD_FACTOR = 4
"""The number of upcoming clients whose data is measured in advance, as a multiple of `Learners.ahead`."""

_BUSY_SECONDS = 0.01
"""How long results are delivered before the loop yields. Workers then get new jobs, and updates are folded."""


class Simulation:
    """Runs a conductor that has been started, until its federation has ended."""

    def __init__(
        self,
        scenario: Scenario,
        conductor: Conductor,
        learners: Learners,
        clock: SimulatedClock,
        tally: Tally,
        traffic: Traffic,
    ) -> None:
        self._scenario = scenario
        self._conductor = conductor
        self._view = ConductorView(conductor)
        self._learners = learners
        self._clock = clock
        self._tally = tally
        rng = np.random.default_rng([scenario.population.seed, self._view.version or 0])
        self._pool = Pool(scenario.clients, rng)
        self._link = Link(LearnerCalls(conductor), learners.introduction)
        self._tasks = Tasks(
            scenario=scenario,
            link=self._link,
            learners=learners,
            clock=clock,
            tally=tally,
            traffic=traffic,
            rng=rng,
            on_end=self._on_task_end,
            on_loss=self._on_client_lost,
        )
        spec = scenario.federation.spec
        self._asynchronous = spec.protocol.type is ProtocolType.ASYNCHRONOUS
        # A step with shared noise is planned from the sizes, before any client gets its task.
        self._measures_all = self._asynchronous or spec.noise.facts.shared or spec.selection.type not in _WITHOUT_SIZES
        self._sessions: dict[Session, None] = {}
        """The sessions of the connected clients, oldest first."""
        self._inbox: list[tuple[Session, pb.Task | Exception]] = []
        self._next_training: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """This is done when the controller has sent a training task since its last commit began."""
        self._finished: list[Session] = []
        """Sessions whose task has ended since the last step."""
        self._is_paused = False
        self._waiting_since = 0.0
        self._settled_version: int | None = None
        # After a whole day, every client has been available.
        self._patience_seconds = DAY if (scenario.clients.available_percent < 100).any() else 3600.0

    @property
    def _version(self) -> int:
        return self._tally.version

    async def run(self) -> None:
        """Simulate until the federation ends. Raises SimulationError, and StateError or OSError if the disk fails."""
        await self._count_rounds()
        self._tally.forget_uncommitted()
        if self._version:
            # A resumed simulation continues at the time at which its last round ended.
            (last_round,) = await self._view.read(lambda history: history.rounds(self._version - 1))
            self._clock.now = self._waiting_since = round(last_round.ended_at - self._clock.epoch, 6)
        self._tally.save()
        self._clock.at(self._clock.now + TICK_SECONDS, self._tick)
        await self._connect_evaluators()

        yielded_at = time.monotonic()
        try:
            while await self._step():
                if time.monotonic() - yielded_at > _BUSY_SECONDS:
                    await asyncio.sleep(0)
                    yielded_at = time.monotonic()
                action = self._clock.advance()
                if (awaitable := action()) is not None:
                    await awaitable
        except asyncio.CancelledError, LearnerEndedError:
            await self._conductor.settle()
            await self._count_rounds()
            raise

        for session in self._sessions:
            self._tasks.abort(session)
        self._tally.save()

    async def _step(self) -> bool:
        """Do everything that takes no simulated time. Returns whether the federation continues."""
        while True:
            if self._view.phase is Phase.COMMITTING:
                self._tally.save()  # so that the round is counted even if the process is killed just after the commit
                await self._finish_commit()
            # The controller's work takes no simulated time. Only updates of an open round are folded in the background.
            if self._view.phase is not Phase.TRAINING or self._view.version != self._settled_version:
                await self._conductor.settle()
                self._settled_version = self._view.version

            # Do the most urgent thing that is pending, and then look again.
            if (self._view.version or 0) > self._version:
                await self._count_rounds()
                self._dismiss_idle()
            elif self._inbox:
                await self._read_inbox()
            elif self._view.phase is Phase.ENDED:
                return False
            elif self._finished:
                self._dismiss_finished()
            elif await self._connect_clients():
                continue
            elif self._is_paused != self._needs_pause:
                await self._toggle_pause()
            else:
                self._tasks.submit_ahead()
                return True

    @property
    def _needs_pause(self) -> bool:
        """Whether the controller must pause after the open round, until its clients have been replaced.

        The clients that finish last, or too late, would otherwise be selected again, so slow ones would train the most.
        """
        return self._scenario.rotates and not self._asynchronous and self._view.phase is Phase.TRAINING

    async def _toggle_pause(self) -> None:
        """Ask for a pause after the round that has just begun, or let the next round begin."""
        self._is_paused = not self._is_paused
        self._conductor.pause(self._is_paused)
        await self._conductor.settle()
        self._dismiss_idle()

    async def _finish_commit(self) -> None:
        """Wait for the controller's commit, and let the workers begin the next round while the version is stored.

        A job changes nothing until its result is taken. That takes simulated time, which only passes after `_step`.
        """
        self._next_training = asyncio.get_running_loop().create_future()
        settled = asyncio.ensure_future(self._conductor.settle())
        await asyncio.wait([settled, self._next_training], return_when=asyncio.FIRST_COMPLETED)
        if self._view.phase is Phase.TRAINING and (self._view.version or 0) > self._version:
            self._dismiss_idle()
            await self._read_inbox()
            self._tasks.submit_ahead()
        await settled

    async def _tick(self) -> None:
        """Give the controller its periodic tick, and schedule the next one.

        Raises SimulationError if no round has begun for too long.
        """
        now = self._clock.now
        self._clock.at(now + TICK_SECONDS, self._tick)
        self._conductor.tick()
        if self._view.phase not in (Phase.GATHERING, Phase.BETWEEN):
            self._waiting_since = now
        elif now - self._waiting_since > self._patience_seconds:
            hours = self._patience_seconds / 3600
            raise SimulationError(
                f"no round has begun for {hours:g} simulated hours: {len(self._sessions)} clients are "
                f"connected, and a round needs {self._view.min_learners}; lower spec.selection.minLearners"
            )
        # Progress is reported, and interrupts are noticed, even if no client has anything to do.
        await asyncio.sleep(0)

    async def _count_rounds(self) -> None:
        """Add the rounds that have been committed since the last call to the tally, and save it."""
        rounds = await self._view.read(lambda history: history.tasks_of_rounds(self._version))
        for version, tasks in rounds.items():
            are_participants_secret = self._scenario.federation.spec.noise.facts.secret_participants
            self._tally.committed(version, None if are_participants_secret else tasks)
        if rounds:
            self._waiting_since = self._clock.now
            self._tally.save()

    # ---- messages of the controller

    def _receive(self, session: Session, message: pb.Task | Exception) -> None:
        """Queue a refusal, or a task other than to wait or stop, for `_read_inbox`. Ignore all other messages."""
        needs_action = isinstance(message, pb.Task) and message.kind not in (pb.TASK_KIND_WAIT, pb.TASK_KIND_STOP)
        if needs_action or isinstance(message, StreamRefusedError):
            self._inbox.append((session, message))
        if isinstance(message, pb.Task) and message.kind == pb.TASK_KIND_TRAIN and not self._next_training.done():
            self._next_training.set_result(None)

    async def _read_inbox(self) -> None:
        """Handle the controller's queued messages, which start or discard tasks. Raises SimulationError."""
        messages = self._inbox
        self._inbox = []
        await self._learners.measure([session.client for session, _ in messages if session.client is not None])

        for session, message in messages:
            if isinstance(message, Exception):
                raise SimulationError(f"the controller refused {session.learner.id}: {message}")
            running_task_id = session.work.task.task_id if session.work else None
            if message.kind == pb.TASK_KIND_DISCARD:
                if running_task_id == message.task_id:
                    self._tasks.abort(session)
            elif message.kind not in ACTIVITIES:
                raise SimulationError(f"tasks of kind {pb.TaskKind.Name(message.kind)} cannot be simulated")
            elif session.responds and running_task_id != message.task_id and self._view.phase is not Phase.ENDED:
                await self._start(session, message)

    async def _start(self, session: Session, task: pb.Task) -> None:
        is_second_training = session.has_trained and task.kind == pb.TASK_KIND_TRAIN
        if self._asynchronous and self._scenario.rotates and is_second_training:
            # Without rounds, a learner is never idle. It leaves instead of beginning its second task.
            self._disconnect(session)
            return
        if session.client is not None:
            session.learner.train_examples, session.learner.test_examples = self._learners.sizes(session.client)
        await self._tasks.start(session, task)

    # ---- who is connected

    async def _connect_evaluators(self) -> None:
        for group in self._scenario.whole.spec.evaluator_groups:
            for ordinal in range(group.size):
                sizes = await self._learners.evaluator_sizes(f"{group.name}-{ordinal}")
                self._join(Session(client=None, since=0), group.name, ordinal, sizes)

    async def _connect_clients(self) -> bool:
        """Connect available clients up to the simulation's capacity, and return whether any has connected."""
        # The last evaluation asks every client that connects, so it would never end if new ones kept arriving.
        if self._view.phase is Phase.EVALUATING and self._sessions:
            return False

        free_places = self._scenario.capacity - len(self._sessions)
        arriving: list[int] = []
        while len(arriving) < free_places and (client := self._pool.take(self._clock.now)) is not None:
            arriving.append(client)

        if arriving and self._measures_all:
            next_clients = self._pool.upcoming(_MEASURE_AHEAD_FACTOR * self._learners.ahead)
            await self._learners.measure(arriving, next_clients)

        for client in sorted(arriving):
            self._connect_client(client)
        return bool(arriving)

    def _connect_client(self, client: int) -> None:
        """Let a client join the federation, and schedule its disconnection for when it stops being available."""
        session = Session(client, self._version)
        self._sessions[session] = None
        group, ordinal = self._scenario.clients.identity(client)
        self._join(session, group, ordinal, self._learners.sizes(client))

        _, available_until = self._scenario.clients.window(client, self._clock.now)
        if math.isfinite(available_until):
            self._clock.at(available_until, partial(self._end_availability, ref(session)))

    def _join(self, session: Session, group: str, ordinal: int, sizes: tuple[int, int]) -> None:
        session.learner = self._link.join(group, ordinal, sizes, partial(self._receive, session))

    def _on_task_end(self, session: Session) -> None:
        """Mark a client that has trained for disconnection, if clients have to make room for others."""
        if self._scenario.rotates and session.has_trained:
            self._finished.append(session)

    def _on_client_lost(self, session: Session) -> None:
        """Let a client stop responding. The controller notices this when the lease ends."""
        session.responds = False
        self._clock.at(self._clock.now + LEASE_SECONDS, partial(self._disconnect, session))

    def _end_availability(self, reference: ref[Session]) -> None:
        """Disconnect a client. The reference is weak, so that the clock's queue does not keep ended sessions alive."""
        if (session := reference()) is not None:
            self._disconnect(session)

    def _dismiss_finished(self) -> None:
        """Disconnect the marked clients, unless they have a new task or the last evaluation is running."""
        finished = self._finished
        self._finished = []
        for session in finished:
            is_idle = session.work is None and session.responds
            if is_idle and self._view.phase is not Phase.EVALUATING:
                self._disconnect(session)

    def _dismiss_idle(self) -> None:
        """Let clients leave that have long been idle. Those that a selection avoids would otherwise take all places."""
        if self._scenario.rotates and self._view.phase is Phase.TRAINING:
            cutoff_version = (self._view.version or 0) - self._scenario.population.max_idle_rounds
            self._finished += takewhile(lambda session: session.since <= cutoff_version, self._sessions)

    def _disconnect(self, session: Session) -> None:
        """End a client's session and its task, and return the client to the pool. Repeated calls do nothing."""
        if session not in self._sessions:
            return
        assert session.client is not None
        del self._sessions[session]
        self._tasks.abort(session, lost=True)
        session.responds = False
        self._link.calls.leave(session.learner, forget=self._scenario.rotates)
        self._pool.put(session.client)
