"""Reconciles one Federation: observe, compute the desired objects, apply, report."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial

from metisfl.federation.partitions import PartitionPlan, PlanError
from metisfl.spec import KIND, Federation, SpecError, parse_federation
from metisfl.spec.constraints import cluster_problems, immutable_changes
from metisfl.spec.federation import MANAGER
from metisfl.spec.status import ConditionStatus, ConditionType, FederationStatus
from metisfl_operator import names
from metisfl_operator.api_server.kube import Kube, KubeError
from metisfl_operator.controller_api import ControllerApi
from metisfl_operator.reconcile.adoption import adopt
from metisfl_operator.reconcile.announcements import Announcements
from metisfl_operator.reconcile.apply import apply, stop_pods
from metisfl_operator.reconcile.certificates import (
    CertificatesError,
    certificate_requests,
    own_issued_secrets,
    provided_secrets,
    wanted_secrets,
)
from metisfl_operator.reconcile.conditions import blocked, find
from metisfl_operator.reconcile.desired import Desired, desired, plan_for
from metisfl_operator.reconcile.ending import Ending
from metisfl_operator.reconcile.events import NORMAL, Notice, notices, record
from metisfl_operator.reconcile.kept_logs import keep_logs
from metisfl_operator.reconcile.kueue import stopping
from metisfl_operator.reconcile.kueue.admission import Admission, Gate
from metisfl_operator.reconcile.kueue.blocked import while_blocked
from metisfl_operator.reconcile.kueue.pod_sets import pod_sets
from metisfl_operator.reconcile.lifecycle import Lifecycle, with_default_ttl
from metisfl_operator.reconcile.lost_state import is_loss_accepted, start_over
from metisfl_operator.reconcile.normalized import NormalizedObjects
from metisfl_operator.reconcile.observe import Observed, observe, read_status
from metisfl_operator.reconcile.ownership import take_over, with_identity
from metisfl_operator.reconcile.problem import Judgement, Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.reporting import write_status
from metisfl_operator.reconcile.schedule import ACTIVE_SECONDS, STARTING_SECONDS, next_pass_seconds
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.reconcile.stage import Decision, Facts, Subject, decide_stage
from metisfl_operator.reconcile.status import due, status_of
from metisfl_operator.reconcile.upgrades import Upgrade, upgrade_of
from metisfl_operator.registry_credentials import read_credentials
from metisfl_operator.resources.configmap import accepted_federation
from metisfl_operator.resources.event import event
from metisfl_operator.resources.groups import instance_of
from metisfl_operator.resources.inheritance import with_chosen_metadata
from metisfl_operator.resources.metadata import Manifest, Owner
from metisfl_operator.resources.pull_secret import pull_secrets
from metisfl_operator.resources.rollback import unknown_fields
from metisfl_operator.settings import Settings

log = logging.getLogger(__name__)

REFUSED_SECONDS = 60.0
"""If a part of a status was refused, the status is not written again for this time, unless a condition changes."""

PATIENCE_SECONDS = 15.0
"""How long a ready controller may fail to respond before the status says so."""


class InvalidFederationError(Exception):
    """The spec is invalid, and the status says so. Trying again makes no difference until it is edited."""


def is_ours(manifest: Manifest) -> bool:
    """Whether `spec.managedBy` assigns the object to this operator. Otherwise, its spec may not even be readable."""
    return bool(manifest.get("spec", {}).get("managedBy", MANAGER) == MANAGER)


def _is_starting(status: FederationStatus) -> bool:
    available = find(status.conditions, ConditionType.CONTROLLER_AVAILABLE)
    return available is not None and available.reason == Reason.STARTING


def _now() -> datetime:
    return datetime.now(UTC)


@dataclass
class Memory:
    """Information about one federation that is kept between passes, to send fewer requests. Times are those of
    `monotonic`."""

    written_at: float = float("-inf")
    """When the status was last written."""
    silent_since: float | None = None
    """Since when a ready controller has not responded."""
    answers: NormalizedObjects = field(default_factory=NormalizedObjects)


@dataclass
class Reconciler:
    """Makes the cluster match one Federation. It can be repeated at any time, and does not depend on state in
    memory."""

    kube: Kube
    controllers: ControllerApi
    settings: Settings
    now: Callable[[], datetime] = _now
    monotonic: Callable[[], float] = time.monotonic
    on_refused_status: Callable[[], None] = lambda: None
    """Called when the API server has refused a part of a status."""
    _memories: dict[tuple[str, str], Memory] = field(default_factory=dict, init=False)
    _announcements: Announcements = field(init=False)

    def __post_init__(self) -> None:
        self._announcements = Announcements(self.controllers)

    def reconcile(self, namespace: str, name: str) -> float | None:
        """Make one pass over a Federation, and return the seconds until the next one, or None if none is needed.

        Raises InvalidFederationError for an invalid spec, and KubeError for errors that may be temporary.
        """
        manifest = self.kube.peek(KIND, namespace, name)
        if manifest is None or "deletionTimestamp" in manifest["metadata"]:
            # The children are deleted through their owner references. Creating them again would interfere.
            self._memories.pop((namespace, name), None)
            return None
        if not is_ours(manifest):
            return None

        # Read the spec, and take over the objects that a restore has left without an owner.
        meta = manifest["metadata"]
        owner = Owner(name, namespace, meta["uid"], meta["creationTimestamp"], instance=instance_of(manifest))
        federation = self._parse(owner, manifest)
        if problem := take_over(self.kube, owner, federation):
            self._report_blocked(owner, manifest, problem.reason, [problem.message])
            return ACTIVE_SECONDS
        owner = with_chosen_metadata(with_identity(self.kube, owner), manifest, self.settings.metadata)

        # Observe what exists, and compare the spec with the one that was accepted last.
        observed = observe(self.kube, self.controllers, owner, federation.spec)
        previous = read_status(manifest)
        configuration = observed.child("ConfigMap", names.controller_name(name))
        if unknown := unknown_fields(configuration):
            self._stop_for_newer_release(owner, manifest, observed, unknown)
            return ACTIVE_SECONDS
        self._check_fixed_fields(owner, manifest, federation, configuration)
        if is_loss_accepted(owner, federation, observed, previous):
            self._report(owner, previous, start_over(self.kube, owner, federation, observed, previous))
            return 0.0

        # Make the cluster match the spec, and write the status.
        subject = Subject(owner, manifest, with_default_ttl(federation, self.settings.ttl_seconds_after_finished))
        situation = self._reconcile(subject, Facts(observed, previous))
        return self._report_and_schedule(situation, previous)

    def _reconcile(self, subject: Subject, facts: Facts) -> Situation:
        """Decide which pods should run, ask the queue, apply the desired objects, and return what to report."""
        owner = subject.owner
        federation = subject.federation
        # Choose the images and pod settings. A federation that has started keeps its own.
        upgrade = upgrade_of(
            kube=self.kube,
            owner=owner,
            manifest=subject.manifest,
            federation=federation,
            observed=facts.observed,
            previous=facts.previous,
            settings=self.settings,
        )
        settings = upgrade.pods.applied_to(self.settings)

        # Decide the stage from the spec and the controller's status, and assign the data to the groups.
        is_busy = self._is_controller_busy(owner, facts.observed, facts.previous)
        decision = decide_stage(self.kube, subject, facts, self.now(), controller_is_busy=is_busy)
        observed = decision.facts.observed
        try:
            plan = plan_for(federation, observed, owner)
        except PlanError as error:
            return self._without_plan(subject, decision, upgrade, error)

        # No pod may run while the federation waits for quota.
        admission = self._admit(subject, decision, settings, plan)
        stage = Lifecycle.QUEUED if admission.waits else decision.stage

        # Build the objects of that stage, and apply those that differ.
        wanted = desired(
            federation=federation,
            owner=owner,
            settings=settings,
            plan=plan,
            stage=stage,
            observed=observed,
            rollout=decision.rollout,
            placement=admission.placement,
            upgrade=upgrade,
        )
        problems = self._carry_out(subject, decision, stage, admission, plan, wanted)
        return Situation(
            owner=owner,
            federation=federation,
            stage=stage,
            observed=observed,
            awaited=wanted.learners,
            previous=decision.facts.previous,
            now=self.now(),
            refused=problems,
            short_of_partitions=wanted.short_of_partitions,
            queued=admission.queued,
            ignored_labels=admission.ignored_labels,
            upgrade=upgrade.available,
            workload_is_settled=admission.is_settled,
            loss=decision.loss,
        )

    def _parse(self, owner: Owner, manifest: Manifest) -> Federation:
        """Parse the Federation. If it is invalid, report that and raise InvalidFederationError."""
        try:
            federation = parse_federation(manifest)
            if problems := cluster_problems(federation):
                raise SpecError(problems)
        except SpecError as error:
            self._report_blocked(owner, manifest, Reason.INVALID_SPEC, error.problems)
            raise InvalidFederationError(str(error)) from error
        return federation

    def _stop_for_newer_release(self, owner: Owner, manifest: Manifest, observed: Observed, unknown: list[str]) -> None:
        """Stop the pods of a federation that a newer operator has run with these unknown fields, and report that."""
        stop_pods(self.kube, observed)
        words = f"this operator does not know {', '.join(unknown)}, which the spec has set; upgrade the operator"
        self._report_blocked(owner, manifest, Reason.NEWER_RELEASE_NEEDED, [words])

    def _check_fixed_fields(
        self, owner: Owner, manifest: Manifest, federation: Federation, configuration: Manifest | None
    ) -> None:
        """If an edit has changed a field that cannot change, report that and raise InvalidFederationError."""
        accepted = accepted_federation(configuration)
        if accepted is None:
            return
        if changes := immutable_changes(accepted, federation):
            self._report_blocked(owner, manifest, Reason.INVALID_SPEC, changes)
            raise InvalidFederationError("; ".join(changes))

    def _report_and_schedule(self, situation: Situation, previous: FederationStatus) -> float:
        """Write the status, and return the seconds until the next pass."""
        # A controller that is briefly too busy to respond has reported nothing new, so the last status is kept.
        keeps_last_status = self._is_controller_busy(situation.owner, situation.observed, situation.previous)
        status = situation.previous if keeps_last_status else status_of(situation)
        self._report(situation.owner, previous, status)
        if keeps_last_status and _is_starting(previous):
            return STARTING_SECONDS
        # A new status is an input of the next pass, and may not have been written yet.
        return next_pass_seconds(situation) if status == previous else ACTIVE_SECONDS

    def _without_plan(self, subject: Subject, decision: Decision, upgrade: Upgrade, error: PlanError) -> Situation:
        """Report an unreadable plan and apply nothing, because a new plan could assign the data to other learners."""
        owner = subject.owner
        problem = Problem(Reason.PLAN_UNREADABLE, f"PersistentVolumeClaim of {owner.name}", str(error))
        return Situation(
            owner=owner,
            federation=subject.federation,
            stage=decision.stage,
            observed=decision.facts.observed,
            awaited=0,
            previous=decision.facts.previous,
            now=self.now(),
            refused=[*decision.obstacles, problem],
            queued=while_blocked(self.kube, owner, subject.manifest, problem.reason, problem.message, self.now()),
            upgrade=upgrade.available,
            loss=decision.loss,
        )

    def _admit(self, subject: Subject, decision: Decision, settings: Settings, plan: PartitionPlan) -> Admission:
        """Ask the federation's queue, if it has one, whether its pods may run."""
        observed, previous = decision.facts
        rollout = decision.rollout
        gate = Gate(
            kube=self.kube,
            owner=subject.owner,
            manifest=subject.manifest,
            observed=observed,
            pod_sets=partial(pod_sets, subject.owner, subject.federation, settings, plan, rollout.edition),
            now=self.now(),
            requires_queue=settings.require_queue,
        )
        obstacles = decision.obstacles if rollout.held else ()
        ending = Ending.of(observed.document, previous)
        is_complete = ending is not None and ending.complete
        admission = gate.admission(decision.stage, obstacles, complete=is_complete, continuing=rollout.continuing)
        return replace(admission, ignored_labels=gate.ignored_labels())

    def _carry_out(
        self,
        subject: Subject,
        decision: Decision,
        stage: Lifecycle,
        admission: Admission,
        plan: PartitionPlan,
        wanted: Desired,
    ) -> list[Problem]:
        """Make the cluster match `wanted`. Returns everything that keeps the federation from running as specified."""
        owner = subject.owner
        observed = decision.facts.observed
        problems = list(decision.obstacles)
        if not stage.learners_run:
            keep_logs(self.kube, owner, observed)
        if decision.loss is None and (unusable := self._adopt(owner, subject.federation, observed, plan)):
            problems.append(unusable)
        else:
            problems += self._apply(owner, subject.federation, observed, wanted.manifests)
            problems += wanted.class_conflicts
        if problems and admission.placement and not stage.learners_run:
            # Stop the pods directly. The StatefulSets with zero replicas may not have been applied, and other workloads
            # wait for the quota.
            stopping.stop(self.kube, owner, only_learners=stage is Lifecycle.FINISHED)
        return problems

    def _apply(
        self, owner: Owner, federation: Federation, observed: Observed, manifests: list[Manifest]
    ) -> list[Problem]:
        """Apply the Secrets, which pods need in order to start, and then `manifests`. Return what was refused."""
        answers = self._memory(owner).answers
        requests = certificate_requests(federation, owner)
        try:
            provided = provided_secrets(self.kube, federation, owner)
            own_issued_secrets(self.kube, owner, provided)
            secrets = wanted_secrets(federation, owner, observed.children, provided, self.now())
        except CertificatesError as error:
            return [*apply(self.kube, owner, observed, requests, answers, prune=False), error.problem]
        if self.settings.pull_secrets:
            secrets += pull_secrets(owner, manifests, read_credentials(self.settings.pull_secrets))
        refused = apply(self.kube, owner, observed, [*requests, *secrets, *manifests], answers)
        if federation.spec.security.tls.enabled and (announce_error := self._announcements.announce(owner, observed)):
            log.warning("%s/%s: pods were not announced: %s", owner.namespace, owner.name, announce_error)
        return refused

    def _adopt(self, owner: Owner, federation: Federation, observed: Observed, plan: PartitionPlan) -> Problem | None:
        """Mark the spec's `existingClaim`, if any, as used by this federation. Return the problem if that fails."""
        name = federation.spec.controller.storage.existing_claim
        if name is None:
            return None
        return adopt(self.kube, owner, federation, name, observed.child("PersistentVolumeClaim", name), plan)

    def _is_controller_busy(self, owner: Owner, observed: Observed, previous: FederationStatus) -> bool:
        """Return whether a controller that does not respond is probably just busy.

        That is assumed for PATIENCE_SECONDS if it has responded before, or if it has only just become ready and may not
        be reachable from every node yet.
        """
        memory = self._memory(owner)
        if not observed.no_answer:
            memory.silent_since = None
            return False
        if memory.silent_since is None:
            memory.silent_since = self.monotonic()
        available = find(previous.conditions, ConditionType.CONTROLLER_AVAILABLE)
        was_healthy = available is not None and (
            available.status == ConditionStatus.TRUE or available.reason == Reason.STARTING
        )
        return was_healthy and self.monotonic() - memory.silent_since < PATIENCE_SECONDS

    def _memory(self, owner: Owner) -> Memory:
        return self._memories.setdefault((owner.namespace, owner.name), Memory())

    def _report_blocked(self, owner: Owner, manifest: Manifest, reason: Reason, problems: Iterable[str]) -> None:
        """Write a status that says why the spec cannot be applied, and update the Workload if there is a queue."""
        generation = manifest["metadata"].get("generation", 0)
        previous = read_status(manifest)
        message = "; ".join(problems)
        queued = while_blocked(self.kube, owner, manifest, reason, message, self.now())
        conditions = blocked(generation, Judgement(False, reason, message), queued, previous, self.now())
        self._report(owner, previous, previous.model_copy(update={"conditions": conditions}))

    def _report(self, owner: Owner, previous: FederationStatus, status: FederationStatus) -> None:
        """Write the status if a write is due, and create an Event for each new reason in its conditions."""
        memory = self._memory(owner)
        if not due(status, previous, self.monotonic() - memory.written_at):
            return
        memory.written_at = self.monotonic()
        if refused := write_status(self.kube, owner, status):
            self.on_refused_status()
            log.error("%s/%s: the status lacks a part that is refused: %s", owner.namespace, owner.name, refused)
            memory.written_at += REFUSED_SECONDS
        for notice in notices(previous.conditions, status.conditions):
            self._emit(owner, notice)

    def _emit(self, owner: Owner, notice: Notice) -> None:
        """Log a notice and record it as an Event. The status has already been written, so a lost Event does no harm."""
        where = {"namespace": owner.namespace, "federation": owner.name}
        level = logging.INFO if notice.kind == NORMAL else logging.WARNING
        message = f"{owner.namespace}/{owner.name}: {notice.reason}: {notice.message}"
        log.log(level, "%s", message, extra={**where, "reason": notice.reason})
        try:
            record(self.kube, event(owner, notice.kind, notice.reason, notice.message, self.now()))
        except KubeError as error:
            log.warning("event %s was not recorded: %s", notice.reason, error, extra=where)
