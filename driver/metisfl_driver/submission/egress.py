"""Finds out whether learners' pods could reach a package index. No policy is ever changed."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping

from metisfl.federation.names import LABEL_FEDERATION
from metisfl.spec import API_GROUP, Federation
from metisfl.variables import OperatorVariable
from metisfl_driver.cluster.access import Cluster, Json, RefusedError

_HTTPS = 443
_EVERYWHERE = ("0.0.0.0/0", "::/0")
_OPERATORS = {"labelSelector": "app.kubernetes.io/name=metisfl-operator"}


def restriction(cluster: Cluster, federation: Federation) -> str | None:
    """Return the names of the policies that keep learners from using HTTPS to any address, or None.

    Policies that the user may not read are not found. Raises ClusterError.
    """
    policies = _list_objects(cluster, f"/apis/networking.k8s.io/v1/namespaces/{cluster.namespace}/networkpolicies")
    existing = {f"NetworkPolicy {policy['metadata']['name']}": policy["spec"] for policy in policies}
    operators = _list_objects(cluster, "/apis/apps/v1/deployments", _OPERATORS)
    return restricted_by({**existing, **_operator_policy(operators, cluster.namespace)}, federation)


def restricted_by(policies: Mapping[str, Json], federation: Federation) -> str | None:
    """Return the names of the policies that keep a group's pods from using HTTPS; None if there are none.

    `policies` has the specs of NetworkPolicies by their names. A pod may do what any policy that selects it allows.
    """
    for group in federation.spec.learner_groups:
        labels = {
            **group.pod_labels,
            "app.kubernetes.io/name": "metisfl",
            "app.kubernetes.io/part-of": "metisfl",
            "app.kubernetes.io/managed-by": "metisfl-operator",
            "app.kubernetes.io/component": "learner",
            "app.kubernetes.io/instance": federation.metadata.name,
            LABEL_FEDERATION: federation.metadata.name,
            f"{API_GROUP}/group": group.name,
        }
        egress_policies = {
            name: spec
            for name, spec in policies.items()
            if "Egress" in spec.get("policyTypes", ()) and _selects(spec.get("podSelector", {}), labels)
        }

        rules = [rule for spec in egress_policies.values() for rule in spec.get("egress", ())]
        if group.pods and egress_policies and not any(map(_allows_https, rules)):
            return " and ".join(egress_policies)
    return None


def _operator_policy(deployments: Iterable[Json], namespace: str) -> dict[str, Json]:
    """Return the policy that an operator will create for the learners, by a name for messages.

    The result is empty unless one of the `deployments` serves `namespace` and limits the learners' egress.
    """
    for deployment in deployments:
        container = deployment["spec"]["template"]["spec"]["containers"][0]
        variables = {variable["name"]: variable.get("value", "") for variable in container.get("env", ())}
        served_namespaces = variables.get(OperatorVariable.NAMESPACES)
        rules = json.loads(variables.get(OperatorVariable.NETWORK_POLICIES) or "{}").get("learnerEgress")
        serves_namespace = not served_namespaces or namespace in served_namespaces.split(",")
        if rules is not None and serves_namespace:
            return {
                "the operator's networkPolicies.restrictLearnerEgress": {"policyTypes": ["Egress"], "egress": rules}
            }
    return {}


def _list_objects(cluster: Cluster, path: str, query: Mapping[str, str] | None = None) -> list[Json]:
    """Return the objects of a collection, or an empty list if the request is refused."""
    try:
        items: list[Json] = cluster.get(path, query)["items"]
    except RefusedError:
        return []
    return items


def _selects(selector: Json, labels: Mapping[str, str]) -> bool:
    """Return whether a Kubernetes label selector matches these labels."""
    has_labels = selector.get("matchLabels", {}).items() <= labels.items()
    return has_labels and all(
        _matches_expression(expression, labels) for expression in selector.get("matchExpressions", ())
    )


def _matches_expression(expression: Json, labels: Mapping[str, str]) -> bool:
    """Whether the labels satisfy one entry of a selector's matchExpressions."""
    key = expression["key"]
    match expression["operator"]:
        case "In":
            return labels.get(key) in expression.get("values", ())
        case "NotIn":
            return labels.get(key) not in expression.get("values", ())
        case "Exists":
            return key in labels
        case _:
            return key not in labels


def _allows_https(rule: Json) -> bool:
    """Return whether an egress rule allows HTTPS to any address. A rule without peers or ports allows all of them."""
    peers = rule.get("to")
    ports = rule.get("ports")
    anywhere = not peers or any(peer.get("ipBlock", {}).get("cidr") in _EVERYWHERE for peer in peers)
    return anywhere and (not ports or any(map(_covers_https, ports)))


def _covers_https(port: Json) -> bool:
    """Return whether a port or range of ports in an egress rule includes TCP port 443."""
    first_port = port.get("port", _HTTPS)
    in_range = isinstance(first_port, int) and first_port <= _HTTPS <= port.get("endPort", first_port)
    return in_range and port.get("protocol", "TCP") == "TCP"
