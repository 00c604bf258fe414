"""Names of a federation's objects that the operator and the command line share."""

from __future__ import annotations

from metisfl.spec import API_GROUP

LABEL_FEDERATION = f"{API_GROUP}/federation"
PLAN_ANNOTATION = f"{API_GROUP}/partition-plan"
"""On the claim of the controller's volume: the partition plan."""


def controller_name(federation: str) -> str:
    """The controller's StatefulSet, Service, ConfigMap and PersistentVolumeClaim."""
    return f"{federation}-controller"


def bootstrap_secret(federation: str, group: str) -> str:
    """The Secret with the certificate that learners of a group enrol with."""
    return f"{federation}-{group}-bootstrap"


def token_secret(federation: str) -> str:
    """The Secret with the token of the controller's REST API."""
    return f"{federation}-api-token"


def keep_controller_command(federation: str, namespace: str) -> str:
    """The command that starts a controller again after ttlSecondsAfterFinished. Its run does not continue."""
    patch = '{"spec":{"ttlSecondsAfterFinished":null}}'
    return f"kubectl patch mfed {federation} -n {namespace} --type merge -p '{patch}'"
