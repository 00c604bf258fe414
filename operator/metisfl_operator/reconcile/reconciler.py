"""Reconciles one Federation: observe, compute the desired objects, apply, report."""

import logging
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from metisfl.federation.partitions import PlanError
from metisfl.spec import KIND, Federation, SpecError, parse_federation
from metisfl.spec.checks import cluster_problems, immutable_changes
from metisfl.spec.federation import MANAGER
from metisfl.spec.status import ConditionStatus, ConditionType, FederationStatus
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
from metisfl_operator.reconcile.default_masks import decide_masks
from metisfl_operator.reconcile.desired import desired, plan_for
from metisfl_operator.reconcile.editions import choose_edition
from metisfl_operator.reconcile.events import NORMAL, Notice, notices, record
from metisfl_operator.reconcile.family import follow_parent
from metisfl_operator.reconcile.kept_logs import keep_logs
from metisfl_operator.reconcile.kueue import stopping
from metisfl_operator.reconcile.kueue.admission import wait_for_quota
from metisfl_operator.reconcile.kueue.blocked import while_blocked
from metisfl_operator.reconcile.lifecycle import Lifecycle, with_default_ttl
from metisfl_operator.reconcile.lost_nodes import replace_lost_learners
from metisfl_operator.reconcile.lost_state import detect_lost_state, is_loss_accepted, start_over
from metisfl_operator.reconcile.normalized import NormalizedObjects
from metisfl_operator.reconcile.observe import Observed, observe, read_status
from metisfl_operator.reconcile.ownership import take_over, with_identity
from metisfl_operator.reconcile.pods_report import pods_report
from metisfl_operator.reconcile.problem import Judgement, Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.reporting import write_status
from metisfl_operator.reconcile.retention import retains_volume, update_claim_owner
from metisfl_operator.reconcile.schedule import ACTIVE_SECONDS, QUIET_SECONDS, STARTING_SECONDS, next_pass_seconds
from metisfl_operator.reconcile.settings_requests import answer_request
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.reconcile.stage import check_prerequisites, decide_stage
from metisfl_operator.reconcile.start_deadline import check_start_deadline
from metisfl_operator.reconcile.status import due, status_of
from metisfl_operator.reconcile.upgrades import choose_pod_settings, needed_upgrade
from metisfl_operator.registry_credentials import read_credentials
from metisfl_operator.resources.configmap import accepted_federation
from metisfl_operator.resources.event import event
from metisfl_operator.resources.groups import instance_of
from metisfl_operator.resources.inheritance import with_chosen_metadata
from metisfl_operator.resources.metadata import Manifest, Owner
from metisfl_operator.resources.mounts import sources_in_pods
from metisfl_operator.resources.pull_secret import pull_secrets
from metisfl_operator.resources.rollback import unknown_fields
from metisfl_operator.resources.settings_request import is_settings_request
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
    now: Callable[[], datetime] = lambda: datetime.now(UTC)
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
        if is_settings_request(manifest):
            return answer_request(self.kube, manifest, self.settings, self.now())
        if not is_ours(manifest):
            return None

        # Read the spec, and take over the objects that a restore has left without an owner.
        meta = manifest["metadata"]
        owner = Owner(name, namespace, meta["uid"], meta["creationTimestamp"], instance=instance_of(manifest))
        with self._reporting_invalid_spec(owner, manifest):
            federation = parse_federation(manifest)
            if problems := cluster_problems(federation):
                raise SpecError(problems)
        if problem := take_over(self.kube, owner, federation):
            self._report_blocked(owner, manifest, problem.reason, [problem.message])
            return ACTIVE_SECONDS
        owner = with_chosen_metadata(with_identity(self.kube, owner), manifest, self.settings.metadata)

        # Observe what exists, and compare the spec with the one that was accepted last.
        observed = observe(self.kube, self.controllers, owner, federation.spec)
        federation = with_default_ttl(federation, self.settings.ttl_seconds_after_finished)
        previous = read_status(manifest)
        situation = Situation(
            owner, federation, Lifecycle.RUNNING, observed, 0, previous, self.now(), manifest=manifest
        )
        if unknown := unknown_fields(situation.configuration):
            stop_pods(self.kube, observed)
            words = f"this operator does not know {', '.join(unknown)}, which the spec has set; upgrade the operator"
            self._report_blocked(owner, manifest, Reason.NEWER_RELEASE_NEEDED, [words])
            return ACTIVE_SECONDS
        with self._reporting_invalid_spec(owner, manifest):
            situation = replace(situation, federation=decide_masks(situation))
            accepted = accepted_federation(situation.configuration)
            if accepted is not None and (changes := immutable_changes(accepted, situation.federation)):
                raise SpecError(changes)
        situation = choose_pod_settings(self.kube, situation, self.settings)
        if step := needed_upgrade(situation, self.settings):
            self._report_blocked(owner, manifest, Reason.UPGRADE_NEEDED, [step])
            # No event tells a group that its parent has been upgraded.
            return ACTIVE_SECONDS if federation.spec.parent else QUIET_SECONDS
        if is_loss_accepted(situation):
            self._report(owner, previous, start_over(self.kube, situation))
            return 0.0

        return self._report_and_schedule(self._run_steps(situation), previous)

    def _run_steps(self, situation: Situation) -> Situation:
        """Decide which pods should run, and make the cluster match. Each step builds on those before it."""
        situation = detect_lost_state(self.kube, situation)
        situation = check_start_deadline(situation, controller_is_busy=self._is_controller_busy(situation))
        situation = choose_edition(self.kube, situation)
        situation = follow_parent(situation)
        situation = decide_stage(situation)
        situation = check_prerequisites(self.kube, situation)
        situation = self._assign_partitions(situation)
        situation = wait_for_quota(self.kube, situation, self.settings)
        situation = self._apply_desired(situation)
        situation = replace_lost_learners(self.kube, situation)
        self._report_pods(situation)
        return situation

    def _report_pods(self, situation: Situation) -> None:
        """Tell a running controller whom it should wait for."""
        owner = situation.owner
        if not situation.stage.learners_run:
            return
        if error := self._announcements.report(owner, situation.observed, pods_report(situation)):
            log.warning("%s/%s: pods were not reported: %s", owner.namespace, owner.name, error)

    def _assign_partitions(self, situation: Situation) -> Situation:
        """Read and extend the partition plan. An unreadable one is not replaced, as that could reassign the data."""
        owner = situation.owner
        try:
            plan = plan_for(situation.federation, situation.observed, owner)
        except PlanError as error:
            problem = Problem(Reason.PLAN_UNREADABLE, f"PersistentVolumeClaim of {owner.name}", str(error))
            queued = while_blocked(self.kube, owner, situation.manifest, problem.reason, problem.message, situation.now)
            return replace(situation, refused=[*situation.refused, problem], queued=queued)
        return replace(situation, sources=sources_in_pods(situation.federation.spec, plan).extended())

    def _apply_desired(self, situation: Situation) -> Situation:
        """Build the objects of the federation's stage, and apply those that differ. Without a plan, apply nothing."""
        if situation.sources is None:
            return situation
        owner = situation.owner
        stage = situation.stage
        retain = retains_volume(situation)
        update_claim_owner(self.kube, situation, retain=retain)
        wanted = desired(
            federation=situation.federation,
            owner=owner,
            settings=situation.pod_settings(self.settings),
            sources=situation.sources,
            stage=stage,
            observed=situation.observed,
            rollout=situation.rollout,
            placement=situation.placement,
            upgrade=situation.upgrade,
            retains_volume=retain,
        )

        problems = list(situation.refused)
        if not stage.learners_run:
            keep_logs(self.kube, owner, situation.observed)
        if situation.loss is None and (unusable := adopt(self.kube, situation, situation.sources.plan)):
            problems.append(unusable)
        else:
            problems += self._apply(owner, situation.federation, situation.observed, wanted.manifests)
            problems += wanted.class_conflicts
        if problems and situation.placement and not stage.learners_run:
            # Stop the pods directly. The StatefulSets with zero replicas may not have been applied, and other workloads
            # wait for the quota.
            stopping.stop(self.kube, owner, only_learners=stage is Lifecycle.FINISHED)
        return replace(
            situation,
            refused=problems,
            awaited=wanted.learners,
            short_of_partitions=wanted.short_of_partitions,
            now=self.now(),
        )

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

    @contextmanager
    def _reporting_invalid_spec(self, owner: Owner, manifest: Manifest) -> Iterator[None]:
        """Report a SpecError in the status, and raise InvalidFederationError instead."""
        try:
            yield
        except SpecError as error:
            self._report_blocked(owner, manifest, Reason.INVALID_SPEC, error.problems)
            raise InvalidFederationError(str(error)) from error

    def _report_and_schedule(self, situation: Situation, previous: FederationStatus) -> float:
        """Write the status, and return the seconds until the next pass."""
        # A controller that is briefly too busy to respond has reported nothing new, so the last status is kept.
        keeps_last_status = self._is_controller_busy(situation)
        status = situation.previous if keeps_last_status else status_of(situation)
        self._report(situation.owner, previous, status)
        available = find(previous.conditions, ConditionType.CONTROLLER_AVAILABLE)
        if keeps_last_status and available is not None and available.reason == Reason.STARTING:
            return STARTING_SECONDS
        # A new status is an input of the next pass, and may not have been written yet.
        return next_pass_seconds(situation) if status == previous else ACTIVE_SECONDS

    def _is_controller_busy(self, situation: Situation) -> bool:
        """Return whether a controller that does not respond is probably just busy.

        That is assumed for PATIENCE_SECONDS if it has responded before, or if it has only just become ready and may not
        be reachable from every node yet.
        """
        memory = self._memory(situation.owner)
        if not situation.observed.no_answer:
            memory.silent_since = None
            return False
        if memory.silent_since is None:
            memory.silent_since = self.monotonic()
        available = find(situation.previous.conditions, ConditionType.CONTROLLER_AVAILABLE)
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
