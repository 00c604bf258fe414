"""Starts the Job, sends the files to its pod, and removes the Job."""

import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass

from metisfl.host.progress import Progress
from metisfl_driver.cluster.access import Cluster, ClusterError, Json, RefusedError
from metisfl_driver.cluster.forwarding import ForwardingError
from metisfl_driver.cluster.pod_runtime import PodChoices, pod_runtime
from metisfl_driver.cluster.put import job
from metisfl_driver.cluster.put.files import Listing
from metisfl_driver.cluster.put.transfer import CopiedFiles, Receiver, transfer
from metisfl_driver.cluster.volume_pods import (
    Claim,
    check_can_start,
    collection,
    create_or_roll_back,
    labelled,
    why_not_ready,
)

_POLL_SECONDS = 0.5
_LISTENING_SECONDS = 60
_REMOVAL_SECONDS = 60
_PERMISSIONS = "`metisfl data put --help` lists the permissions that you need, which the role edit has"


@dataclass(frozen=True)
class PutRequest:
    """The options of `metisfl data put`. `new_claim` is the claim to create if `claim` does not exist."""

    claim: str
    new_claim: Claim | None
    overwrite: bool
    node: str | None
    pod: PodChoices


def put(cluster: Cluster, listing: Listing, request: PutRequest, progress: Progress) -> CopiedFiles:
    """Put the files on the claim's volume. If this fails, a new claim is deleted unless pods wait for it.

    Raises ClusterError, and SourceError or OSError if the files cannot be read.
    """
    try:
        return _put(cluster, listing, request, progress)
    except RefusedError as error:
        if error.code == 403:
            raise ClusterError(f"{error}; {_PERMISSIONS}") from error
        raise


def _put(cluster: Cluster, listing: Listing, request: PutRequest, progress: Progress) -> CopiedFiles:
    claims = collection(cluster, "persistentvolumeclaims")
    existing = _find(cluster, f"{claims}/{request.claim}")
    claim = existing or _new_claim(cluster, request)
    pods = cluster.get(collection(cluster, "pods"))["items"]
    place = job.placement(claim, pods, request.node)

    progress("starting a pod", 0, 0)
    # The Job comes first, so that a command that finds another one at work does not delete the claim that both need.
    with (
        pod_runtime(cluster, request.pod) as runtime,
        temporary_job(cluster, job.job_manifest(request.claim, runtime, place, request.pod.start_seconds)) as uid,
        ExitStack() as stack,
    ):
        if existing is None:
            stack.enter_context(create_or_roll_back(cluster, claims, labelled(claim, runtime), {403: _PERMISSIONS}))
            if any(job.uses_claim(pod, request.claim) for pod in pods):
                # Keep the claim in any case. These pods would block its deletion, and so a second attempt.
                stack.close()
        receiver = stack.enter_context(receiver_of_job(cluster, request.claim, uid, request.pod.start_seconds))
        return transfer(receiver, listing, progress, overwrite=request.overwrite)


def _new_claim(cluster: Cluster, request: PutRequest) -> Json:
    """Return the manifest of the claim to create. Raises ClusterError if the user has not asked for one."""
    if request.new_claim is None:
        raise ClusterError(
            f"there is no claim '{request.claim}' in {cluster.location}; to create it, add --create with its size, "
            "such as --create 1Gi"
        )
    return request.new_claim.manifest(labels=job.LABELS)


@contextmanager
def temporary_job(cluster: Cluster, manifest: Json) -> Iterator[str]:
    """Create the Job and yield its uid. Afterwards, delete it, and wait until its pod has released the volume."""
    name = manifest["metadata"]["name"]
    path = f"{_jobs(cluster)}/{name}"
    busy = (
        "another `metisfl data put` is writing to this claim, or was killed a moment ago; wait for it, or stop it "
        f"with: kubectl delete job {name} -n {cluster.namespace}"
    )
    with create_or_roll_back(cluster, _jobs(cluster), manifest, {403: _PERMISSIONS, 409: busy}) as uid:
        try:
            yield uid
        finally:
            # If this fails, Kubernetes removes the Job a little later.
            with suppress(ClusterError):
                cluster.delete(path, uid, dependents_first=True)
                deadline = time.monotonic() + _REMOVAL_SECONDS
                while _find(cluster, path) and time.monotonic() < deadline:
                    time.sleep(_POLL_SECONDS)


def _running_pod(cluster: Cluster, claim: str, job_uid: str, deadline: float) -> str:
    """Wait until the Job's pod runs, and return its name. Raises ClusterError if it cannot start."""
    while True:
        pod = _pod_of_job(cluster, claim, job_uid)
        if pod is None:
            if rejection := _last_warning(cluster, job_uid):
                raise ClusterError(f"the pod that receives the files cannot be created: {rejection}")
        elif pod["status"].get("phase") == "Running":
            return str(pod["metadata"]["name"])
        else:
            check_can_start(pod, "the pod that receives the files")
        if time.monotonic() > deadline:
            raise ClusterError(
                f"the pod that receives the files did not start in time: {_delay(cluster, claim, pod)}; "
                "to wait longer, raise --timeout"
            )
        time.sleep(_POLL_SECONDS)


def _pod_of_job(cluster: Cluster, claim: str, job_uid: str) -> Json | None:
    pods = cluster.get(collection(cluster, "pods"), {"labelSelector": f"job-name={job.job_name(claim)}"})["items"]
    for pod in pods:
        if any(owner["uid"] == job_uid for owner in pod["metadata"].get("ownerReferences", [])):
            return dict(pod)
    return None


def _delay(cluster: Cluster, claim: str, pod: Json | None) -> str:
    """Explain why the pod has not started."""
    if pod is None:
        return "its Job has not created it"
    found = _find(cluster, f"{collection(cluster, 'persistentvolumeclaims')}/{claim}")
    if found is not None and found.get("status", {}).get("phase") == "Pending":
        cause = _last_warning(cluster, found["metadata"]["uid"]) or why_not_ready(pod)
        return f"claim '{claim}' is not bound to a volume: {cause}"
    return _last_warning(cluster, pod["metadata"]["uid"]) or why_not_ready(pod)


def _last_warning(cluster: Cluster, uid: str) -> str | None:
    """Return the message of the last warning event about an object, or None.

    The scheduler's events are left out, because they keep their first message when the cause changes.
    """
    selector = {"fieldSelector": f"involvedObject.uid={uid},type=Warning,reason!=FailedScheduling"}
    events = cluster.get(collection(cluster, "events"), selector)["items"]
    return str(events[-1]["message"]) if events else None


@contextmanager
def receiver_of_job(cluster: Cluster, claim: str, job_uid: str, start_seconds: float) -> Iterator[Receiver]:
    """Wait until the Job's pod runs, and connect to its receiver. Raises ClusterError."""
    pod = _running_pod(cluster, claim, job_uid, time.monotonic() + start_seconds)
    # From now on, the receiver ends by itself when the connection closes or is silent.
    cluster.merge(f"{_jobs(cluster)}/{job.job_name(claim)}", {"spec": {"activeDeadlineSeconds": None}})
    # It only listens a moment after its pod has started.
    deadline = time.monotonic() + _LISTENING_SECONDS
    while True:
        try:
            forwarded = cluster.forward(pod, job.PORT)
        except ForwardingError as error:
            advice = f"; {_PERMISSIONS}" if error.forbidden else ""
            raise ClusterError(f"pod '{pod}' cannot be reached: {error}{advice}") from error
        with forwarded:
            receiver = Receiver(forwarded)
            try:
                receiver.ping()
            except OSError as error:
                if time.monotonic() > deadline:
                    raise ClusterError(f"pod '{pod}' does not answer on a forwarded port: {error}") from error
            else:
                yield receiver
                return
        time.sleep(_POLL_SECONDS)


def _find(cluster: Cluster, path: str) -> Json | None:
    """Return the object at `path`, or None if it does not exist."""
    try:
        return dict(cluster.get(path))
    except RefusedError as error:
        if error.code != 404:
            raise
        return None


def _jobs(cluster: Cluster) -> str:
    return collection(cluster, "jobs", "/apis/batch/v1")
