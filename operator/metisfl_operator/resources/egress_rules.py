"""Reads what NetworkPolicies say about a pod's outgoing connections. Pure."""

from collections.abc import Mapping

from metisfl_operator.resources.metadata import Manifest


def limits_egress(spec: Manifest, labels: Mapping[str, str]) -> bool:
    """Return whether a policy applies to the outgoing connections of a pod with these labels.

    The pod may then only make those that one of its policies allows.
    """
    selector = spec.get("podSelector", {})
    return (
        "Egress" in spec.get("policyTypes", ())
        and selector.get("matchLabels", {}).items() <= labels.items()
        and all(_matches_expression(expression, labels) for expression in selector.get("matchExpressions", ()))
    )


def lists_port(rule: Manifest, number: int, protocol: str) -> bool:
    """Return whether one of the ports, or ranges of ports, in an egress rule includes this one."""
    for port in rule.get("ports", ()):
        first = port.get("port", number)
        in_range = isinstance(first, int) and first <= number <= port.get("endPort", first)
        if in_range and port.get("protocol", "TCP") == protocol:
            return True
    return False


def _matches_expression(expression: Manifest, labels: Mapping[str, str]) -> bool:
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
