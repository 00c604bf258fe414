"""Creates a volume claim from an archive, by putting its members on the volume."""

import tarfile
from dataclasses import dataclass
from pathlib import Path

from metisfl.archive import Manifest
from metisfl.archive.manifest import HISTORY, MODELS
from metisfl.archive.reading import UNFINISHED
from metisfl.archive.writing import padded
from metisfl.federation.names import PLAN_ANNOTATION, controller_name
from metisfl.host.progress import Progress
from metisfl_driver.cluster.access import Cluster, ClusterError, Json
from metisfl_driver.cluster.federations import federation
from metisfl_driver.cluster.formatting import state_loss
from metisfl_driver.cluster.pod_runtime import PodChoices, pod_runtime
from metisfl_driver.cluster.put.files import File, Listing, Stamp
from metisfl_driver.cluster.put.job import Placement, job_manifest
from metisfl_driver.cluster.put.putting import receiver_of_job, temporary_job
from metisfl_driver.cluster.put.transfer import transfer
from metisfl_driver.cluster.volume_pods import Claim, collection, create_or_roll_back, labelled

_LABELS = {"app.kubernetes.io/name": "metisfl-restore", "app.kubernetes.io/managed-by": "metisfl"}
_ADVICE = {409: "choose another name with --claim, or delete it if its data is lost"}


@dataclass(frozen=True)
class Archive:
    """A file that has been verified. `stamp` was taken before that."""

    path: Path
    stamp: Stamp
    manifest: Manifest

    def listing(self) -> Listing:
        """Return the members as parts of the file. They are located from its end, which is two blocks of zeros."""
        size, _ = self.stamp
        end = size - 2 * tarfile.BLOCKSIZE
        files = []
        for member in reversed(self.manifest.members):
            start = end - padded(member.bytes)
            files.append(File(self.path, member.name, member.bytes, self.stamp, start))
            end = start - tarfile.BLOCKSIZE  # the member's header
        return Listing(files, empty_folders=[MODELS])


def lost_claim(cluster: Cluster, name: str) -> Claim | None:
    """Return the volume claim that Federation `name` needs again after losing its state.

    Returns None if its state is not lost, or if the Federation cannot be read.
    """
    try:
        resource = federation(cluster, name)
    except ClusterError:
        return None
    if not state_loss(resource):
        return None
    storage = resource["spec"].get("controller", {}).get("storage", {})
    claim = storage.get("existingClaim") or controller_name(name)
    return Claim(claim, storage.get("size", "1Gi"), storage.get("storageClassName"))


def restore(cluster: Cluster, archive: Archive, claim: Claim, choices: PodChoices, progress: Progress) -> None:
    """Create the claim, and put the archive's members on its volume. If this fails, no claim is left.

    Raises ClusterError, and SourceError or OSError if the archive has changed or cannot be read.
    """
    volume = claim.manifest(labels=_LABELS, annotations={PLAN_ANNOTATION: archive.manifest.plan.text()})
    claims = collection(cluster, "persistentvolumeclaims")

    progress("starting a pod", 0, 0)
    with pod_runtime(cluster, choices) as runtime:
        # No controller starts while a folder of this name exists.
        job = job_manifest(claim.name, runtime, Placement(), choices.start_seconds, staging=UNFINISHED)
        job["spec"]["template"]["spec"] |= _nodes_of_controller(cluster, archive.manifest.federation)
        with (
            create_or_roll_back(cluster, claims, labelled(volume, runtime), _ADVICE),
            temporary_job(cluster, job) as uid,
            receiver_of_job(cluster, claim.name, uid, choices.start_seconds) as receiver,
        ):
            if {HISTORY, MODELS} & set(receiver.call("names")):
                raise ClusterError(
                    f"the volume of claim '{claim.name}' already contains the state of a federation; if a Federation "
                    "uses this claim, delete that, and create it again afterwards"
                )
            transfer(receiver, archive.listing(), progress, overwrite=False)
            receiver.call("discard")


def _nodes_of_controller(cluster: Cluster, name: str) -> Json:
    """Return the fields that choose the nodes for a Federation's controller, if the Federation exists.

    A new volume may be tied to the node or the zone of its first pod.
    """
    try:
        controller = federation(cluster, name)["spec"].get("controller", {})
    except ClusterError:
        return {}
    fields = {key: controller[key] for key in ("nodeSelector", "tolerations") if key in controller}
    if node_affinity := controller.get("affinity", {}).get("nodeAffinity"):
        fields["affinity"] = {"nodeAffinity": node_affinity}
    return fields
