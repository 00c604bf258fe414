"""NetworkPolicies for a federation's pods.

They only have an effect if the cluster's network enforces them.
"""

from collections.abc import Iterable, Sequence
from urllib.parse import urlsplit

from metisfl.spec import Federation
from metisfl.spec.aggregators import ParentSpec
from metisfl.spec.expose import ExposeType
from metisfl.spec.initial_model import InitialModelSpec
from metisfl_operator import names
from metisfl_operator.resources.egress_rules import limits_egress, lists_port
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
    dns_rule = _to_dns(settings)
    learner_egress = None
    if settings.learner_egress is not None:
        learner_egress = [dns_rule, _to_controller(owner.name), *settings.learner_egress]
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


def policies_for_isolated_learners(
    owner: Owner, manifests: Iterable[Manifest], other_policies: Sequence[Manifest], settings: NetworkSettings
) -> list[Manifest]:
    """Return the policies that let learners reach their controller and DNS if `other_policies` limit their egress.

    They only select the groups among `manifests` that are already limited, because the others would lose all further
    access. If the namespace has its own rule for DNS, it is not widened.
    """
    if settings.learner_egress is not None or not settings.allow_isolated_learners:
        return []
    isolated, without_dns = [], []
    for pod in (manifest["spec"]["template"] for manifest in manifests if manifest["kind"] == "StatefulSet"):
        labels = pod["metadata"]["labels"]
        specs = [policy["spec"] for policy in other_policies if limits_egress(policy["spec"], labels)]
        if specs and labels[names.LABEL_COMPONENT] == names.LEARNER:
            isolated.append(labels[names.LABEL_GROUP])
            rules = [rule for spec in specs for rule in spec.get("egress", ())]
            if not any(lists_port(rule, port, "UDP") for rule in rules for port in settings.dns_ports):
                without_dns.append(labels[names.LABEL_GROUP])

    needs = [("to-controller", isolated, _to_controller(owner.name)), ("to-dns", without_dns, _to_dns(settings))]
    return [_egress_policy(owner, purpose, groups, rule) for purpose, groups, rule in needs if groups]


def _egress_policy(owner: Owner, purpose: str, groups: list[str], rule: Manifest) -> Manifest:
    selector = {
        "matchLabels": names.selector_labels(owner.name, names.LEARNER),
        "matchExpressions": [{"key": names.LABEL_GROUP, "operator": "In", "values": groups}],
    }
    name = f"{names.all_learners_name(owner.name)}-{purpose}"
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": metadata(owner, name, names.labels(owner.name, names.LEARNER)),
        "spec": {"podSelector": selector, "policyTypes": ["Egress"], "egress": [rule]},
    }


def _to_dns(settings: NetworkSettings) -> Manifest:
    return {
        "ports": [{"port": port, "protocol": protocol} for port in settings.dns_ports for protocol in ("UDP", "TCP")]
    }


def _to_controller(federation: str, port: int = names.GRPC_PORT) -> Manifest:
    pods = {"podSelector": {"matchLabels": names.selector_labels(federation, names.CONTROLLER)}}
    return {"to": [pods], "ports": [_tcp(port)]}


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
        return [_to_controller(initial.federation, names.HTTP_PORT)]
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
    return [] if parent is None else [_to_controller(parent.federation)]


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
