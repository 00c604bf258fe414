"""Computes the desired objects for a valid spec with the builders in `resources`. Pure."""

from dataclasses import dataclass, field

from metisfl.federation.locations import data_mounts
from metisfl.federation.partitions import PartitionPlan
from metisfl.federation.sources import Sources
from metisfl.spec import Federation, LearnerGroup
from metisfl_operator import names
from metisfl_operator.reconcile.existing import blocked_by_claims, class_conflict, fit_to_existing, settings_at_start
from metisfl_operator.reconcile.kueue.placement import Placement
from metisfl_operator.reconcile.lifecycle import Lifecycle
from metisfl_operator.reconcile.observe import Observed
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.resources.claim import PLAN_ANNOTATION, claim_name, has_holder, volume_claim
from metisfl_operator.resources.configmap import config_map, controller_config, digest_of, stored_sources
from metisfl_operator.resources.controller import controller_set
from metisfl_operator.resources.disruption import disruption_budget
from metisfl_operator.resources.edition import Rollout
from metisfl_operator.resources.expose import exposure
from metisfl_operator.resources.groups import group_federations
from metisfl_operator.resources.learners import learner_claims, learner_set
from metisfl_operator.resources.metadata import Manifest, Owner, decorated, stamped
from metisfl_operator.resources.network import network_policies, policies_for_isolated_learners
from metisfl_operator.resources.pod_settings import Upgrade
from metisfl_operator.resources.rollback import fields_annotation, stored_plan
from metisfl_operator.resources.service import controller_service
from metisfl_operator.settings import Settings


@dataclass(frozen=True)
class Desired:
    """The objects that a federation should have. `manifests` is in the order in which to apply them."""

    manifests: list[Manifest]
    learners: int
    """Number of learners to wait for: all pods, and one of each external group."""
    short_of_partitions: dict[str, int]
    """Groups with more learners than partitions, with the number of learners that they can have."""
    class_conflicts: list[Problem] = field(default_factory=list)
    """Claims whose storage class differs from the one in the spec."""


def plan_for(federation: Federation, observed: Observed, owner: Owner) -> PartitionPlan:
    """Return the stored partition plan, extended if the spec has grown, or a new plan for a new federation.

    Raises PlanError.
    """
    claim = observed.child("PersistentVolumeClaim", claim_name(owner.name, federation))
    if claim is None:
        return earlier_plan(federation, observed, owner)
    if _adopted_without_plan(claim, federation, owner):
        return PartitionPlan.of(federation.spec)
    stored = claim["metadata"].get("annotations", {}).get(PLAN_ANNOTATION, "")
    return stored_plan(stored).extended(federation.spec.training_groups)


def earlier_plan(federation: Federation, observed: Observed, owner: Owner) -> PartitionPlan:
    """Return a partition plan for a federation whose claim has none.

    It is rebuilt from the copy in the controller's ConfigMap if possible. Otherwise, it is a new plan.
    """
    name = names.controller_name(owner.name)
    configuration = observed.child("ConfigMap", name)
    if configuration is None or observed.child("StatefulSet", name) is None:
        return PartitionPlan.of(federation.spec)
    stored = stored_sources(configuration)
    try:
        copy = stored.plan if stored else PartitionPlan.of_controller(configuration["data"][names.PLAN_FILE])
    except KeyError, ValueError:
        return PartitionPlan.of(federation.spec)
    groups = federation.spec.training_groups
    return copy.used_by({group.name: group.size for group in groups}).extended(groups)


def desired(
    federation: Federation,
    owner: Owner,
    settings: Settings,
    sources: Sources,
    stage: Lifecycle,
    observed: Observed | None = None,
    rollout: Rollout | None = None,
    placement: Placement | None = None,
    upgrade: Upgrade | None = None,
    retains_volume: bool = False,
) -> Desired:
    """Return the objects that the federation should have in this stage, fitted to those that exist."""
    observed = observed or Observed({})
    rollout = rollout or Rollout()
    edition = rollout.edition
    plan = sources.plan
    annotations = _annotations(rollout, placement, upgrade) | fields_annotation(federation.spec)
    configuration = config_map(owner, controller_config(federation, owner), sources, annotations)

    # The controller, after the objects that it needs.
    manifests = []
    if federation.spec.controller.storage.existing_claim is None and stage is not Lifecycle.STATE_LOST:
        manifests.append(volume_claim(owner, federation, plan, retain=retains_volume))
    if edition.source is not None and edition.source.copy is not None:
        manifests.append(edition.source.copy)
    manifests.append(configuration)
    manifests += _controller_networking_and_budget(federation, owner, settings, stage)
    controller_settings = settings if stage.learners_run else settings_at_start(settings, owner, observed)
    replicas = 0 if rollout.blocks_pods else stage.controller_replicas
    controller = controller_set(owner, federation, controller_settings, replicas, edition)
    if upgrade is not None:
        controller = decorated(controller, {}, upgrade.annotations)
    manifests.append(controller)

    # The learners. A group only grows, or gets other volumes, once the controller has read the new configuration.
    running = None if _has_read(observed, configuration) else _running_replicas(observed, owner, sources)
    for group in federation.spec.learner_groups:
        if group.external or group.aggregator is not None:
            continue
        size = _awaited_in_group(group, plan, stage)
        if running is not None:
            size = min(size, running.get(group.name, 0))
        claims = learner_claims(owner, group, size)
        manifests += claims
        if not blocked_by_claims(claims, observed):
            manifests.append(
                learner_set(owner, federation, group, settings, 0 if rollout.blocks_pods else size, edition)
            )
    for group_federation in group_federations(owner, federation, sources, edition):
        manifests.append(_with_suspension(group_federation, stage, in_queue=placement is not None))

    if upgrade is not None:
        manifests = [upgrade.pods.completed(manifest, owner) for manifest in manifests]
    if placement is not None:
        manifests = [placement.applied_to(manifest) for manifest in manifests]
    if settings.network is not None:
        policies = policies_for_isolated_learners(owner, manifests, observed.other_policies, settings.network)
        manifests = [*policies, *manifests]
    conflicts = [class_conflict(manifest, observed) for manifest in manifests]
    return Desired(
        manifests=[stamped(fit_to_existing(manifest, observed), owner) for manifest in manifests],
        learners=_awaited_learners(federation, plan, stage),
        short_of_partitions=sources.short_of_partitions,
        class_conflicts=[conflict for conflict in conflicts if conflict],
    )


def _annotations(rollout: Rollout, placement: Placement | None, upgrade: Upgrade | None) -> dict[str, str]:
    """Return the annotations of the controller's ConfigMap, in which the operator keeps its decisions."""
    annotations = dict(rollout.annotations)
    if placement is not None:
        annotations |= placement.annotations
    if upgrade is not None:
        annotations |= upgrade.annotations
    return annotations


def _controller_networking_and_budget(
    federation: Federation, owner: Owner, settings: Settings, stage: Lifecycle
) -> list[Manifest]:
    """Return the network policies, the objects that lead to the controller, and its disruption budget."""
    manifests = []
    if settings.network is not None:
        manifests += network_policies(owner, federation, settings.network)
    if stage is not Lifecycle.EXPIRED:
        manifests.append(controller_service(owner, tls=federation.spec.security.tls.enabled))
        manifests += exposure(owner, federation)
    if federation.spec.controller.protect_from_eviction and stage is Lifecycle.RUNNING:
        manifests.append(disruption_budget(owner))
    return manifests


def _with_suspension(group_federation: Manifest, stage: Lifecycle, *, in_queue: bool) -> Manifest:
    """Return a group's Federation with `spec.suspend` set as the parent's stage requires."""
    suspend = stage.suspends_groups or group_federation["spec"].get("suspend", False)
    # In a queue, the field is also set if it is false, because `stopping.stop` may have set it outside of an apply.
    if suspend or in_queue:
        return {**group_federation, "spec": {**group_federation["spec"], "suspend": suspend}}
    return group_federation


def _capacity(group: LearnerGroup, plan: PartitionPlan) -> int:
    """Return how many learners a group can have. Evaluators need no partition of the data."""
    return group.size if group.evaluates_only else plan.room(group.name)


def _awaited_in_group(group: LearnerGroup, plan: PartitionPlan, stage: Lifecycle) -> int:
    """Return how many learners of a group to wait for. That is 0 in stages in which no learners run."""
    return min(group.awaited, _capacity(group, plan)) if stage.learners_run else 0


def _awaited_learners(federation: Federation, plan: PartitionPlan, stage: Lifecycle) -> int:
    """Return the number of learners to wait for. Evaluators only count if the federation has no other learners."""
    spec = federation.spec
    counted = [group for group in spec.learner_groups if spec.evaluates_only or not group.evaluates_only]
    return sum(_awaited_in_group(group, plan, stage) for group in counted)


def _adopted_without_plan(claim: Manifest, federation: Federation, owner: Owner) -> bool:
    """Return whether the claim in `existingClaim` has never had a partition plan.

    If this federation already holds the claim, a missing plan was lost, and the result is False.
    """
    uses_existing_claim = federation.spec.controller.storage.existing_claim is not None
    return (
        uses_existing_claim
        and PLAN_ANNOTATION not in claim["metadata"].get("annotations", {})
        and not has_holder(claim, owner)
    )


def _has_read(observed: Observed, configuration: Manifest) -> bool:
    """Return whether the running controller has read this configuration.

    New learners must wait for that, because the controller refuses learners that it does not know. The result is also
    True if the controller has not started yet.
    """
    document = observed.document
    return document is None or document.configuration == digest_of(configuration)


def _running_replicas(observed: Observed, owner: Owner, sources: Sources) -> dict[str, int]:
    """Return how many of each group's learners may run until the controller has read a changed configuration.

    Learners with other volumes than before must wait, because the controller would still divide their data as before.
    """
    stored = stored_sources(observed.child("ConfigMap", names.controller_name(owner.name)))
    replicas = {}
    for group, mounts in sources.mounts.items():
        stateful_set = observed.child("StatefulSet", names.learners_name(owner.name, group))
        earlier_mounts = stored.mounts.get(group, mounts) if stored else mounts
        if stateful_set and data_mounts(earlier_mounts) == data_mounts(mounts):
            replicas[group] = int(stateful_set["spec"].get("replicas", 0))
    return replicas
