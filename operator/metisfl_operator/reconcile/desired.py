"""Computes the desired objects for a valid spec with the builders in `resources`. Pure."""

from __future__ import annotations

from dataclasses import dataclass, field

from metisfl.federation.partitions import PartitionPlan
from metisfl.spec import Federation
from metisfl_operator import names
from metisfl_operator.reconcile.editions import Rollout
from metisfl_operator.reconcile.existing import blocked_by_claims, class_conflict, fit_to_existing, settings_at_start
from metisfl_operator.reconcile.kueue.placement import Placement
from metisfl_operator.reconcile.lifecycle import Lifecycle
from metisfl_operator.reconcile.observe import Observed
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.upgrades import Upgrade
from metisfl_operator.resources.claim import PLAN_ANNOTATION, claim_name, held_by, volume_claim
from metisfl_operator.resources.configmap import config_map, controller_config, digest_of
from metisfl_operator.resources.controller import controller_set
from metisfl_operator.resources.disruption import disruption_budget
from metisfl_operator.resources.expose import exposure
from metisfl_operator.resources.groups import group_federations
from metisfl_operator.resources.learners import learner_claims, learner_set
from metisfl_operator.resources.metadata import Manifest, Owner, stamped
from metisfl_operator.resources.network import network_policies
from metisfl_operator.resources.rollback import fields_annotation, stored_plan
from metisfl_operator.resources.service import controller_service
from metisfl_operator.settings import Settings


@dataclass(frozen=True)
class Desired:
    """`manifests`: in the order in which to apply them."""

    manifests: list[Manifest]
    learners: int
    """Number of learners to wait for: all pods, and one of each external group."""
    short_of_partitions: dict[str, int]
    """Groups with more learners than partitions, with the number of learners that they can have."""
    class_conflicts: list[Problem] = field(default_factory=list)
    """Claims whose storage class differs from the one in the spec."""


def plan_for(federation: Federation, observed: Observed, owner: Owner) -> PartitionPlan:
    """The stored partition plan, extended if the spec has grown, or a new plan for a new federation. Raises
    PlanError."""
    claim = observed.child("PersistentVolumeClaim", claim_name(owner.name, federation))
    if claim is None:
        return earlier_plan(federation, observed, owner)
    if _adopted_without_plan(claim, federation, owner):
        return PartitionPlan.of(federation.spec)
    stored = claim["metadata"].get("annotations", {}).get(PLAN_ANNOTATION, "")
    return stored_plan(stored).extended(federation.spec.training_groups)


def earlier_plan(federation: Federation, observed: Observed, owner: Owner) -> PartitionPlan:
    """The plan for a federation whose claim has none: the copy that its controller was given, or else a new one."""
    name = names.controller_name(owner.name)
    configuration = observed.child("ConfigMap", name)
    if configuration is None or observed.child("StatefulSet", name) is None:
        return PartitionPlan.of(federation.spec)
    groups = federation.spec.training_groups
    try:
        copy = PartitionPlan.of_controller(configuration["data"][names.PLAN_FILE])
    except (KeyError, ValueError):
        return PartitionPlan.of(federation.spec)
    return copy.used_by({group.name: group.size for group in groups}).extended(groups)


def desired(
    federation: Federation,
    owner: Owner,
    settings: Settings,
    plan: PartitionPlan,
    stage: Lifecycle,
    observed: Observed | None = None,
    rollout: Rollout | None = None,
    placement: Placement | None = None,
    upgrade: Upgrade | None = None,
) -> Desired:
    rollout = rollout or Rollout()
    controller, edition = federation.spec.controller, rollout.edition
    annotations = (
        rollout.annotations | fields_annotation(federation.spec) | (placement.annotations if placement else {})
    )
    annotations |= upgrade.annotations if upgrade else {}
    configuration = config_map(owner, controller_config(federation, owner), plan, annotations)
    manifests = [configuration]
    if edition.source is not None and edition.source.copy is not None:
        manifests.insert(0, edition.source.copy)
    if controller.storage.existing_claim is None and stage is not Lifecycle.STATE_LOST:
        manifests.insert(0, volume_claim(owner, federation, plan))
    if settings.network is not None:
        manifests += network_policies(owner, federation, settings.network)
    if stage is not Lifecycle.EXPIRED:
        is_early = settings.template_version >= 2
        manifests.append(controller_service(owner, tls=federation.spec.security.tls.enabled, before_ready=is_early))
        manifests += exposure(owner, federation)
    if controller.protect_from_eviction and stage is Lifecycle.RUNNING:
        manifests.append(disruption_budget(owner))
    of_controller = settings if stage.learners_run else settings_at_start(settings, owner, observed)
    replicas = 0 if rollout.held else stage.controller_replicas
    manifests.append(controller_set(owner, federation, of_controller, replicas, edition))
    learners, short_of_partitions = 0, {}
    for group in federation.spec.learner_groups:
        room = group.size if group.evaluates_only else plan.room(group.name)
        if group.size > room:
            short_of_partitions[group.name] = room
        awaited = min(group.awaited, room) if stage.learners_run else 0
        learners += 0 if group.evaluates_only and not federation.spec.evaluates_only else awaited
        if group.external or group.aggregator is not None:
            continue
        if observed is not None and not _has_read(observed, configuration):
            awaited = min(awaited, _current_replicas(observed, names.learners_name(owner.name, group.name)))
        claims = learner_claims(owner, group, awaited)
        manifests += claims
        if not blocked_by_claims(claims, observed):
            manifests.append(learner_set(owner, federation, group, settings, 0 if rollout.held else awaited, edition))
    for below in group_federations(owner, federation, plan, edition):
        # In a queue also if it is false, because `stopping.stop` may have set it outside of an apply.
        suspend = stage.suspends_groups or below["spec"].get("suspend", False)
        manifests.append({**below, "spec": {**below["spec"], "suspend": suspend}} if suspend or placement else below)
    if upgrade is not None:
        manifests = [upgrade.pods.completed(manifest, owner) for manifest in manifests]
    if placement is not None:
        manifests = [placement.applied_to(manifest) for manifest in manifests]
    class_conflicts = [problem for manifest in manifests if (problem := class_conflict(manifest, observed))]
    return Desired(
        [stamped(fit_to_existing(manifest, observed), owner) for manifest in manifests],
        learners,
        short_of_partitions,
        class_conflicts,
    )


def _adopted_without_plan(claim: Manifest, federation: Federation, owner: Owner) -> bool:
    """Whether the existing claim never had a plan. If it already belongs to this federation, its plan was lost."""
    existing = federation.spec.controller.storage.existing_claim is not None
    return existing and PLAN_ANNOTATION not in claim["metadata"].get("annotations", {}) and not held_by(claim, owner)


def _has_read(observed: Observed, configuration: Manifest) -> bool:
    """Whether the running controller has read this configuration. It refuses learners that it does not know.

    A controller that has not started yet will read it then, and one of an older release does not report it.
    """
    document = observed.document
    return document is None or document.configuration in ("", digest_of(configuration))


def _current_replicas(observed: Observed, workload: str) -> int:
    found = observed.child("StatefulSet", workload)
    return int(found["spec"].get("replicas", 0)) if found else 0
