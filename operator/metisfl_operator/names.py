"""Names, labels and paths of a federation's objects. The command line shares some of them."""

from metisfl.federation.names import AGGREGATOR as AGGREGATOR
from metisfl.federation.names import LABEL_FEDERATION as LABEL_FEDERATION
from metisfl.federation.names import bootstrap_secret as bootstrap_secret
from metisfl.federation.names import controller_name as controller_name
from metisfl.federation.names import logs_secret as logs_secret
from metisfl.federation.names import token_secret as token_secret
from metisfl.spec import API_GROUP
from metisfl.spec.security import TlsSpec

FIELD_MANAGER = "metisfl-operator"

LABEL_INSTANCE = "app.kubernetes.io/instance"
LABEL_GROUP = f"{API_GROUP}/group"
LABEL_COMPONENT = "app.kubernetes.io/component"
LABEL_MANAGED_BY = "app.kubernetes.io/managed-by"
WITHOUT_FEDERATION = f"!{LABEL_FEDERATION}"
"""The label selector for objects that belong to no federation."""

CONTROLLER = "controller"
LEARNER = "learner"
PROJECT = "metisfl-project"
"""The init container that prepares a submitted project."""

GRPC_PORT = 50051
HTTP_PORT = 8080

CONFIG_FILE = "federation.json"
PLAN_FILE = "partition-plan.json"
FINGERPRINT_KEY = "fingerprint-key"


def exposure_name(federation: str) -> str:
    """Return the name of the Service, Ingress or TLSRoute through which sites reach the controller."""
    return f"{federation}--sites"


def all_learners_name(federation: str) -> str:
    """Return the name of objects that apply to the learners of all groups.

    It cannot collide with the objects of a group, because no group's name begins with a hyphen.
    """
    return f"{federation}--learners"


def learners_name(federation: str, group: str) -> str:
    """Return the name of a learner group's StatefulSet. Its pods have this name followed by their ordinal."""
    return f"{federation}-{group}"


def root_secret(federation: str) -> str:
    """Return the name of the Secret with the federation's root certificate and its key."""
    return f"{federation}-ca"


def pull_secret(federation: str) -> str:
    """Return the name of the Secret with the operator's credentials for the default images."""
    return f"{federation}--pull"


def issuer_secret(federation: str, tls: TlsSpec) -> str:
    """Return the name of the Secret with the authority that signs learners' certificates."""
    return tls.secret.client_issuer if tls.secret else f"{federation}-client-issuer"


def server_secret(federation: str, tls: TlsSpec) -> str:
    """Return the name of the Secret with the controller's certificate and key."""
    return tls.secret.server if tls.secret else f"{federation}-controller-tls"


def endpoint(federation: str, namespace: str) -> str:
    """host:port of the controller's gRPC server, for pods in the cluster."""
    return f"{controller_name(federation)}.{namespace}.svc:{GRPC_PORT}"


def controller_api(federation: str) -> str:
    """URL of the controller's REST API, for pods in the same namespace."""
    return f"http://{controller_name(federation)}:{HTTP_PORT}"


def selector_labels(federation: str, component: str, group: str | None = None) -> dict[str, str]:
    """Labels that select a workload's pods. They must never change, because a StatefulSet's selector cannot."""
    labels = {LABEL_FEDERATION: federation, LABEL_COMPONENT: component}
    return labels if group is None else labels | {LABEL_GROUP: group}


def labels(federation: str, component: str, group: str | None = None) -> dict[str, str]:
    """All labels of an object that belongs to a federation."""
    return {
        "app.kubernetes.io/name": "metisfl",
        LABEL_INSTANCE: federation,
        "app.kubernetes.io/part-of": "metisfl",
        LABEL_MANAGED_BY: FIELD_MANAGER,
        **selector_labels(federation, component, group),
    }
