"""Decides whether a NetworkPolicy admits a pod."""

from typing import Any

from metisfl_operator.names import labels
from tests.support.network_policies import Peer, admits

CONTROLLER, LEARNER = labels("demo", "controller"), labels("demo", "learner", "a")


def allows(
    policies: list[dict[str, Any]],
    direction: str,
    pod: dict[str, str],
    peer: dict[str, str],
    port: int,
    address: str = "192.0.2.1",
) -> bool:
    """Whether the policies let `pod` talk with `peer` in its namespace, or with an address outside of the cluster."""
    namespace = policies[0]["metadata"]["namespace"]
    return admits(policies, direction, Peer("", namespace, pod), Peer(address, namespace, peer), port)
