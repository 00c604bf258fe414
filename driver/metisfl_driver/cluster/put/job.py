"""The Job that receives the files: its node and its manifest. Pure."""

import hashlib
import inspect
import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from metisfl_driver.cluster.access import ClusterError, Json
from metisfl_driver.cluster.pod_runtime import Runtime
from metisfl_driver.cluster.put import receiver
from metisfl_driver.cluster.volume_pods import MOUNT, labelled, pod_template

PORT = 8080
LABELS = {"app.kubernetes.io/name": "metisfl-data", "app.kubernetes.io/managed-by": "metisfl"}

_KEPT_SECONDS = 10
"""How long a Job is kept after its end, so that the command can read why its pod has failed."""


@dataclass(frozen=True)
class Placement:
    """Where the pod must run, and the group that the volume's files must keep. Both may be None."""

    node: str | None = None
    tolerations: Sequence[Json] = ()
    fs_group: int | None = None


def placement(claim: Json, pods: Iterable[Json], node: str | None) -> Placement:
    """Decide where the pod runs. `node` is the user's choice. Raises ClusterError if no pod can write to the claim.

    If another pod uses the claim, a ReadWriteOnce volume can only be mounted on that pod's node. The new pod also takes
    its fsGroup, because Kubernetes would otherwise give all files to a group that the other pod does not have.
    """
    name = claim["metadata"]["name"]
    modes = claim["spec"]["accessModes"]
    if "deletionTimestamp" in claim["metadata"]:
        raise ClusterError(f"claim '{name}' is being deleted; wait until it is gone, or choose another claim")
    if modes == ["ReadOnlyMany"]:
        raise ClusterError(f"claim '{name}' is ReadOnlyMany, so no pod can write to it; choose another claim")

    chosen = Placement(node, [{"operator": "Exists"}]) if node else Placement()
    other = next((pod for pod in pods if _has_mounted(pod, name)), None)
    if other is None:
        return chosen
    if "ReadWriteOncePod" in modes:
        raise ClusterError(
            f"claim '{name}' is ReadWriteOncePod, and pod '{other['metadata']['name']}' uses it; stop that pod first, "
            "for example with metisfl suspend"
        )
    fs_group = other["spec"].get("securityContext", {}).get("fsGroup")
    if "ReadWriteMany" in modes:
        return Placement(chosen.node, chosen.tolerations, fs_group)
    return Placement(other["spec"]["nodeName"], other["spec"].get("tolerations", []), fs_group)


def job_name(claim: str) -> str:
    """Return the name of a claim's Job. A claim's own name may be too long for a Job."""
    return f"metisfl-put-{hashlib.sha256(claim.encode()).hexdigest()[:10]}"


def job_manifest(
    claim: str, runtime: Runtime, place: Placement, start_seconds: float, staging: str = receiver.STAGING
) -> Json:
    """Return the Job. It ends after `start_seconds`, unless that deadline is removed once its pod runs.

    `staging` is the folder of the volume that holds the files until all have arrived.
    """
    command = ["python", "-I", "-X", "utf8", "-c", inspect.getsource(receiver), MOUNT, str(PORT), staging]
    template = pod_template(runtime, LABELS, claim, {"name": "put", "command": command})
    pod = template["spec"]
    pod["tolerations"] = list(place.tolerations)
    if place.fs_group is not None:
        pod["securityContext"]["fsGroup"] = place.fs_group
    if place.node is not None:
        # With nodeName, the pod would bypass the scheduler, which is what binds a new claim.
        term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [place.node]}]}
        required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
        pod["affinity"] = {"nodeAffinity": required}
    job = {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": job_name(claim), "labels": LABELS},
        "spec": {
            "backoffLimit": 0,
            "activeDeadlineSeconds": math.ceil(start_seconds) + _KEPT_SECONDS,
            "ttlSecondsAfterFinished": _KEPT_SECONDS,
            "template": template,
        },
    }
    return labelled(job, runtime)


def _has_mounted(pod: Json, claim: str) -> bool:
    """Return whether a pod is on a node, has not ended, and uses the claim."""
    if not pod["spec"].get("nodeName") or pod.get("status", {}).get("phase") in ("Succeeded", "Failed"):
        return False
    return uses_claim(pod, claim)


def uses_claim(pod: Json, claim: str) -> bool:
    volumes = pod["spec"].get("volumes", [])
    return any(volume.get("persistentVolumeClaim", {}).get("claimName") == claim for volume in volumes)
