"""The pods that a federation asks quota for, by the name of their pod set. Pure.

The sets are `controller`, `learners-GROUP`, and `aggregators-GROUP-LEVEL`. Those of a group with aggregators count the
pods of all federations behind them. External groups have none.
"""

from dataclasses import replace

from metisfl.federation.groups import AGGREGATORS, LEARNERS, groups_of
from metisfl.federation.partitions import PartitionPlan
from metisfl.federation.sources import Sources
from metisfl.spec import Federation
from metisfl_operator.names import CONTROLLER
from metisfl_operator.resources.controller import controller_set
from metisfl_operator.resources.edition import Edition
from metisfl_operator.resources.learners import learner_set
from metisfl_operator.resources.metadata import Manifest, Owner
from metisfl_operator.resources.mounts import sources_in_pods
from metisfl_operator.settings import Settings

_MAX_LEVELS = 8


def of_learners(group: str) -> str:
    """Return the name of the pod set with a group's learners."""
    return f"learners-{group}"


def names_in_parent(group: str) -> dict[str, str]:
    """Map the pod set names of a federation behind an aggregator of `group` to the parent's sets that count those
    pods.
    """
    deeper = {f"aggregators-{AGGREGATORS}-{n}": f"aggregators-{group}-{n + 1}" for n in range(1, _MAX_LEVELS)}
    learners = {of_learners(members): of_learners(group) for members in (LEARNERS, AGGREGATORS)}
    return {CONTROLLER: f"aggregators-{group}-1", **learners, **deeper}


def pod_sets(
    owner: Owner, federation: Federation, settings: Settings, sources: Sources, edition: Edition
) -> list[Manifest]:
    """Return the federation's pod sets, in the form of `spec.podSets` of a Workload."""
    all_sets = [_pod_set(CONTROLLER, controller_set(owner, federation, settings, 1, edition))]
    group_federations = groups_of(federation, sources)
    for group in federation.spec.learner_groups:
        count = group.pods if group.evaluates_only else min(group.pods, sources.plan.room(group.name))
        if group.external or not count:
            continue
        if group.aggregator is None:
            learners = learner_set(owner, federation, group, settings, count, edition)
            all_sets.append(_pod_set(of_learners(group.name), learners))
            continue

        # Build the pod sets behind the group's first aggregator, and count them once for each aggregator.
        group_federation = group_federations[f"{group.name}-0"]
        parent_names = names_in_parent(group.name)
        group_owner = replace(owner, name=group_federation.metadata.name)
        group_sources = sources_in_pods(group_federation.spec, PartitionPlan.of(group_federation.spec))
        for pod_set in pod_sets(group_owner, group_federation, settings, group_sources, edition):
            all_sets.append({**pod_set, "name": parent_names[pod_set["name"]], "count": pod_set["count"] * count})
    return all_sets


def _pod_set(name: str, stateful_set: Manifest) -> Manifest:
    """Return the pod set that asks for quota for the pods of a StatefulSet."""
    template = stateful_set["spec"]["template"]
    pod = template["spec"]
    containers = {kind: [*map(_with_requests, pod[kind])] for kind in ("initContainers", "containers") if kind in pod}
    return {"name": name, "count": stateful_set["spec"]["replicas"], "template": template | {"spec": pod | containers}}


def _with_requests(container: Manifest) -> Manifest:
    """Return the container with a request for each limit that has none, as its pod would have.

    Kueue would count the default of a LimitRange instead (kubernetes-sigs/kueue#15020).
    """
    resources = container["resources"]
    requests = (resources.get("limits") or {}) | (resources.get("requests") or {})
    if not requests:
        return container
    return container | {"resources": resources | {"requests": requests}}
