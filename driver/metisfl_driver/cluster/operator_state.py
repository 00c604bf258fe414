"""Tells from the operator's Deployments, and from the controller, whether a federation's status is current. Pure.

`deployments` is None where the user may not list them.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta

from metisfl.api import FederationDocument
from metisfl_driver.cluster.formatting import Json, since

SELECTOR = "app.kubernetes.io/name=metisfl-operator"
_USUAL_DELAY = timedelta(seconds=60)
"""A running operator shows a new round within this time."""


def is_absent(deployments: Sequence[Json] | None) -> bool:
    """Return whether the operator is installed, and is known to have no ready pod."""
    return bool(deployments) and not any(each.get("status", {}).get("readyReplicas") for each in deployments or ())


def advice(deployments: Sequence[Json] | None) -> list[str]:
    """Say what to do if no operator serves a federation. Installing it again could replace the values of a release."""
    if deployments is None:
        return [f"ask the cluster's administrator to check the operator: kubectl get pods -A -l {SELECTOR}"]
    if not deployments:
        return ["install the operator, or restore it with the tool that installed it; see docs/start/install.md"]
    places = [f"{each['metadata']['name']} -n {each['metadata']['namespace']}" for each in deployments]
    if is_absent(deployments):
        return [f"find out why the operator has no pod: kubectl describe deployment {place}" for place in places]
    return [f"see which namespaces the operator serves, and its errors: kubectl logs deploy/{each}" for each in places]


def staleness(
    federation: Json, deployments: Sequence[Json] | None, document: FederationDocument | None, now: datetime
) -> list[str]:
    """Return the lines that go before a status that may be out of date, with what the controller reports now."""
    status = federation.get("status", {})
    has_no_operator = deployments == [] or is_absent(deployments)
    if not status.get("conditions"):
        return []
    entries = federation["metadata"].get("managedFields", ())
    written = max((each.get("time", "") for each in entries if "f:status" in each.get("fieldsV1", {})), default="")

    report = []
    if document is not None and not document.state.final:
        members = document.learners or document.evaluators
        connected = sum(learner.connected for learner in members)
        is_old = bool(written) and now - datetime.fromisoformat(written) > _USUAL_DELAY
        has_other_round = "parent" not in federation["spec"] and document.current_round != status.get("currentRound", 0)
        if has_no_operator or connected != status.get("learners", {}).get("ready", 0) or (is_old and has_other_round):
            report = [f"{document.state.value}, round {document.current_round}, {connected} connected"]
    elif document is not None and not status.get("completionTime"):
        report = [document.state.value]
    if not (has_no_operator or report):
        return []

    cause = "No operator is running" if has_no_operator else "The operator has not caught up"
    age = f" It was written {since(written, now)} ago." if written else ""
    message = f": {document.message}" if document and document.message else ""
    return [
        f"{cause}, so the status below may be out of date.{age}",
        *(f"The controller now reports {facts}{message}" for facts in report),
        "",
    ]
