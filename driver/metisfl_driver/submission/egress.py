"""Finds out whether learners' pods could reach a package index. No policy is ever changed."""

import json
from collections.abc import Mapping

from metisfl.spec import Federation
from metisfl.variables import OperatorVariable
from metisfl_driver.cluster.access import Cluster, Json
from metisfl_driver.cluster.pod_runtime import operator_variables, readable
from metisfl_operator import names
from metisfl_operator.resources.egress_rules import limits_egress, lists_port

_HTTPS = 443
_EVERYWHERE = ("0.0.0.0/0", "::/0")


def restriction(cluster: Cluster, federation: Federation) -> str | None:
    """Return the names of the policies that keep learners from using HTTPS to any address, or None.

    Policies that the user may not read are not found. Raises ClusterError.
    """
    existing = readable(cluster, f"/apis/networking.k8s.io/v1/namespaces/{cluster.namespace}/networkpolicies") or []
    policies = {f"NetworkPolicy {policy['metadata']['name']}": policy["spec"] for policy in existing}
    settings = json.loads(operator_variables(cluster).get(OperatorVariable.NETWORK_POLICIES) or "{}")
    if (rules := settings.get("learnerEgress")) is not None:
        policies["the operator's networkPolicies.restrictLearnerEgress"] = {"policyTypes": ["Egress"], "egress": rules}
    return restricted_by(policies, federation)


def restricted_by(policies: Mapping[str, Json], federation: Federation) -> str | None:
    """Return the names of the policies that keep a group's pods from using HTTPS; None if there are none.

    `policies` has the specs of NetworkPolicies by their names. A pod may do what any policy that selects it allows.
    """
    for group in federation.spec.learner_groups:
        labels = {**group.pod_labels, **names.labels(federation.metadata.name, names.LEARNER, group.name)}
        egress_policies = {name: spec for name, spec in policies.items() if limits_egress(spec, labels)}
        rules = [rule for spec in egress_policies.values() for rule in spec.get("egress", ())]
        if group.pods and egress_policies and not any(map(_allows_https, rules)):
            return " and ".join(egress_policies)
    return None


def _allows_https(rule: Json) -> bool:
    """Return whether an egress rule allows HTTPS to any address. A rule without peers or ports allows all of them."""
    peers = rule.get("to")
    ports = rule.get("ports")
    anywhere = not peers or any(peer.get("ipBlock", {}).get("cidr") in _EVERYWHERE for peer in peers)
    return anywhere and (not ports or lists_port(rule, _HTTPS, "TCP"))
