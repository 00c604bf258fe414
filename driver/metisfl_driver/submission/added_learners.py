"""Refuses an edit that adds learners to which the operator could give no data."""

from metisfl.federation.names import PLAN_ANNOTATION
from metisfl.federation.partitions import PlanError, without_partitions
from metisfl.spec import SpecError, parse_federation
from metisfl_driver.cluster.access import Cluster, ClusterError, Json, RefusedError
from metisfl_operator.resources.claim import claim_name
from metisfl_operator.resources.mounts import sources_in_pods
from metisfl_operator.resources.rollback import stored_plan


def check_added_learners(cluster: Cluster, earlier: Json, edited: Json) -> None:
    """Raise ClusterError if the Federation `edited` has learners that `earlier` lacks, and that would have to share
    data that is already divided.

    If the stored partition plan cannot be read, the operator reports such learners.
    """
    try:
        before, after = parse_federation(earlier), parse_federation(edited)
        name = claim_name(after.metadata.name, after)
        claim = cluster.get(f"/api/v1/namespaces/{cluster.namespace}/persistentvolumeclaims/{name}")
        plan = stored_plan(claim["metadata"].get("annotations", {}).get(PLAN_ANNOTATION, ""))
    except RefusedError, PlanError, SpecError:
        return

    sizes_before = {group.name: group.size for group in before.spec.training_groups}
    grown = {group.name for group in after.spec.training_groups if group.size > sizes_before.get(group.name, 0)}
    rooms = sources_in_pods(after.spec, plan).extended().short_of_partitions
    if problem := without_partitions({group: room for group, room in rooms.items() if group in grown}):
        raise ClusterError(f"nothing was changed: {problem}")
