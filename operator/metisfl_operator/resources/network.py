"""NetworkPolicies for a federation's pods.

They only have an effect if the cluster's network enforces them.
"""

from __future__ import annotations

from urllib.parse import urlsplit

from metisfl.spec import Federation
from metisfl.spec.aggregators import ParentSpec
from metisfl.spec.expose import ExposeType
from metisfl.spec.initial_model import InitialModelSpec
from metisfl_operator import names
from metisfl_operator.resources.metadata import Manifest, Owner, metadata
from metisfl_operator.settings import NetworkSettings

# Namespaces have no label with their name before Kubernetes 1.21, so the operator is selected by its own labels in any
# namespace.
_OPERATOR: Manifest = {
    "namespaceSelector": {},
    "podSelector": {"matchLabels": {"app.kubernetes.io/name": "metisfl-operator"}},
}

# In the same namespace, because a federation may get its initial model from another one.
_CONTROLLERS: Manifest = {
    "podSelector": {
        "matchLabels": {names.LABEL_MANAGED_BY: names.FIELD_MANAGER, names.LABEL_COMPONENT: names.CONTROLLER}
    }
}

# Servers on the node from which a pod gets the credentials of its ServiceAccount, by the scheme of spec.output.url.
_EKS_POD_IDENTITY = [("169.254.170.23/32", [80]), ("fd00:ec2::23/128", [80])]
"""docs.aws.amazon.com/eks/latest/userguide/pod-id-agent-setup.html"""
_GKE_METADATA = [("169.254.169.252/32", [987, 988]), ("169.254.169.254/32", [80, 8080])]
"""GKE Workload Identity; the second address with Dataplane V2."""
_CREDENTIALS_FROM = {"s3": _EKS_POD_IDENTITY, "s3a": _EKS_POD_IDENTITY, "gs": _GKE_METADATA}


def network_policies(owner: Owner, federation: Federation, settings: NetworkSettings) -> list[Manifest]:
    """One policy for the controller, and one for all learners."""
    controller_labels = names.selector_labels(owner.name, names.CONTROLLER)
    learner_labels = names.selector_labels(owner.name, names.LEARNER)
    grpc_sources = {} if _is_exposed(federation) else {"from": [{"podSelector": {"matchLabels": learner_labels}}]}
    dns_rule = {
        "ports": [{"port": port, "protocol": protocol} for port in settings.dns_ports for protocol in ("UDP", "TCP")]
    }
    learner_egress = None
    if settings.learner_egress is not None:
        to_controller = {"to": [{"podSelector": {"matchLabels": controller_labels}}], "ports": [_tcp(names.GRPC_PORT)]}
        learner_egress = [dns_rule, to_controller, *settings.learner_egress]
    return [
        _policy(
            owner,
            names.CONTROLLER,
            controller_labels,
            ingress=[
                {**grpc_sources, "ports": [_tcp(names.GRPC_PORT)]},
                {"from": [_OPERATOR, _CONTROLLERS, *settings.http_from], "ports": [_tcp(names.HTTP_PORT)]},
            ],
            egress=[
                dns_rule,
                *_output_egress(federation),
                *_tracking_egress(federation),
                *_initial_model_egress(federation.spec.initial_model),
                *_parent_egress(federation.spec.parent),
                *settings.controller_egress,
            ],
        ),
        _policy(owner, names.LEARNER, learner_labels, ingress=[], egress=learner_egress),
    ]


def _is_exposed(federation: Federation) -> bool:
    """Whether the controller is exposed. The source addresses of sites are unknown, and a load balancer or ingress may
    replace them."""
    expose = federation.spec.controller.expose
    exposed = expose.type is not ExposeType.CLUSTER_IP or expose.host is not None
    # Aggregators are in the pods of other federations' controllers.
    return exposed or any(group.external or group.aggregator for group in federation.spec.learner_groups)


def _output_egress(federation: Federation) -> list[Manifest]:
    """HTTPS to an object store, whose addresses are not known in advance, and to the source of its credentials."""
    output = federation.spec.output
    if output is None or output.url.startswith("file:"):
        return []
    servers = _CREDENTIALS_FROM.get(output.url.partition(":")[0], [])
    rules: list[Manifest] = [{"ports": [_tcp(443)]}]
    for cidr, ports in servers:
        rules.append({"to": [{"ipBlock": {"cidr": cidr}}], "ports": [_tcp(port) for port in ports]})
    return rules


def _tracking_egress(federation: Federation) -> list[Manifest]:
    tracking = federation.spec.tracking
    return [{"ports": [_tcp(_port_of(tracking.mlflow.url))]}] if tracking and tracking.mlflow else []


def _initial_model_egress(initial: InitialModelSpec) -> list[Manifest]:
    """Access to the source of the initial model."""
    if initial.url is not None:
        return [{"ports": [_tcp(_port_of(initial.url))]}]
    if initial.federation is not None:
        pods = {"podSelector": {"matchLabels": names.selector_labels(initial.federation, names.CONTROLLER)}}
        return [{"to": [pods], "ports": [_tcp(names.HTTP_PORT)]}]
    return []


def _port_of(url: str) -> int:
    default = 443 if url.startswith("https:") else 80
    try:
        return urlsplit(url).port or default
    except ValueError:
        # The controller reports the invalid URL.
        return default


def _parent_egress(parent: ParentSpec | None) -> list[Manifest]:
    """Return the rule that lets the aggregator in the controller's pod reach its parent."""
    if parent is None:
        return []
    pods = {"podSelector": {"matchLabels": names.selector_labels(parent.federation, names.CONTROLLER)}}
    return [{"to": [pods], "ports": [_tcp(names.GRPC_PORT)]}]


def _policy(
    owner: Owner, component: str, selector: Manifest, ingress: list[Manifest], egress: list[Manifest] | None
) -> Manifest:
    """Return a NetworkPolicy. Without `egress`, it allows all outgoing connections."""
    name = names.controller_name(owner.name) if component == names.CONTROLLER else names.all_learners_name(owner.name)
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": metadata(owner, name, names.labels(owner.name, component)),
        "spec": {
            "podSelector": {"matchLabels": selector},
            "policyTypes": ["Ingress"] if egress is None else ["Ingress", "Egress"],
            "ingress": ingress,
            **({} if egress is None else {"egress": egress}),
        },
    }


def _tcp(port: int) -> Manifest:
    return {"port": port, "protocol": "TCP"}
