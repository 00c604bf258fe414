"""Learners' connections: their leases, and the streams on which they receive tasks."""

import asyncio
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace

from metisfl.api.documents import LearnerActivity, LearnerState
from metisfl.display.warnings import WIDENED_NOTE
from metisfl.exits import POLICY_REFUSAL
from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec.gradient_steps import CLASS_REMEDY, POLICY_REMEDY
from metisfl.time_limits import LONG_WORK_SECONDS
from metisfl.wire.capabilities import Need, refusal
from metisfl.wire.input_names import NO_NAMES, InputNames
from metisfl.wire.layout import Layout
from metisfl.wire.releases import release_refusal
from metisfl.wire.rpc import AGGREGATOR
from metisfl.wire.unsent import ALL_SENT, UnsentTensors
from metisfl.wire.wrapped_names import counterparts, renamed
from metisfl_controller.clock import Clock
from metisfl_controller.conductor.learners.activities import Activities
from metisfl_controller.conductor.learners.key_check import adopt_key, key_refusal
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.progress import Progress
from metisfl_controller.rounds.values.tasks import Kind
from metisfl_controller.state.data_sizes import ReportedSize
from metisfl_controller.state.parts.membership import Membership
from metisfl_controller.state.parts.model_format import ModelFormat
from metisfl_controller.state.parts.results import Results
from metisfl_controller.state.registry import Learner, Registry

_MAX_FRAMEWORK_CHARACTERS = 63
_ACTIVITIES = {
    pb.ACTIVITY_IDLE: LearnerActivity.IDLE,
    pb.ACTIVITY_DOWNLOADING: LearnerActivity.DOWNLOADING,
    pb.ACTIVITY_EVALUATING: LearnerActivity.EVALUATING,
    pb.ACTIVITY_TRAINING: LearnerActivity.TRAINING,
    pb.ACTIVITY_UPLOADING: LearnerActivity.UPLOADING,
    pb.ACTIVITY_INITIALISING: LearnerActivity.INITIALISING,
    pb.ACTIVITY_MERGING: LearnerActivity.MERGING,
    pb.ACTIVITY_UNRESPONSIVE: LearnerActivity.UNRESPONSIVE,
}
_DEPARTURES: dict[int, LearnerState] = {
    pb.LEAVE_REASON_PAUSED: LearnerState.PAUSED,
    pb.LEAVE_REASON_DECLINED: LearnerState.DECLINED,
    pb.LEAVE_REASON_PREPARING: LearnerState.PREPARING,
}
_TASK_ACTIVITIES = frozenset(
    {
        pb.ACTIVITY_INITIALISING,
        pb.ACTIVITY_DOWNLOADING,
        pb.ACTIVITY_EVALUATING,
        pb.ACTIVITY_TRAINING,
        pb.ACTIVITY_MERGING,
    }
)
_WRAPPERS_REMEDY = (
    "with frozen tensors or a swarm, the names must be equal: use torch.compile and DataParallel as the other learners "
    "do, and start this learner again"
)
_OTHER_LAYOUT = "this learner's model has another layout than the federation's: "
"""Learners recognise these words."""
_STEPS_REMEDY = f"{POLICY_REMEDY} if it has one, and {CLASS_REMEDY}"
"""A learner does not say which of the two keeps it from taking gradient steps."""
_TORCH_FRAMEWORKS = ("torch", "lightning", "transformers", "script")
_ROLES_REMEDY = "if you have changed `send` or which parameters are frozen, undo that or start a new run"
_IN_FLOAT32_REMEDY = (
    "the federation trains in float32, and this learner in 16 bits: upgrade a site of release 0.11.0 or earlier, and "
    "remove keep_bfloat16, or else load the model in float32"
)
_IN_16_BITS_REMEDY = (
    "the federation's model has 16 bits: start this learner again, which then keeps them, or pass keep_bfloat16=True; "
    "for float32, upgrade all sites of release 0.11.0 or earlier, and start a new run"
)


@dataclass(eq=False)
class TaskStream:
    """A learner's open Tasks call. Tasks in `outbox` are sent. An exception in it ends the stream."""

    learner: Learner
    outbox: asyncio.Queue[pb.Task | Exception] = field(default_factory=asyncio.Queue)


class StreamRefusedError(Exception):
    """Ends a learner's task stream permanently. The text is sent to the learner."""


class LeaseEndedError(Exception):
    """Ends a learner's task stream. The learner may join again."""


@dataclass(eq=False)
class Connections:
    """The connected learners and their streams. `handle` receives events for learners that become ready or are lost."""

    registry: Registry
    model_format: ModelFormat
    membership: Membership
    results: Results
    handle: Callable[[m.Event], None]
    clock: Clock
    log: ContextLogger
    waits_for_work: Callable[[], bool]
    """Returns whether the deadline of rounds is the default one."""
    stop: Callable[[str], pb.Task]
    """Creates a learner's STOP task."""
    needs: Sequence[Need] = ()
    """Capabilities that the class of a learner that trains must have."""
    activities: Activities = field(default_factory=Activities)
    progress: Progress = field(default_factory=Progress)
    no_aggregators: str | None = None
    """Why learners cannot be aggregators."""
    steps_refusal: Callable[[str, str], str | None] = lambda learner, remedy: None
    """Returns why a learner that cannot take gradient steps is refused, if it is: see `StepsCheck`."""
    fine_tuning_refusal: Callable[[str], str | None] = lambda learner: None
    """Returns why a learner that declines fine-tuning is refused, if it is."""
    hides_activity: bool = False
    """Learners that train are shown as idle, because who takes part in a round is secret."""
    declared: tuple[Layout, UnsentTensors] | None = None
    """The model as an accepted learner has described it, before it was decided whether tied tensors are sent once."""
    notes: list[str] = field(default_factory=list)
    """What the learners' adapters have decided, for `FederationDocument.notes`."""
    _streams: dict[str, TaskStream] = field(default_factory=dict)
    _evaluators: set[str] = field(default_factory=set)
    """The evaluators that have a stream."""

    # ---- joining

    def join(self, request: pb.JoinRequest) -> Learner:
        """Check that a learner supports what the federation needs, and give it a lease. Raises JoinRefusedError."""
        if request.only_to_leave:
            return self._lease_for(request)

        self._refuse_if_unsuitable(request)
        learner = self._lease_for(request)
        adopt_key(request, self.model_format)
        learner.attachments = pb.CAPABILITY_ATTACHMENTS in request.capabilities
        learner.model_cells = pb.CAPABILITY_MODEL_CELLS in request.capabilities
        learner.unmasked_cells = pb.CAPABILITY_UNMASKED_CELLS in request.capabilities
        self.progress.joined(learner.id, self.clock())
        self.log.info("joined", extra={"learner": learner.id, "framework": learner.framework})
        return learner

    def _refuse_if_unsuitable(self, request: pb.JoinRequest) -> None:
        """Raise JoinRefusedError if a learner is too old, lacks a capability or the key, or may not aggregate."""
        if message := release_refusal(request.software_version, "this learner"):
            self.registry.refuse(request.group, request.ordinal, message)

        if request.framework == AGGREGATOR and self.no_aggregators is not None:
            self.registry.refuse(request.group, request.ordinal, self.no_aggregators)

        trains = request.group not in self.registry.evaluators
        needs = self.needs if trains else ()
        message = refusal(needs, request.capabilities) or key_refusal(request, self.model_format, self.registry)
        if not message and trains and request.framework == AGGREGATOR:
            learner_id = self.registry.checked_learner_id(request.group, request.ordinal)
            message = self.steps_refusal(learner_id, "join without --aggregate")
        if message:
            self.registry.refuse(request.group, request.ordinal, message)

    def _lease_for(self, request: pb.JoinRequest) -> Learner:
        """Register a joining learner. If another process is connected as the same learner, end its stream."""
        framework = request.framework[:_MAX_FRAMEWORK_CHARACTERS]
        learner = self.registry.join(request.group, request.ordinal, framework, self.clock())
        learner.wants_model = request.wants_model
        if self.is_connected(learner):
            self._end_stream(learner, StreamRefusedError(f"another process has joined as {learner.id}"))
            self.handle(m.LearnerDisconnected(learner.id))
        self._note_activity(learner)
        return learner

    def open_stream(
        self,
        learner: Learner,
        ready: pb.Ready,
        layout: Layout,
        unsent: UnsentTensors = ALL_SENT,
        names: InputNames = NO_NAMES,
        outbox: asyncio.Queue[pb.Task | Exception] | None = None,
    ) -> TaskStream:
        """Open the task stream of a learner that is ready. Raises StreamRefusedError if its model does not match the
        federation's or is too large for this controller, or if it cannot train as the run's stages require."""
        learner.layout = layout
        learner.unsent = unsent
        learner.input_names = names
        learner.has_widened = ready.has_widened
        message = self._mismatch(learner) or self.model_format.memory.shortage(layout)
        if not (message or learner.evaluator or ready.takes_gradient_steps):
            message = self.steps_refusal(learner.id, _STEPS_REMEDY)
        if not message and ready.declines_fine_tuning:
            message = self.fine_tuning_refusal(learner.id)
        if message:
            learner.departure = LearnerState.REFUSED
            self._mark_lost(learner, message)
            raise StreamRefusedError(message)

        self._accept_model(learner)

        learner.train_examples = ready.train_examples
        learner.test_examples = ready.test_examples
        learner.declines_fine_tuning = ready.declines_fine_tuning
        if ready.has_widened:
            self.notes = [WIDENED_NOTE]
        learner.ready = learner.has_been_ready = True
        learner.message = ""
        learner.unresponsive = False
        self.progress.ready(learner.id, self.clock(), continues=bool(ready.running_task or ready.held_tasks))

        self._end_stream(learner, LeaseEndedError("another task stream was opened with this lease"))
        stream = self._streams[learner.id] = TaskStream(learner, outbox or asyncio.Queue())
        if learner.evaluator:
            self._evaluators.add(learner.id)
        self._note_activity(learner)
        self.log.info(
            "ready",
            extra={"learner": learner.id, "train": ready.train_examples, "test": ready.test_examples},
        )

        if self.results.outcome is not None:
            stream.outbox.put_nowait(self.stop(learner.id))
        else:
            if size := ReportedSize.of(ready):
                self.membership.data_sizes.put(learner.id, size)
            self.handle(_ready_event(learner, ready.running_task, ready.held_tasks, ready.opened))
        return stream

    def _accept_model(self, learner: Learner) -> None:
        """Record the declaration and input names of a learner whose model matches the federation's.

        If that adds input names, evaluators with other names are refused. Does nothing until there is a layout.
        """
        if self.model_format.layout is None:
            return
        self._note_declared(learner)
        has_added_names = self._add_input_names(learner)
        if has_added_names:
            self._refuse_mismatched(other for other in self.registry.present() if other.evaluator)

        # Share one object, because thousands of equal layouts would use more memory than the connections.
        if not learner.own_names:
            learner.layout = self.model_format.layout
            learner.unsent = self.model_format.unsent

    # ---- connected learners

    def heartbeat(self, learner: Learner, beat: pb.Heartbeat, age: float = 0.0) -> None:
        """Record the activity that a learner had `age` seconds ago.

        A learner whose code does not respond counts as lost until it responds again.
        """
        if self.hides_activity and not learner.evaluator:
            is_secret = f"/{Kind.TRAIN}/" in beat.task_id or beat.activity == pb.ACTIVITY_UNRESPONSIVE
            shown = pb.Heartbeat() if is_secret else beat
            self._note_progress(learner, _ACTIVITIES.get(shown.activity, LearnerActivity.IDLE), shown, age)
            return
        learner.activity = _ACTIVITIES.get(beat.activity, LearnerActivity.IDLE)
        learner.progress = min(1.0, max(0.0, beat.progress))

        was_unresponsive = learner.unresponsive
        learner.unresponsive = beat.activity == pb.ACTIVITY_UNRESPONSIVE
        if learner.unresponsive:
            learner.progress = 0.0
        self._note_progress(learner, learner.activity, beat, age)

        if learner.unresponsive and not was_unresponsive:
            learner.message = (
                "its code is still running a cancelled task, see its log; it gets no tasks until that ends"
            )
            self.log.warning("unresponsive: %s", learner.message, extra={"learner": learner.id})
            self.handle(_lost_event(learner))
        elif was_unresponsive and not learner.unresponsive:
            learner.message = ""
            self.log.info("responds again", extra={"learner": learner.id})
            self.handle(_ready_event(learner, beat.task_id if beat.activity in _TASK_ACTIVITIES else ""))
        self._note_activity(learner, age)

    def _note_progress(self, learner: Learner, activity: str, beat: pb.Heartbeat, age: float) -> None:
        at = self.clock() - age
        # The attempt is left out, because with masks the same training continues under a new one.
        task = beat.task_id.rpartition("/")[0]
        self.progress.note(learner.id, activity, at, task, min(1.0, max(0.0, beat.progress)))
        if beat.advanced:
            self.progress.advanced(learner.id, at)
        is_long = self.progress.task_seconds(learner.id, at) >= LONG_WORK_SECONDS
        learner.has_long_task = is_long and not learner.unresponsive and self.waits_for_work()

    def _note_activity(self, learner: Learner, age: float = 0.0) -> None:
        if not self.hides_activity:  # the times of evaluators, too, would show how long rounds take
            self.activities.note(learner.id, learner.activity, self.clock() - age)

    def connected(self, *, evaluators: bool) -> int:
        """Number of evaluators, or of learners that train, that have a stream."""
        return len(self._evaluators) if evaluators else len(self._streams) - len(self._evaluators)

    def is_connected(self, learner: Learner) -> bool:
        return learner.id in self._streams

    def has_stream(self, name: str) -> bool:
        return name in self._streams

    def send(self, learner: str, task: pb.Task) -> None:
        """Send a task to a learner. Nothing is sent to one without a stream, which receives its task when it opens
        one."""
        stream = self._streams.get(learner)
        if stream is not None:
            task.counted = self.membership.counted.get(learner, "")
            stream.outbox.put_nowait(task)

    def send_all(self, task_for: Callable[[str], pb.Task]) -> None:
        for learner, stream in self._streams.items():
            stream.outbox.put_nowait(task_for(learner))

    # ---- leaving

    def close_stream(self, stream: TaskStream) -> None:
        """Close a stream whose connection was lost. The learner can return until its lease ends."""
        if self._streams.get(stream.learner.id) is stream:
            self._remove_stream(stream.learner)
            self.log.info("connection closed", extra={"learner": stream.learner.id})
            if self.results.outcome is None and not self.hides_activity:
                self.activities.note(stream.learner.id, "Lost", self.clock())
            self.handle(m.LearnerDisconnected(stream.learner.id))

    def leave(self, learner: Learner, error: str, reason: int = pb.LEAVE_REASON_UNSPECIFIED) -> None:
        """End the lease of a learner that was stopped or cannot take part."""
        if error:
            learner.departure = LearnerState.REFUSED if error.startswith(POLICY_REFUSAL) else LearnerState.FAILED
            self.log.error("learner failed: %s", error, extra={"learner": learner.id})
            self._mark_lost(learner, error)
        else:
            learner.departure = _DEPARTURES.get(reason, LearnerState.LEFT)
            learner.has_left = reason in (pb.LEAVE_REASON_LEFT, pb.LEAVE_REASON_DECLINED)
            if reason:
                learner.delivers()  # An earlier error is not why it is away.
            self.log.info(learner.departure.lower(), extra={"learner": learner.id})
            self._end_lease(learner, "", "Left")
            self.progress.left(learner.id)

    def end_expired(self) -> None:
        for learner in self.registry.expired(self.clock()):
            # A learner that has restarted is silent while it loads its data, and joins again afterwards.
            is_loading = self.progress.is_doing(learner.id, LearnerActivity.LOADING)
            why = f"no message for more than {self.registry.patience(learner):g} s"
            self._mark_lost(learner, why, keeps_working=is_loading)

    def renew_outdated(self) -> None:
        """End the leases of learners whose parameters have changed, so that they join again with the new ones."""
        for learner in self.registry.outdated():
            self._end_lease(learner, "its parameters have changed", "Lost")

    def require_capabilities(self, needs: Sequence[Need]) -> None:
        """Set the capabilities that learners must have. If there are new ones, all learners must join again, and those
        without them are refused."""
        new_capabilities = {need.capability for need in needs} - {need.capability for need in self.needs}
        self.needs = needs
        if new_capabilities:
            self.renew_all("the features that learners must support have changed")

    def renew_all(self, why: str) -> None:
        """End all leases, so that all learners join again."""
        for learner in self.registry.present():
            self._end_lease(learner, why, "Lost")

    def drop(self, learner: Learner, lease: str) -> None:
        """End the lease of a learner that has lost its connection before it was ready. It joins again when it
        returns."""
        if learner.lease == lease:
            self._end_lease(learner, "", "Lost")

    def end_revoked(self, revoked: Collection[str]) -> None:
        """End the leases of revoked learners. They cannot join again."""
        known_learners = [self.registry.learners[name] for name in revoked if name in self.registry.learners]
        for learner in known_learners:
            if learner.lease:
                self._end_stream(learner, StreamRefusedError(f"{learner.id} is listed in spec.security.revoked"))
                self._mark_lost(learner, "listed in spec.security.revoked")

    def end_removed(self) -> None:
        """End the leases of learners whose group was removed, or has become too small for them."""
        for learner in self.registry.removed():
            message = f"{learner.id} is no longer a member of the federation"
            self._end_stream(learner, StreamRefusedError(message))
            self._mark_lost(learner, message)

    def take_input_names(self, learner: str) -> None:
        """Make the input names of this learner the federation's, because version 0 is made from its model."""
        if learner in self.registry.learners:
            self.model_format.take_input_names(self.registry.learners[learner].input_names)

    def refuse_other_models(self) -> None:
        """Refuse the learners whose layout or input names differ from those of the model that the federation now
        has."""
        self._refuse_mismatched(
            sorted(self.registry.present(), key=lambda learner: (learner.evaluator, learner.group, learner.ordinal))
        )

    def _refuse_mismatched(self, learners: Iterable[Learner]) -> None:
        """Refuse the learners whose model differs from the federation's, and record the input names of the others."""
        for learner in learners:
            if message := self._mismatch(learner):
                learner.departure = LearnerState.REFUSED
                self._end_stream(learner, StreamRefusedError(message))
                self._mark_lost(learner, message)
            else:
                self._note_declared(learner)
                self._add_input_names(learner)

    def _add_input_names(self, learner: Learner) -> bool:
        """Extend the federation's input names by those of an accepted learner, and return whether any were added.

        The federation may lack names, because version 0 can come from a learner or a file without them. Evaluators add
        no names.
        """
        before = self.model_format.input_names
        if not learner.evaluator:
            self.model_format.take_input_names(before.extended_by(learner.input_names))
        if learner.input_names == self.model_format.input_names:
            learner.input_names = self.model_format.input_names  # one object for all, as for layouts
        learner.compared_kinds = learner.input_names.lists.keys()
        return self.model_format.input_names is not before

    def _note_declared(self, learner: Learner) -> None:
        """Keep the learner's description of the model in `declared`, unless there already is one."""
        if self.declared is None and learner.layout is not None:
            self.declared = learner.layout, learner.unsent

    def _mismatch(self, learner: Learner) -> str | None:
        """Return how a learner's model differs from the federation's, or None if they match or one is unknown."""
        if self.model_format.layout is None:
            return None
        # Names come first: a missing column also changes the layout, and its name says more than a shape.
        if differences := self.model_format.input_names.difference(learner.input_names):
            return "this learner has other input names than the federation: " + "; ".join(differences)
        return self._layout_mismatch(learner)

    def _layout_mismatch(self, learner: Learner) -> str | None:
        """Return how a learner's tensors differ from the federation's, or None if they match or are not known yet.

        If the learner only has other names for the same tensors, these are recorded in `learner.own_names`.
        """
        expected = self.model_format.layout
        unsent = self.model_format.unsent
        if expected is None or learner.layout is None:
            return None
        layout, own_unsent = learner.unsent.agreed(learner.layout, without_ties=self.model_format.without_ties)
        learner.own_names = {}
        all_tensors_are_sent = not unsent and not own_unsent
        if layout.digest == expected.digest and all_tensors_are_sent:
            return None

        # Wrappers such as torch.compile rename tensors. This maps the learner's names to the federation's.
        renames = counterparts(own_unsent.names(layout), unsent.names(expected))
        if renames:
            # The file of frozen tensors and the encryption of a swarm depend on the names.
            if unsent.frozen or self.model_format.transport.scheme.facts.learners_merge:
                own_name, wanted_name = min(renames.items())
                return f"this learner has tensor '{own_name}' for the federation's '{wanted_name}'; {_WRAPPERS_REMEDY}"
            learner.own_names = {wanted_name: own_name for own_name, wanted_name in renames.items()}
            ties = {renames.get(name, name): renames.get(tied_to, tied_to) for name, tied_to in own_unsent.ties.items()}
            layout = renamed(layout, renames)
            own_unsent = replace(own_unsent, ties=ties)

        differences = unsent.difference(own_unsent) or expected.difference(layout)
        if not differences:
            return None

        if learner.framework in _TORCH_FRAMEWORKS and _shapes(layout, own_unsent) == _shapes(expected, unsent):
            differences = [*differences, _ROLES_REMEDY]
        elif layout.trains_16_bits and not expected.trains_16_bits:
            differences = [_IN_FLOAT32_REMEDY, differences[0]]
        elif learner.has_widened and expected.trains_16_bits:
            differences = [_IN_16_BITS_REMEDY, differences[0]]
        return _OTHER_LAYOUT + "; ".join(differences)

    def _mark_lost(self, learner: Learner, why: str, *, keeps_working: bool = False) -> None:
        self.log.warning("lost: %s", why, extra={"learner": learner.id})
        self._end_lease(learner, why, "Lost", keeps_working=keeps_working)

    def _end_lease(self, learner: Learner, message: str, activity: str, *, keeps_working: bool = False) -> None:
        """End a learner's lease and its stream, and tell the state machine that the learner is lost."""
        self.registry.end(learner, message, activity)
        if not keeps_working:
            self.progress.lost(learner.id, self.clock())
        self._note_activity(learner)
        self._end_stream(learner, LeaseEndedError(message))
        self.handle(_lost_event(learner))

    def _end_stream(self, learner: Learner, why: Exception) -> None:
        if (stream := self._remove_stream(learner)) is not None:
            stream.outbox.put_nowait(why)

    def _remove_stream(self, learner: Learner) -> TaskStream | None:
        self._evaluators.discard(learner.id)
        return self._streams.pop(learner.id, None)


def _shapes(layout: Layout, unsent: UnsentTensors) -> dict[str, tuple[str, tuple[int, ...]]]:
    """Return the dtype and shape of each sent or frozen tensor by name, leaving out the duplicates of tied tensors."""
    tensors = list(layout.tensors)
    if unsent.frozen:
        tensors += unsent.frozen.layout.tensors
    return {tensor.name: (tensor.dtype, tensor.shape) for tensor in tensors if tensor.name not in unsent.ties}


def _ready_event(
    learner: Learner, running: str, kept: Iterable[str] = (), opened: Iterable[pb.OpenedRounds] = ()
) -> m.Event:
    """Return the event that says that a learner or an evaluator is ready, with the tasks that it has."""
    if learner.evaluator:
        return m.EvaluatorReady(learner.id, running)
    rounds = tuple(m.OpenedRounds(range(each.first, each.last + 1), frozenset(each.contributors)) for each in opened)
    return m.LearnerReady(
        learner.id, tuple(kept), running, learner.train_examples, rounds, learner.declines_fine_tuning
    )


def _lost_event(learner: Learner) -> m.Event:
    """Return the event that says that a learner or an evaluator is lost."""
    return m.EvaluatorLost(learner.id) if learner.evaluator else m.LearnerLost(learner.id)
