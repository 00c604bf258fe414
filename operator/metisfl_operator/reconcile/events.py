"""Determines which changes of conditions create an Event, and counts repeated Events."""

from collections.abc import Iterable
from dataclasses import dataclass

from metisfl.api import FederationState
from metisfl.spec.status import Condition, ConditionStatus, ConditionType
from metisfl_operator.api_server.kube import Kube, KubeError
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.resources.metadata import Manifest

NORMAL = "Normal"
WARNING = "Warning"

# Intermediate states. Only the changes that follow them are reported.
_QUIET = {
    Reason.STARTING,
    Reason.IN_PROGRESS,
    Reason.NOT_FAILED,
    Reason.NOT_SUSPENDED,
    Reason.SCALED_DOWN,
    Reason.DELIVERING,
    Reason.NOTHING_TO_DELIVER,
    Reason.MUTUAL_TLS,
    Reason.RELEASING_QUOTA,
    Reason.NO_QUOTA_NEEDED,
}
_ENDS = {Reason.COMPLETED, Reason.FAILED}
_EXPECTED = {Reason.SUSPENDED, Reason.EXPIRED, Reason.SERVING, Reason.ALL_CONNECTED, Reason.WAITING_FOR_SITES}
_EXPECTED |= {Reason.QUEUED, Reason.ADMITTED, Reason.SITES_AWAY, Reason.WAITING_FOR_GATEWAY}


@dataclass(frozen=True)
class Notice:
    """An Event to create: type Normal or Warning, a reason and a message."""

    kind: str
    reason: str
    message: str


def notices(old: Iterable[Condition], new: Iterable[Condition]) -> list[Notice]:
    """Return a notice for each reason that occurs in the `new` conditions and not in the `old` ones.

    A cause that affects several conditions, at once or later, is therefore only reported once.
    """
    old_reasons = {condition.reason for condition in old}
    notices_by_reason: dict[str, Notice] = {}
    for condition in new:
        if condition.reason not in old_reasons and not _is_not_reported(condition):
            notices_by_reason.setdefault(
                condition.reason, Notice(_event_type(condition), condition.reason, condition.message)
            )
    return list(notices_by_reason.values())


def record(kube: Kube, manifest: Manifest) -> None:
    """Create the Event. If the same Event exists, only its count and time are updated. Raises KubeError."""
    try:
        kube.create(manifest)
    except KubeError as error:
        if error.code != 409:
            raise
        before = kube.get("Event", manifest["metadata"]["namespace"], manifest["metadata"]["name"])
        if before is not None:
            kube.overwrite(seen_again(before, manifest))


def seen_again(before: Manifest, manifest: Manifest) -> Manifest:
    """Return the patch that updates the time of the existing Event `before`, and increases its count."""
    return {
        **{key: manifest[key] for key in ("apiVersion", "kind", "metadata", "lastTimestamp")},
        "count": int(before.get("count") or 1) + 1,
    }


def _is_not_reported(condition: Condition) -> bool:
    """Return whether a new reason of this condition should cause no Event."""
    match condition.type, condition.status:
        case ConditionType.PROGRESSING, ConditionStatus.TRUE:
            # Of waiting for learners, training and evaluating, only the start of training is reported.
            return condition.reason != FederationState.TRAINING
        case ((ConditionType.PROGRESSING | ConditionType.COMPLETE), ConditionStatus.FALSE) if condition.reason in _ENDS:
            # Reported by the condition that becomes true, with the controller's reason.
            return True
    return condition.reason in _QUIET


def _event_type(condition: Condition) -> str:
    if condition.type in (ConditionType.FAILED, ConditionType.WARNINGS) or condition.reason == Reason.QUEUE_UNUSABLE:
        return WARNING
    if condition.status == ConditionStatus.TRUE or condition.reason in _EXPECTED:
        return NORMAL
    return WARNING
