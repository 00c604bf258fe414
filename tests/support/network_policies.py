"""Decides what NetworkPolicies allow, for tests in which no network enforces them."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network
from typing import Any

Json = dict[str, Any]


@dataclass(frozen=True)
class Peer:
    """One end of a connection. Only pods have a namespace."""

    address: str
    namespace: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    name: str = ""


def admits(policies: list[Json], direction: str, pod: Peer, peer: Peer, port: int, protocol: str = "TCP") -> bool:
    """A pod that no policy selects for this direction admits everything. Otherwise, one matching rule is enough."""
    applying = [
        each["spec"]
        for each in policies
        if each["metadata"]["namespace"] == pod.namespace
        and _selects(each["spec"]["podSelector"], pod.labels)
        and direction.capitalize() in each["spec"]["policyTypes"]
    ]
    side = {"ingress": "from", "egress": "to"}[direction]
    return not applying or any(
        (not rule.get(side) or any(_matches(entry, pod.namespace, peer) for entry in rule[side]))
        and (
            not rule.get("ports") or (port, protocol) in [(e["port"], e.get("protocol", "TCP")) for e in rule["ports"]]
        )
        for spec in applying
        for rule in spec.get(direction, ())
    )


def _matches(entry: Json, own_namespace: str, peer: Peer) -> bool:
    if "ipBlock" in entry:
        address, block = ip_address(peer.address), entry["ipBlock"]
        is_excepted = any(address in ip_network(each) for each in block.get("except", ()))
        return address in ip_network(block["cidr"]) and not is_excepted
    name = "kubernetes.io/metadata.name"
    namespaces = entry.get("namespaceSelector", {"matchLabels": {name: own_namespace}})
    return (
        bool(peer.namespace)
        and _selects(namespaces, {name: peer.namespace})
        and _selects(entry.get("podSelector", {}), peer.labels)
    )


def _selects(selector: Json, labels: Mapping[str, str]) -> bool:
    expressions = selector.get("matchExpressions", ())
    assert all(each["operator"] == "In" for each in expressions), "other operators are not implemented"
    return selector.get("matchLabels", {}).items() <= labels.items() and all(
        labels.get(each["key"]) in each["values"] for each in expressions
    )
