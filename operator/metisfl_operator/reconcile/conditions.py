"""Computes the conditions of a Federation from what was observed."""

from collections.abc import Iterable
from datetime import datetime

from metisfl.api import FederationState
from metisfl.display.warnings import warning_lines
from metisfl.display.work import work_status
from metisfl.federation.continuation import DURATION_GOES_ON, how_to_continue
from metisfl.federation.partitions import without_partitions
from metisfl.spec.status import MAX_MESSAGE_LENGTH, Condition, ConditionStatus, ConditionType, FederationStatus
from metisfl.text import plural, shortened
from metisfl_operator import names
from metisfl_operator.reconcile import pods
from metisfl_operator.reconcile.component_problems import causes_of_failure, component_problems, first
from metisfl_operator.reconcile.ending import Ending
from metisfl_operator.reconcile.evictions import eviction_warnings
from metisfl_operator.reconcile.lifecycle import Lifecycle
from metisfl_operator.reconcile.problem import Judgement
from metisfl_operator.reconcile.reasons import Reason, valid_reason
from metisfl_operator.reconcile.route import route_accepted
from metisfl_operator.reconcile.situation import Situation

_SHOWN_CAUSES = 5
_SHOWN_WARNINGS = 20
_NO_PROBLEM = (
    Reason.STARTING,
    Reason.ALL_CONNECTED,
    Reason.WAITING_FOR_SITES,
    Reason.SITES_AWAY,
    Reason.NO_PARTITION_LEFT,
)
_OWN_WARNINGS = (f"{Reason.EVICTED} ", f"{Reason.QUEUE_IGNORED}:", f"{Reason.LABEL_IGNORED}:")
_BEFORE_TRAINING = (FederationState.WAITING_FOR_LEARNERS, FederationState.INITIALISING)
_WHY_SCALED_DOWN = {
    Lifecycle.SUSPENDED: "while suspended",
    Lifecycle.QUEUED: "while queued",
    Lifecycle.STATE_LOST: "while the controller's state is lost",
}


def conditions(situation: Situation) -> list[Condition]:
    """All conditions, always in the same order."""
    learners = _learners_ready(situation)
    controller = _controller_available(situation)
    judgements = {
        ConditionType.CONTROLLER_AVAILABLE: controller,
        ConditionType.LEARNERS_READY: learners,
        ConditionType.PROGRESSING: _progressing(situation, controller, learners),
        ConditionType.SECURED: _secured(situation),
        ConditionType.SUSPENDED: _suspended(situation),
    }
    gateway = situation.federation.spec.controller.expose.gateway
    route = situation.observed.child("TLSRoute", names.exposure_name(situation.owner.name))
    if gateway and route:
        judgements[ConditionType.ROUTE_ACCEPTED] = route_accepted(route, gateway)
    if situation.queued:
        judgements[ConditionType.QUEUED] = situation.queued
    if situation.upgrade_available:
        judgements[ConditionType.UPGRADE_AVAILABLE] = situation.upgrade_available
    dated_conditions = [dated(kind, judgement, situation) for kind, judgement in judgements.items()]
    return [*dated_conditions, *model_delivered(situation), *_warnings(situation), *_outcome(situation)]


def blocked(
    generation: int, progressing: Judgement, queued: Judgement | None, previous: FederationStatus, now: datetime
) -> list[Condition]:
    """Return the conditions of a federation whose spec cannot be applied.

    Progressing is replaced by `progressing`, which says why, and Queued by `queued` if that is given. All other
    conditions stay as they were.
    """
    judgements = {}
    if queued:
        judgements[ConditionType.QUEUED] = queued
    judgements[ConditionType.PROGRESSING] = progressing
    unchanged = [condition for condition in previous.conditions if condition.type not in judgements]
    replacements = [_dated(kind, judgement, generation, previous, now) for kind, judgement in judgements.items()]
    return unchanged + replacements


def dated(kind: ConditionType, judgement: Judgement, situation: Situation) -> Condition:
    """Turn a judgement into a condition of this type, with the federation's generation and a transition time."""
    generation = situation.federation.metadata.generation or 0
    return _dated(kind, judgement, generation, situation.previous, situation.now)


def _dated(
    kind: ConditionType, judgement: Judgement, generation: int, previous: FederationStatus, now: datetime
) -> Condition:
    """Return the condition with its generation and its transition time, which only changes with the status."""
    status = ConditionStatus.TRUE if judgement.holds else ConditionStatus.FALSE
    before = find(previous.conditions, kind)
    since = before.last_transition_time if before and before.status == status else now.replace(microsecond=0)
    return Condition(
        type=kind,
        status=status,
        observed_generation=generation,
        last_transition_time=since,
        reason=judgement.reason,
        message=judgement.message[:MAX_MESSAGE_LENGTH] or judgement.reason,
    )


def find(among: Iterable[Condition], kind: ConditionType) -> Condition | None:
    return next((condition for condition in among if condition.type == kind), None)


def _controller_available(situation: Situation) -> Judgement:
    """Decide the condition ControllerAvailable: whether the controller responds and, if it does not, why."""
    observed = situation.observed
    owner = situation.owner
    if situation.loss is not None:
        return situation.loss
    if situation.stage is Lifecycle.SUSPENDED:
        return Judgement(False, Reason.SUSPENDED, "Suspended: the controller is scaled to zero and its volume is kept")
    if situation.stage is Lifecycle.QUEUED:
        return Judgement(False, Reason.QUEUED, _queued_message(situation))
    if situation.stage is Lifecycle.NOT_STARTED:
        return Judgement(False, Reason.FAILED, "The controller is scaled to zero, because the federation did not start")
    if situation.stage is Lifecycle.EXPIRED:
        ttl = situation.federation.spec.ttl_seconds_after_finished
        message = f"Removed {ttl} seconds after the end; the volume is kept, and commands start the controller again"
        return Judgement(False, Reason.EXPIRED, message)
    if situation.document is not None:
        where = names.endpoint(owner.name, owner.namespace)
        return Judgement(True, Reason.SERVING, f"Serving at {where}")
    problem = first(component_problems(situation, names.CONTROLLER))
    if problem:
        return Judgement(False, problem.reason, problem.message)
    if observed.no_answer:
        return Judgement(False, Reason.NO_ANSWER, observed.no_answer)
    return Judgement(False, Reason.STARTING, "The controller's pod is starting")


def _queued_message(situation: Situation) -> str:
    """Return why the federation waits in its queue, with a note if the wait counts towards its time limit."""
    message = situation.queued.message if situation.queued else "Queued"
    if situation.previous.start_time and situation.federation.spec.termination.max_duration_seconds:
        message += "; this time counts towards maxDurationSeconds, but not towards maxActiveSeconds"
    return message


def _learners_ready(situation: Situation) -> Judgement:
    """Decide the condition LearnersReady: whether all learners are connected and, if they are not, why."""
    left_out = without_partitions(situation.short_of_partitions)
    if not situation.stage.learners_run:
        scaled_down = f"Learners are scaled to zero {_WHY_SCALED_DOWN.get(situation.stage, 'after the end')}"
        if left_out:
            return Judgement(False, Reason.NO_PARTITION_LEFT, f"{scaled_down}; {left_out}")
        return Judgement(False, Reason.SCALED_DOWN, scaled_down)

    count_message = f"{situation.connected} of {situation.learners} learners are connected"
    problems = component_problems(situation, names.LEARNER)
    first_problem = first(problems)
    if first_problem:
        return Judgement(
            False, first_problem.reason, "; ".join([count_message, *pods.summary(problems, _SHOWN_CAUSES)])
        )
    if left_out:
        return Judgement(False, Reason.NO_PARTITION_LEFT, f"{count_message}; {left_out}")

    # Each absent external group accounts for one missing learner. Any other missing learner is still starting.
    if situation.connected + len(situation.absent) < situation.learners:
        return Judgement(False, Reason.STARTING, count_message)
    if situation.absent:
        return _absent_sites(situation, count_message)
    return Judgement(True, Reason.ALL_CONNECTED, count_message)


def _absent_sites(situation: Situation, count: str) -> Judgement:
    """Decide LearnersReady when an external group has no connected learner.

    The message distinguishes sites that are away from those that have never joined, which only the controller knows.
    """
    if situation.document is None and situation.previous.start_time is not None:
        return Judgement(False, Reason.STARTING, count)

    away = situation.away
    states = [f"{learner.id} has joined before and is now {(learner.state or 'away').lower()}" for learner in away]
    message_parts = [count, *shortened(states, _SHOWN_CAUSES)]
    groups_away = {learner.group for learner in away}
    never_joined = [group for group in situation.absent if group not in groups_away]
    if not never_joined:
        return Judgement(False, Reason.SITES_AWAY, "; ".join(message_parts))
    message_parts.append(f"no learner has joined from {', '.join(never_joined)}")
    message_parts.append(f"give each site its bundle: metisfl bundle {situation.owner.name} --group {never_joined[0]}")
    return Judgement(False, Reason.WAITING_FOR_SITES, "; ".join(message_parts))


def _progressing(situation: Situation, controller: Judgement, learners: Judgement) -> Judgement:
    """Decide the condition Progressing: whether the run advances and, if it does not, what stops it."""
    document = situation.document
    if situation.loss is not None:
        return situation.loss
    if situation.refused:
        first_problem = situation.refused[0]
        return Judgement(False, first_problem.reason, "; ".join(problem.message for problem in situation.refused))

    if situation.stage is Lifecycle.SUSPENDED:
        return Judgement(False, Reason.SUSPENDED, "spec.suspend is true")
    if situation.stage is Lifecycle.QUEUED:
        is_unusable = situation.queued is not None and situation.queued.reason == Reason.QUEUE_UNUSABLE
        return Judgement(False, Reason.QUEUE_UNUSABLE if is_unusable else Reason.QUEUED, _queued_message(situation))
    if situation.stage is not Lifecycle.RUNNING:
        failed = find(_outcome(situation), ConditionType.FAILED)
        if failed and failed.status == ConditionStatus.TRUE:
            return Judgement(False, Reason.FAILED, failed.message)
        return Judgement(False, Reason.COMPLETED, _completed(situation))

    # The federation should be running, so its controller or its learners may hold it up.
    if document is None:
        if controller.reason == Reason.STARTING:
            return Judgement(True, Reason.WAITING_FOR_CONTROLLER, controller.message)
        return Judgement(False, controller.reason, controller.message)
    if document.waiting_for and learners.reason not in _NO_PROBLEM:
        return Judgement(False, learners.reason, f"{document.message}; {learners.message}")
    learners_block_start = document.state in _BEFORE_TRAINING and learners.reason not in _NO_PROBLEM
    if learners.reason == Reason.EVICTED or learners_block_start:
        return Judgement(False, learners.reason, learners.message)

    unit = situation.federation.spec.protocol.type.unit
    total = f" of {document.max_rounds}" if document.max_rounds else ""
    message = document.message or f"{unit.capitalize()} {document.current_round}{total}"
    if work := work_status(document):
        message += f"; {work}"
    return Judgement(True, valid_reason(document.reason) or document.state.value, message)


def _completed(situation: Situation) -> str:
    """Return the message for a complete federation.

    If the run ended before `maxRounds`, the message also says which edit would continue it.
    """
    spec = situation.federation.spec
    ending = Ending.of(situation.document, situation.previous)
    can_be_continued = not spec.parent and spec.kind.facts.has_model
    if ending is None or not can_be_continued or ending.rounds >= spec.termination.max_rounds:
        return "The federation is complete"
    edit = how_to_continue(ending.reason, ending.rounds, spec.termination)
    return f"The federation is complete ({ending.reason}); to continue it, {edit}"


def _suspended(situation: Situation) -> Judgement:
    if situation.federation.spec.suspend:
        message = "spec.suspend is true"
        if situation.federation.spec.termination.max_duration_seconds is not None:
            message += f"; {DURATION_GOES_ON}"
        return Judgement(True, Reason.SUSPENDED, message)
    return Judgement(False, Reason.NOT_SUSPENDED, "spec.suspend is false")


def model_delivered(situation: Situation) -> list[Condition]:
    """Return the condition ModelDelivered in a list, which is empty if the spec has no output.

    If the controller does not respond, its last report is used.
    """
    if situation.federation.spec.output is None:
        return []
    output = situation.document.output if situation.document else None
    if output is None:
        last_reported = find(situation.previous.conditions, ConditionType.MODEL_DELIVERED)
        return [last_reported] if last_reported else []
    if output.message:
        delivered = Judgement(False, Reason.DELIVERY_FAILED, f"{output.url}: {output.message}")
    elif output.pending:
        delivered = Judgement(
            False, Reason.DELIVERING, f"Versions still to be copied to {output.url}: {output.pending}"
        )
    elif output.delivered is None:
        delivered = Judgement(False, Reason.NOTHING_TO_DELIVER, f"There is no model to copy to {output.url} yet")
    else:
        delivered = Judgement(True, Reason.DELIVERED, f"Version {output.delivered} was copied to {output.url}")
    return [dated(ConditionType.MODEL_DELIVERED, delivered, situation)]


def _warnings(situation: Situation) -> list[Condition]:
    """Return the condition Warnings in a list, which is empty if there are no warnings.

    If the controller does not respond, its last report is used.
    """
    if situation.document is None:
        previous = find(situation.previous.conditions, ConditionType.WARNINGS)
        reported_before = previous.message.splitlines() if previous else []
        lines = [line for line in reported_before if not line.startswith(_OWN_WARNINGS)]
    else:
        more = f": metisfl ui {situation.owner.name}"
        lines = shortened(warning_lines(situation.document.warnings), _SHOWN_WARNINGS, more)
    lines += [*eviction_warnings(situation), *situation.ignored_labels]
    if situation.queued and situation.queued.reason == Reason.QUEUE_IGNORED:
        lines.append(f"{Reason.QUEUE_IGNORED}: {situation.queued.message}")
    if not lines:
        return []
    reported = Judgement(True, Reason.WARNINGS_REPORTED, "\n".join(lines))
    return [dated(ConditionType.WARNINGS, reported, situation)]


def _secured(situation: Situation) -> Judgement:
    """Decide the condition Secured: whether TLS is enabled and no Secret has a problem."""
    for problem in situation.refused:
        if problem.subject.startswith("Secret "):
            return Judgement(False, problem.reason, problem.message)
    tls = situation.federation.spec.security.tls
    if not tls.enabled:
        return Judgement(
            False,
            Reason.TLS_DISABLED,
            "security.tls.mode is Disabled: traffic is not encrypted, and anyone who can reach the controller can join",
        )
    return Judgement(True, Reason.MUTUAL_TLS, "The controller and each learner have their own certificates")


def _outcome(situation: Situation) -> list[Condition]:
    """Return the conditions Complete and Failed.

    If the controller does not respond, its last report is used, with the generation it referred to.
    """
    document = situation.document
    kinds = (ConditionType.COMPLETE, ConditionType.FAILED)
    if document is None:
        last_reported = [find(situation.previous.conditions, kind) for kind in kinds]
        if all(last_reported):
            return [condition for condition in last_reported if condition]

    state = document.state if document else None
    message = (document.message if document else "") or "The run has ended"
    reported_reason = valid_reason(document.reason) if document else ""

    complete = Judgement(False, Reason.IN_PROGRESS, "The run has not ended")
    failed = Judgement(False, Reason.NOT_FAILED, "The run has not failed")
    if state is FederationState.COMPLETE:
        if left_out := without_partitions(situation.short_of_partitions):
            message = f"{message}; {left_out}"
        complete = Judgement(True, reported_reason or Reason.COMPLETED, message)
    elif state is FederationState.FAILED:
        complete = Judgement(False, Reason.FAILED, "The run has failed")
        failed = Judgement(True, reported_reason or Reason.FAILED, _with_causes(situation, message))
    return [dated(ConditionType.COMPLETE, complete, situation), dated(ConditionType.FAILED, failed, situation)]


def _with_causes(situation: Situation, message: str) -> str:
    """Return the controller's message about a failure, followed by the causes that only the pods show.

    The pods are deleted when the run ends, so a message that is already in the status is kept.
    """
    before = find(situation.previous.conditions, ConditionType.FAILED)
    if before and before.status == ConditionStatus.TRUE and before.message.startswith(message):
        return before.message
    return "; ".join([message, *pods.summary(causes_of_failure(situation, message), _SHOWN_CAUSES)])


def evaluators_message(situation: Situation) -> str:
    """Return a message that describes the evaluators' problems, or an empty string.

    No condition depends on them, because training does not wait for them.
    """
    problems = component_problems(situation, names.LEARNER, evaluators=True) if situation.stage.learners_run else []
    evaluators = situation.document.evaluators if situation.document else []
    missed = [
        f"{evaluator.id} did not evaluate {plural(evaluator.missed, 'version')}"
        for evaluator in evaluators
        if evaluator.missed
    ]
    return "; ".join([*pods.summary(problems, _SHOWN_CAUSES), *shortened(missed, _SHOWN_CAUSES)])
