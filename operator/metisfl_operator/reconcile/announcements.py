"""Tells controllers which pods exist, and how they are. Each pod may enrol once for its learner's certificate."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from metisfl.api.pods import PodsReport
from metisfl.api.transport import ControllerApiError
from metisfl.spec import KIND
from metisfl_operator import names
from metisfl_operator.controller_api import ControllerApi
from metisfl_operator.reconcile import pods
from metisfl_operator.reconcile.observe import Observed
from metisfl_operator.resources.groups import instance_of
from metisfl_operator.resources.metadata import Manifest, Owner


def instances(owner: Owner, observed: Observed) -> dict[str, str]:
    """Return the instance ID with which each learner may enrol, by learner ID.

    For a learner, this is the UID of its pod, which must belong to a StatefulSet of this federation. For an aggregator,
    it is the instance ID of its group's Federation.
    """
    aggregators = {
        name.removeprefix(f"{owner.name}-"): instance_of(child)
        for (kind, name), child in observed.children.items()
        if kind == KIND
    }
    stateful_set_uids = {
        child["metadata"]["uid"] for (kind, _), child in observed.children.items() if kind == "StatefulSet"
    }
    learners = {}
    for pod in observed.pods_of(names.LEARNER):
        if any(reference.get("uid") in stateful_set_uids for reference in _owner_references(pod)):
            learners[pods.learner_id(pod, owner.name)] = pod["metadata"]["uid"]
    return aggregators | learners


@dataclass
class Announcements:
    """Remembers what each controller was told, so that only changes are sent. After a restart, everything is sent
    again."""

    controllers: ControllerApi
    _announced: dict[str, tuple[int, dict[str, str]]] = field(default_factory=dict)
    _reported: dict[str, tuple[int, PodsReport]] = field(default_factory=dict)

    def announce(self, owner: Owner, observed: Observed) -> str:
        """Tell the controller which learner pods exist, if it responds and does not know yet.

        Returns the error message, or an empty string if there was no error.
        """
        if observed.address is None or observed.document is None:
            self._announced.pop(owner.uid, None)
            return ""
        current_instances = instances(owner, observed)
        announcement = (observed.document.incarnation, current_instances)
        if self._announced.get(owner.uid) == announcement:
            return ""
        try:
            self.controllers.announce(observed.address, observed.token, current_instances)
        except ControllerApiError as error:
            return str(error)
        self._announced[owner.uid] = announcement
        return ""

    def report(self, owner: Owner, observed: Observed, report: PodsReport) -> str:
        """Like `announce`, for the report on the pods."""
        if observed.address is None or observed.document is None:
            self._reported.pop(owner.uid, None)
            return ""
        current = (observed.document.incarnation, report)
        if self._reported.get(owner.uid) == current:
            return ""
        try:
            self.controllers.report_pods(observed.address, observed.token, report)
        except ControllerApiError as error:
            return str(error)
        self._reported[owner.uid] = current
        return ""


def _owner_references(manifest: Manifest) -> Iterable[Manifest]:
    references: list[Manifest] = manifest["metadata"].get("ownerReferences", [])
    return references
