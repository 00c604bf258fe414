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
    policies = _listed(cluster, f"/apis/networking.k8s.io/v1/namespaces/{cluster.namespace}/networkpolicies")
    existing = {f"NetworkPolicy {each['metadata']['name']}": each["spec"] for each in policies}
    operators = _listed(cluster, "/apis/apps/v1/deployments", _OPERATORS)
    return restricted_by({**existing, **_of_operators(operators, cluster.namespace)}, federation)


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
        limiting = {
            name: spec
            for name, spec in policies.items()
            if "Egress" in spec.get("policyTypes", ()) and _selects(spec.get("podSelector", {}), labels)
        }
        rules = [rule for spec in limiting.values() for rule in spec.get("egress", ())]
        if group.pods and limiting and not any(map(_allows_https, rules)):
            return " and ".join(limiting)
    return None


def _of_operators(deployments: Iterable[Json], namespace: str) -> dict[str, Json]:
    """The policy that the operator will create for the learners, if it limits their egress."""
    for deployment in deployments:
        container = deployment["spec"]["template"]["spec"]["containers"][0]
        variables = {each["name"]: each.get("value", "") for each in container.get("env", ())}
        served_namespaces = variables.get(OperatorVariable.NAMESPACES)
        rules = json.loads(variables.get(OperatorVariable.NETWORK_POLICIES) or "{}").get("learnerEgress")
        if rules is not None and (not served_namespaces or namespace in served_namespaces.split(",")):
            return {
                "the operator's networkPolicies.restrictLearnerEgress": {"policyTypes": ["Egress"], "egress": rules}
            }
    return {}


def _listed(cluster: Cluster, path: str, query: Mapping[str, str] | None = None) -> list[Json]:
    try:
        items: list[Json] = cluster.get(path, query)["items"]
    except RefusedError:
        return []
    return items


def _selects(selector: Json, labels: Mapping[str, str]) -> bool:
    has_labels = selector.get("matchLabels", {}).items() <= labels.items()
    return has_labels and all(_holds(expression, labels) for expression in selector.get("matchExpressions", ()))


def _holds(expression: Json, labels: Mapping[str, str]) -> bool:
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
    peers = rule.get("to")
    ports = rule.get("ports")
    anywhere = not peers or any(peer.get("ipBlock", {}).get("cidr") in _EVERYWHERE for peer in peers)
    return anywhere and (not ports or any(map(_covers_https, ports)))


def _covers_https(port: Json) -> bool:
    first = port.get("port", _HTTPS)
    in_range = isinstance(first, int) and first <= _HTTPS <= port.get("endPort", first)
    return in_range and port.get("protocol", "TCP") == "TCP"
