"""Reads and writes a federation's Workload, and decides whether its pods may run.

A Federation with `spec.parent` needs no queue, because its pods count in its parent's quota. A federation whose queue
label is removed runs at once outside of the quota, or stops if a queue is required.
"""

import logging
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import cached_property, partial

from metisfl.federation.names import LABEL_QUEUE
from metisfl.spec.pods import pods_of
from metisfl.spec.status import ConditionType
from metisfl_operator import names
from metisfl_operator.api_server.kube import Kube, KubeError
from metisfl_operator.reconcile import pods
from metisfl_operator.reconcile.conditions import find
from metisfl_operator.reconcile.ending import Ending
from metisfl_operator.reconcile.kueue import workload as workloads
from metisfl_operator.reconcile.kueue.placement import ConflictError, Placement, combined
from metisfl_operator.reconcile.kueue.pod_sets import pod_sets as pod_sets_of
from metisfl_operator.reconcile.kueue.stopping import has_stopped
from metisfl_operator.reconcile.kueue.workload import KUEUE, MAX_POD_SETS, WORKLOAD, Workload
from metisfl_operator.reconcile.lifecycle import Lifecycle
from metisfl_operator.reconcile.observe import Observed, read_status
from metisfl_operator.reconcile.problem import Judgement
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.resources.metadata import Manifest, Owner
from metisfl_operator.settings import Settings

LABEL_PRIORITY = f"{KUEUE}/priority-class"
_LABEL_TIME_LIMIT = f"{KUEUE}/max-exec-time-seconds"
_NO_KUEUE = "this cluster does not have Kueue 0.15 or later"

_log = logging.getLogger(__name__)


def wait_for_quota(kube: Kube, situation: Situation, settings: Settings) -> Situation:
    """Ask the federation's queue, if it has one, and enter the stage QUEUED until it has quota. Raises KubeError."""
    if situation.sources is None:
        return situation
    owner = situation.owner
    settings = situation.pod_settings(settings)
    pod_sets = partial(pod_sets_of, owner, situation.federation, settings, situation.sources, situation.rollout.edition)
    gate = QuotaGate(
        kube, owner, situation.manifest, situation.observed, pod_sets, situation.now, settings.require_queue
    )
    admission = gate.admission(situation)
    waits = admission.queued is not None and admission.queued.holds
    return replace(
        situation,
        stage=Lifecycle.QUEUED if waits else situation.stage,
        queued=admission.queued,
        placement=admission.placement,
        workload_is_settled=admission.is_settled,
        ignored_labels=gate.ignored_labels(),
    )


@dataclass(frozen=True)
class Admission:
    """The queue's answer. The condition `queued` is true while no pod may run. Without a queue, it and `placement` are
    None."""

    queued: Judgement | None = None
    placement: Placement | None = None
    is_settled: bool = True
    """False if a write to the Workload has to be repeated."""


class _UnusableError(Exception):
    """The queue cannot be used until somebody changes the federation or the queue."""


@dataclass(frozen=True)
class QuotaGate:
    """Manages a federation's Workload during one pass, and decides whether its pods may run.

    `manifest` is the Federation, and `pod_sets` returns the pod sets for which it needs quota.
    """

    kube: Kube
    owner: Owner
    manifest: Manifest
    observed: Observed
    pod_sets: Callable[[], list[Manifest]]
    now: datetime
    requires_queue: bool = False
    _failed_writes: list[KubeError] = field(default_factory=list, init=False)
    _ignored_labels: list[str] = field(default_factory=list, init=False)

    def admission(self, situation: Situation) -> Admission:
        """Bring the Workload up to date, and decide whether pods may run. Raises KubeError."""
        if "parent" in self.manifest["spec"]:
            return Admission(placement=Placement.of(self.manifest))

        stage = situation.stage
        ending = Ending.of(situation.document, situation.previous)
        complete = ending is not None and ending.complete
        continuing = situation.rollout.continuing
        stored_placement = Placement.of(situation.configuration)
        runs_outside = stored_placement is None and stage.learners_run and self._has_started and not continuing
        if not self._queue or not self.kube.serves(WORKLOAD):
            if self.requires_queue:
                return self._without_required_queue(
                    stage, stored_placement, runs_outside=runs_outside, complete=complete
                )
            return self._ignore_queue(_NO_KUEUE) if self._queue else self._without_queue(stored_placement)
        if runs_outside and not self._workload:
            return self._ignore_queue(
                "the federation was already running; suspend and resume it to put it into the queue"
            )

        placement = stored_placement or Placement()
        try:
            if situation.rollout.blocks_pods and situation.refused:
                # The federation that has the initial model may need this very quota to start its controller.
                self._release_quota(Lifecycle.SUSPENDED, complete)
                obstacle = situation.refused[0]
                words = f"no quota is requested yet: {obstacle.message}"
                return Admission(Judgement(True, obstacle.reason, self._with_queue_name(words)), placement)
            if stage.learners_run:
                return self._admit(placement)
            return Admission(self._release_quota(stage, complete), placement)
        except (_UnusableError, ConflictError, KubeError) as error:
            refusal_codes = (400, 403, 422)  # Bad Request, Forbidden and Unprocessable Entity
            # An error of the API server itself must not stop pods that were admitted.
            if isinstance(error, KubeError) and error.code not in refusal_codes:
                raise
            return Admission(
                Judgement(stage.learners_run, Reason.QUEUE_UNUSABLE, self._with_queue_name(str(error))), placement
            )

    def ignored_labels(self) -> list[str]:
        """Return a warning for each of Kueue's labels that had no effect in `admission`."""
        warnings = [*self._ignored_labels]
        if _LABEL_TIME_LIMIT in self._labels:
            warnings.insert(0, f"{_LABEL_TIME_LIMIT} has no effect; set spec.termination.maxActiveSeconds")
        if LABEL_PRIORITY in self._labels and not self._queue:
            warnings.append(f"{LABEL_PRIORITY} has no effect without {LABEL_QUEUE}")

        for part in ("podLabels", "podAnnotations"):
            keys = {key for pod in pods_of(self.manifest["spec"]) for key in pod.get(part, ())}
            advice = f"is not supported in {part}; only the Federation's own labels put it into a queue"
            warnings += [f"{key} {advice}" for key in sorted(keys) if key.startswith(f"{KUEUE}/")]
        return [f"{Reason.LABEL_IGNORED}: {warning}" for warning in warnings]

    def _without_queue(self, stored: Placement | None) -> Admission:
        """Return the admission of a federation that names no queue, and delete its Workload if it was in one before."""
        was_queued = stored is not None or find(read_status(self.manifest).conditions, ConditionType.QUEUED)
        if was_queued and self._workload is not None:
            self.kube.delete(self._workload.manifest)
        # The condition stays, because the start deadline counts from the time at which it became false.
        no_quota_needed = Judgement(
            False, Reason.NO_QUOTA_NEEDED, f"The federation does not have the label {LABEL_QUEUE}"
        )
        return Admission(no_quota_needed if was_queued else None)

    def _without_required_queue(
        self, stage: Lifecycle, stored: Placement | None, *, runs_outside: bool, complete: bool
    ) -> Admission:
        """Return the admission if the operator requires a queue, but the label or Kueue itself is missing.

        Pods that already run outside of any quota keep running. No others may start.
        """
        command = f"kubectl label mfed {self.owner.name} -n {self.owner.namespace} {LABEL_QUEUE}=QUEUE"
        why = _NO_KUEUE if self._queue else f"the federation names none: {command}"
        message = f"The operator requires a queue, and {why}"
        if runs_outside:
            return Admission(Judgement(False, Reason.QUEUE_IGNORED, f"It runs outside of any quota. {message}"))
        if not stage.learners_run:
            return Admission(self._release_quota(stage, complete) if stored else None, stored)
        if stored:
            self._release_quota(Lifecycle.SUSPENDED, complete)
        return Admission(Judgement(True, Reason.QUEUE_UNUSABLE, message), stored)

    def _admit(self, placement: Placement) -> Admission:
        """Request quota for a federation that should run, and return whether Kueue has admitted it.

        A Workload that no longer matches the pods is replaced, but only after the pods have stopped.
        """
        pod_sets = self.pod_sets()
        workload = self._workload
        if workload is not None and workload.serves(self._queue, pod_sets):
            if workload.is_admitted:
                return self._run_admitted(workload, pod_sets, placement)
            if workload.has_quota and workload.holds("Evicted") and self._has_stopped():
                self._write(self.kube.merge_status, workload.released(self.now))
            self._follow_priority(workload, pod_sets)
            reason, message = workload.why_waiting()
        elif self._is_new or self._has_stopped():
            if workload is not None:
                self.kube.delete(workload.manifest)
            reason, message = self._create(pod_sets).why_waiting()
        else:
            reason = Reason.REQUEUING
            message = "the pods have no admission for this spec; they stop, and then queue"
        return Admission(
            Judgement(True, reason, self._with_queue_name(message)), placement, is_settled=not self._failed_writes
        )

    def _run_admitted(self, workload: Workload, pod_sets: list[Manifest], placement: Placement) -> Admission:
        """Tell Kueue whether the pods are ready, and return where they may run."""
        if placement.admission != workload.admission:
            placement = self._placement(workload, pod_sets)
        ready_pods = sum(map(pods.ready, (*self.observed.pods, *self.observed.pods_below)))
        needed_pods = sum(pod_set["count"] for pod_set in pod_sets)
        self._write(self.kube.merge_status, workload.with_readiness(self.now, ready=ready_pods >= needed_pods))
        self._follow_priority(workload, pod_sets)
        cluster_queue = workload.status["admission"].get("clusterQueue")
        return Admission(
            Judgement(False, Reason.ADMITTED, self._with_queue_name(f"admitted by {cluster_queue}")), placement
        )

    def _release_quota(self, stage: Lifecycle, complete: bool) -> Judgement:
        """Give up the quota of a federation that is suspended or has ended. Serving results needs no quota."""
        workload = self._workload
        is_suspended = stage is Lifecycle.SUSPENDED
        if workload is not None and not workload.holds("Finished"):
            if workload.has_quota and not self._has_stopped(only_learners=not is_suspended):
                return Judgement(
                    False, Reason.RELEASING_QUOTA, self._with_queue_name("the quota is held until the pods are gone")
                )
            if is_suspended:
                self.kube.delete(workload.manifest)
            else:
                self.kube.merge_status(workload.finished(self.now, complete=complete))
        return Judgement(False, Reason.NO_QUOTA_NEEDED, self._with_queue_name("the federation holds no quota"))

    def _create(self, pod_sets: list[Manifest]) -> Workload:
        """Create the Workload that asks for quota for these pod sets. Raises _UnusableError if that fails."""
        if len(pod_sets) > MAX_POD_SETS:
            raise _UnusableError(
                f"Kueue allows {MAX_POD_SETS} pod sets, and the controller and the learner groups need "
                f"{len(pod_sets)}; use fewer groups with more replicas"
            )
        wanted = workloads.build(self.owner, self._queue, pod_sets, self._priority(pod_sets))
        try:
            return Workload(self.kube.create(wanted))
        except KubeError as error:
            why = "the earlier one is still being deleted" if error.code == 409 else error
            raise _UnusableError(f"Workload {wanted['metadata']['name']} cannot be created: {why}") from error

    def _has_stopped(self, *, only_learners: bool = False) -> bool:
        return has_stopped(self.kube, self.owner, self.now, only_learners=only_learners)

    def _placement(self, workload: Workload, pod_sets: list[Manifest]) -> Placement:
        """Return where the admitted pods must run, according to their flavours and to Kueue's admission checks.

        Raises _UnusableError if Kueue has assigned a topology.
        """
        assignments = {entry["name"]: entry for entry in workload.status["admission"]["podSetAssignments"]}
        check_updates = [
            update for check in workload.status.get("admissionChecks", ()) for update in check.get("podSetUpdates", ())
        ]

        updates = {}
        for pod_set in pod_sets:
            name = pod_set["name"]
            assignment = assignments[name]
            if "topologyAssignment" in assignment:
                raise _UnusableError("topology-aware scheduling is not supported; use flavours without topologyName")
            flavours = sorted(set(assignment.get("flavors", {}).values()))
            flavour_specs = [self._read_required("ResourceFlavor", flavour).get("spec", {}) for flavour in flavours]
            from_flavours = [
                {"nodeSelector": spec.get("nodeLabels"), "tolerations": spec.get("tolerations")}
                for spec in flavour_specs
            ]
            from_checks = [update for update in check_updates if update["name"] == name]
            updates[name] = combined(pod_set, from_flavours + from_checks)
        return Placement(self.owner.name, workload.admission, updates)

    def _priority(self, pod_sets: list[Manifest]) -> Manifest:
        """Return the Workload's priority fields.

        As for a Job, they come from the class in the label, or else the first class of a pod, or else the cluster's
        default.
        """
        pod_classes = (pod_set["template"]["spec"].get("priorityClassName") for pod_set in pod_sets)
        group = KUEUE
        kind = "WorkloadPriorityClass"
        name = self._labels.get(LABEL_PRIORITY)
        if not name:
            group = "scheduling.k8s.io"
            kind = "PriorityClass"
            name = next(filter(None, pod_classes), None)
        if not name:
            defaults = [each for each in self.kube.search(kind, "", "") if each.get("globalDefault")]
            if not defaults:
                return {"priority": 0}
            name = min(defaults, key=lambda each: each["value"])["metadata"]["name"]
        reference = {"group": group, "kind": kind, "name": name}
        return {"priority": self._read_required(kind, name)["value"], "priorityClassRef": reference}

    def _follow_priority(self, workload: Workload, pod_sets: list[Manifest]) -> None:
        """Apply a change of the priority label. While quota is reserved, Kueue only lets one class replace another."""
        reference = workload.spec.get("priorityClassRef", {})
        wanted_class = self._labels.get(LABEL_PRIORITY, "")
        current_class = reference["name"] if reference.get("group") == KUEUE else ""
        if current_class == wanted_class:
            return

        warning_start = f"the priority stays {workload.spec.get('priority', 0)}, because"
        is_added_or_removed = not (current_class and wanted_class)
        if workload.has_quota and is_added_or_removed:
            self._ignored_labels.append(
                f"{warning_start} {LABEL_PRIORITY} cannot be added or removed while quota is reserved"
            )
        elif workload.has_quota and not self.kube.get("WorkloadPriorityClass", "", wanted_class):
            # A mistake in the label must not stop pods that were admitted.
            self._ignored_labels.append(f"{warning_start} there is no WorkloadPriorityClass {wanted_class}")
        else:
            self._write(
                self.kube.overwrite, workload.patch(spec={"priorityClassRef": None, **self._priority(pod_sets)})
            )

    def _read_required(self, kind: str, name: str) -> Manifest:
        if (found := self.kube.get(kind, "", name)) is None:
            raise _UnusableError(f"there is no {kind} {name}")
        return found

    def _write(self, call: Callable[[Manifest], Manifest], patch: Manifest | None) -> None:
        """Write a patch, if any. If the Workload has changed, or Kueue's webhook is down, the next pass retries."""
        try:
            if patch is not None:
                call(patch)
        except KubeError as error:
            self._failed_writes.append(error)
            if error.code == 500:
                _log.warning("a Workload was not updated: %s", error)
            elif error.code not in (404, 409):
                raise

    def _ignore_queue(self, why: str) -> Admission:
        """Return an admission that lets the pods run outside of any quota, and says why the label has no effect."""
        message = f"the label {LABEL_QUEUE}={self._queue} has no effect, and the pods run outside of any quota: {why}"
        return Admission(Judgement(False, Reason.QUEUE_IGNORED, message))

    def _with_queue_name(self, words: str) -> str:
        return f"Queue {self._queue}: {words}" if self._queue else f"No queue: {words}"

    @property
    def _is_new(self) -> bool:
        """Whether the federation has never had any objects or status, and so has no pods to stop.

        This avoids `has_stopped`, for which the API server reads the whole namespace.
        """
        return not (self._workload or self.observed.children or self.observed.pods or self.manifest.get("status"))

    @property
    def _has_started(self) -> bool:
        controller = self.observed.child("StatefulSet", names.controller_name(self.owner.name))
        return bool(controller and controller["spec"].get("replicas"))

    @property
    def _labels(self) -> dict[str, str]:
        return self.manifest["metadata"].get("labels") or {}

    @property
    def _queue(self) -> str:
        return self._labels.get(LABEL_QUEUE, "")

    @cached_property
    def _workload(self) -> Workload | None:
        """The federation's Workload, or None if it has none.

        It is read from the API server instead of the cache, because pods must not start on an admission that has been
        taken back.
        """
        manifest = self.kube.get(WORKLOAD, self.owner.namespace, workloads.name_of(self.owner))
        return None if manifest is None else Workload(manifest)
