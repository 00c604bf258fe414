"""The controller names a group that mounts a divided folder, but does not read its share."""

from types import SimpleNamespace

import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import parse_federation
from metisfl_controller.conductor.learners.source_check import SourceCheck
from tests.support.deployed import deployed


def group(name, **claims):
    return {
        "name": name,
        "volumes": [{"name": key, "persistentVolumeClaim": {"claimName": claim}} for key, claim in claims.items()],
        "volumeMounts": [{"name": key, "mountPath": f"/{key}"} for key in claims],
    }


def warnings_after(reports):
    groups = [group("a", common="all"), group("b", shared="all", own="b"), group("c", own="c")]
    spec = {"learner": {"entrypoint": "mine:Mine"}, "learnerGroups": groups}
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "f"}, "spec": spec}
    messages = []
    warnings = SimpleNamespace(add=lambda _, message: messages.append(message))
    check = SourceCheck(SimpleNamespace(sources=deployed(parse_federation(document))), None, None, warnings, None)
    for name, sources in reports.items():
        check.check_shares(name, [pb.SourceFingerprint(parameter=source) for source in sources])
    return messages


@pytest.mark.parametrize("reports", [{"a": ["/common"], "b": []}, {"b": ["/own"], "a": ["/common"]}])
def test_a_group_that_reads_elsewhere_is_named(reports):
    (message,) = warnings_after(reports)
    assert message.startswith("group a leaves a share of its data in /common to group b,")


@pytest.mark.parametrize(
    "reports",
    [{"a": ["/common"], "b": ["/shared"], "c": []}, {"a": ["/common"]}, {"a": [], "b": []}],
    ids=["both read it", "one has not joined", "nobody divides it"],
)
def test_there_is_no_warning_unless_a_share_is_unread(reports):
    assert warnings_after(reports) == []
