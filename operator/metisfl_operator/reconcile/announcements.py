"""Tells controllers which pods exist, and how they are. Each pod may enrol once for its learner's certificate."""

from collections.abc import Callable
from dataclasses import dataclass, field

from metisfl.api.pods import PodsReport
from metisfl.api.transport import ControllerApiError
from metisfl.spec import KIND
from metisfl_operator import names
from metisfl_operator.controller_api import ControllerApi
from metisfl_operator.reconcile import pods
from metisfl_operator.reconcile.observe import Observed
from metisfl_operator.resources.groups import instance_of
from metisfl_operator.resources.metadata import Owner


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
        if any(reference.get("uid") in stateful_set_uids for reference in pod["metadata"].get("ownerReferences", [])):
            learners[pods.learner_id(pod, owner.name)] = pod["metadata"]["uid"]
    return aggregators | learners


@dataclass
class Announcements:
    """Remembers what each controller was told, so that only changes are sent. After a restart, everything is sent
    again."""

    controllers: ControllerApi
    _sent: dict[tuple[str, str], tuple[int, object]] = field(default_factory=dict)
    """The controller's incarnation and what it was told, by the federation's UID and the topic."""

    def announce(self, owner: Owner, observed: Observed) -> str:
        """Tell the controller which learner pods exist, if it responds and does not know yet.

        Returns the error message, or an empty string if there was no error.
        """
        return self._send(owner, observed, "instances", instances(owner, observed), self.controllers.announce)

    def report(self, owner: Owner, observed: Observed, report: PodsReport) -> str:
        """Like `announce`, for the report on the pods."""
        return self._send(owner, observed, "pods", report, self.controllers.report_pods)

    def _send[Content](
        self,
        owner: Owner,
        observed: Observed,
        topic: str,
        content: Content,
        call: Callable[[str, str | None, Content], None],
    ) -> str:
        if observed.address is None or observed.document is None:
            self._sent.pop((owner.uid, topic), None)
            return ""
        current = (observed.document.incarnation, content)
        if self._sent.get((owner.uid, topic)) != current:
            try:
                call(observed.address, observed.token, content)
            except ControllerApiError as error:
                return str(error)
            self._sent[owner.uid, topic] = current
        return ""
