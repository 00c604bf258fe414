"""Kueue's Workload (v1beta2): how it is built, what its status means, and what its owner writes there. Pure."""

from dataclasses import dataclass
from datetime import datetime

from metisfl.spec import API_GROUP
from metisfl_operator import names
from metisfl_operator.reconcile.reasons import valid_reason
from metisfl_operator.resources.metadata import Manifest, Owner, decorated, digest, metadata

WORKLOAD = "Workload"
KUEUE = "kueue.x-k8s.io"
MAX_POD_SETS = 18

_REQUEST = f"{API_GROUP}/request"
_SCHEDULING = ("nodeSelector", "affinity", "tolerations", "priorityClassName", "runtimeClassName")
_REQUEUED_AT_ONCE = ("Preempted", "NodeFailures")
"""The evictions after which a Workload returns to the queue at once. After others, Kueue decides when it does."""


def name_of(owner: Owner) -> str:
    """Return the Workload's name. It has a part of the UID, so that no federation gets a predecessor's admission."""
    return f"federation-{owner.name}-{owner.uid[:5]}"


def build(owner: Owner, queue: str, pod_sets: list[Manifest], priority: Manifest) -> Manifest:
    """Return the Workload that asks `queue` for quota for these pod sets. `priority` has its priority fields."""
    labels = {names.LABEL_FEDERATION: owner.name, f"{KUEUE}/job-uid": owner.uid}
    meta = {**metadata(owner, name_of(owner), labels), "annotations": {_REQUEST: _request_digest(queue, pod_sets)}}
    spec = {"queueName": queue, "podSets": pod_sets, **priority}
    workload = {"apiVersion": f"{KUEUE}/v1beta2", "kind": WORKLOAD, "metadata": meta, "spec": spec}
    return decorated(workload, owner.labels, owner.annotations)


def _request_digest(queue: str, pod_sets: list[Manifest]) -> str:
    """Return a digest of the queue and of everything in the pods that affects quota or the choice of flavours.

    Other changes, such as a new image, keep the admission.
    """

    def needs(pod: Manifest) -> object:
        containers = [*pod.get("initContainers", ()), *pod["containers"]]
        resources = [(container.get("resources"), container.get("restartPolicy")) for container in containers]
        # Pods without claims keep the digest of earlier releases, and so their admission.
        return resources, [pod.get(key) for key in _SCHEDULING], *pod.get("resourceClaims", ())

    requests = sorted((pod_set["name"], pod_set["count"], needs(pod_set["template"]["spec"])) for pod_set in pod_sets)
    return digest([queue, requests])


@dataclass(frozen=True)
class Workload:
    """An existing Workload. The methods that return a manifest give a merge patch of its status."""

    manifest: Manifest

    @property
    def spec(self) -> Manifest:
        spec: Manifest = self.manifest["spec"]
        return spec

    @property
    def status(self) -> Manifest:
        return self.manifest.get("status") or {}

    def condition(self, kind: str) -> Manifest:
        return next((each for each in self.status.get("conditions", ()) if each["type"] == kind), {})

    def holds(self, kind: str) -> bool:
        """Return whether the condition of this type is true."""
        return self.condition(kind).get("status") == "True"

    @property
    def has_quota(self) -> bool:
        return self.holds("QuotaReserved") and not self.holds("Finished")

    @property
    def is_active(self) -> bool:
        return bool(self.spec.get("active", True))

    @property
    def is_admitted(self) -> bool:
        is_stopped = self.holds("Evicted") or not self.is_active
        return self.has_quota and self.holds("Admitted") and bool(self.status.get("admission")) and not is_stopped

    @property
    def admission(self) -> str:
        """A digest that identifies the present admission. It changes if the Workload is admitted again."""
        return digest(
            [
                self.manifest["metadata"]["uid"],
                self.status["admission"],
                self.condition("Admitted").get("lastTransitionTime"),
            ]
        )

    def serves(self, queue: str, pod_sets: list[Manifest]) -> bool:
        """Return whether this Workload still asks this queue for exactly these pods.

        If not, it has to be replaced: Kueue allows no change while quota is reserved, and a finished Workload cannot be
        used again.
        """
        meta = self.manifest["metadata"]
        is_over = self.holds("Finished") or "deletionTimestamp" in meta
        return not is_over and meta.get("annotations", {}).get(_REQUEST) == _request_digest(queue, pod_sets)

    def why_waiting(self) -> tuple[str, str]:
        """Return the reason and the message that explain why Kueue has not admitted this Workload."""
        if not self.is_active:
            cause = self.condition("Evicted").get("message") or "spec.active is false"
            return "Deactivated", f"{cause}; delete Workload {self.manifest['metadata']['name']} to queue again"

        evicted = self.condition("Evicted") if self.holds("Evicted") else {}
        if self.has_quota and not evicted:
            unready_checks = [
                check for check in self.status.get("admissionChecks", ()) if check.get("state") != "Ready"
            ]
            details = "; ".join(
                f"admission check {check['name']}: {check.get('message') or check.get('state')}"
                for check in unready_checks
            )
            return "UnsatisfiedAdmissionChecks", details or "quota is reserved, and Kueue has not admitted it yet"

        # An eviction explains more than a pending reservation, so its reason and its message come first.
        pending = {} if self.has_quota else self.condition("QuotaReserved")
        messages = dict.fromkeys(condition["message"] for condition in (evicted, pending) if condition.get("message"))
        reason = valid_reason((evicted or pending).get("reason", "")) or "Pending"
        return reason, "; ".join(messages) or "Kueue has not looked at it yet; if this lasts, check that Kueue runs"

    def released(self, now: datetime) -> Manifest:
        """Return the patch that frees the quota after an eviction.

        Apply it once the pods are gone. Other Workloads cannot use the quota until then.
        """
        reason = self.condition("Evicted").get("reason", "")
        message = self.condition("Evicted").get("message", "")
        patch = self._conditions_patch(
            now,
            ("QuotaReserved", False, "Pending", message),
            ("Admitted", False, "NoReservation", "The workload has no reservation"),
            ("Requeued", reason in _REQUEUED_AT_ONCE, reason, message),
            ("PodsReady", False, "WaitForStart", "The pods have been stopped"),
        )
        return {**patch, "status": {**patch["status"], "admission": None}}

    def finished(self, now: datetime, *, complete: bool) -> Manifest:
        return self._conditions_patch(
            now, ("Finished", True, "Succeeded" if complete else "Failed", "The federation has ended")
        )

    def with_readiness(self, now: datetime, *, ready: bool) -> Manifest | None:
        """Return the patch for PodsReady, or None if it stays. Kueue evicts a Workload whose pods stay unready."""
        previous_reason = self.condition("PodsReady").get("reason", "WaitForStart")
        if self.condition("PodsReady") and self.holds("PodsReady") == ready:
            return None
        if ready:
            reason = "Recovered" if previous_reason == "WaitForRecovery" else "Started"
            return self._conditions_patch(now, ("PodsReady", True, reason, "All pods are ready"))
        reason = "WaitForRecovery" if self.holds("PodsReady") else "WaitForStart"
        return self._conditions_patch(now, ("PodsReady", False, reason, "Not all pods are ready"))

    def patch(self, **parts: Manifest) -> Manifest:
        """Return a merge patch with the resource version, because Kueue writes to the same object."""
        meta = {key: self.manifest["metadata"][key] for key in ("name", "namespace", "resourceVersion")}
        return {"kind": WORKLOAD, "metadata": meta, **parts}

    def _conditions_patch(self, now: datetime, *changes: tuple[str, bool, str, str]) -> Manifest:
        """Return a patch that sets conditions, each given as `(type, holds, reason, message)`, and keeps the others."""
        conditions = {condition["type"]: condition for condition in self.status.get("conditions", ())}
        for kind, holds, reason, message in changes:
            has_same_status = self.condition(kind).get("status") == str(holds)
            transition_time = conditions[kind]["lastTransitionTime"] if has_same_status else f"{now:%Y-%m-%dT%H:%M:%SZ}"
            conditions[kind] = {
                "type": kind,
                "status": str(holds),
                "reason": reason,
                "message": message,
                "observedGeneration": self.manifest["metadata"].get("generation", 0),
                "lastTransitionTime": transition_time,
            }
        return self.patch(status={"conditions": list(conditions.values())})
