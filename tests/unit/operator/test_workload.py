"""When a Workload of Kueue must be replaced."""

from metisfl_operator.reconcile.kueue import workload
from metisfl_operator.resources.metadata import Owner


def pod_sets(**fields):
    pod = {"containers": [{"resources": {"requests": {"cpu": "1"}}}], **fields}
    return [{"name": "learners-a", "count": 2, "template": {"spec": pod}}]


def test_a_claim_of_other_devices_needs_a_new_admission(owner: Owner):
    one, two = (pod_sets(resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": name}]) for name in "12")
    admitted = workload.Workload(workload.build(owner, "team", one, {}))
    assert admitted.serves("team", one)
    assert not admitted.serves("team", two)


def test_the_admission_of_release_0_11_stays_valid():
    stored = {"metadata": {"annotations": {"metisfl.dev/request": "ef6f4fed7f8c5f25"}}}
    assert workload.Workload(stored).serves("team", pod_sets())
