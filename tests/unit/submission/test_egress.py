"""Whether NetworkPolicies keep learners from reaching a package index."""

from typing import Any

import pytest

from metisfl.spec import FederationFile
from metisfl_driver.submission.egress import restricted_by
from metisfl_operator import names
from tests.unit.submission.conftest import FEDERATION

DENY = {"podSelector": {}, "policyTypes": ["Egress"]}
OTHER_PODS = {"matchExpressions": [{"key": "app.kubernetes.io/component", "operator": "NotIn", "values": ["learner"]}]}


def with_label(key: str, operator: str) -> dict[str, Any]:
    return {**DENY, "podSelector": {"matchExpressions": [{"key": key, "operator": operator}]}}


@pytest.mark.parametrize(
    ("policies", "restricted"),
    [
        ([], False),
        ([DENY], True),
        ([{**DENY, "policyTypes": ["Ingress"]}], False),
        ([{**DENY, "podSelector": {"matchLabels": names.labels("clinic", names.LEARNER, "a")}}], True),
        ([{**DENY, "podSelector": OTHER_PODS}], False),
        ([with_label("app.kubernetes.io/component", "Exists")], True),
        ([with_label("team", "Exists")], False),
        ([with_label("app.kubernetes.io/component", "DoesNotExist")], False),
        ([with_label("team", "DoesNotExist")], True),
        ([{**DENY, "egress": [{"ports": [{"port": 53}, {"port": 443, "protocol": "UDP"}]}]}], True),
        ([{**DENY, "egress": [{"to": [{"ipBlock": {"cidr": "10.0.0.0/8"}}]}]}], True),
        ([DENY, {**DENY, "egress": [{"ports": [{"port": 400, "endPort": 500}]}]}], False),
        ([DENY, {**DENY, "egress": [{"to": [{"ipBlock": {"cidr": "0.0.0.0/0"}}]}]}], False),
    ],
)
def test_a_pod_may_do_what_any_policy_that_selects_it_allows(policies: list[dict[str, Any]], restricted: bool) -> None:
    named = {f"policy {number}": spec for number, spec in enumerate(policies)}
    assert restricted_by(named, FederationFile(FEDERATION).federation()) == ("policy 0" if restricted else None)
