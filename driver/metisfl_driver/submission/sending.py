"""Prepares a project for a cluster, and creates its objects there."""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from metisfl.federation.default_masks import contributors_in_status, for_existing_study, for_new_study
from metisfl.federation.names import LABEL_QUEUE, create_key_secret_command, mounted_key_secret
from metisfl.host.progress import Progress
from metisfl.spec import Federation, SpecError
from metisfl_driver.cluster import federations
from metisfl_driver.cluster.access import Cluster, ClusterError, Json, RefusedError
from metisfl_driver.cluster.install import default_image
from metisfl_driver.cluster.pod_runtime import PodChoices
from metisfl_driver.cluster.put.files import Listing, SourceError, list_files
from metisfl_driver.cluster.put.putting import PutRequest, put
from metisfl_driver.cluster.volume_pods import Claim, collection
from metisfl_driver.submission import NeedsImageError, SubmissionError, learner_image
from metisfl_driver.submission.added_learners import check_added_learners
from metisfl_driver.submission.changes import described
from metisfl_driver.submission.egress import restriction
from metisfl_driver.submission.model_volume import ModelVolume
from metisfl_driver.submission.objects import Submission
from metisfl_driver.submission.project import Project
from metisfl_driver.submission.requirements import involves_torch

_POD_START_SECONDS = 300
_QUEUE_NAME = re.compile(r"[a-z0-9]([-.a-z0-9]{0,61}[a-z0-9])?")


@dataclass(frozen=True)
class SubmitArguments:
    """The arguments of `metisfl submit`."""

    path: Path
    overrides: Sequence[str] = ()
    include: Sequence[str] = ()
    index_url: str | None = None
    from_image: str | None = None
    queue: str | None = None

    def project(self) -> Project:
        """Read the project. Raises SubmissionError."""
        return Project.read(self.path, self.overrides, self.include)

    def submission(self, project: Project, namespace: str | None, cluster: Cluster | None) -> Submission:
        """Return the objects to send. Raises SubmissionError and ClusterError.

        With a `cluster`, this checks that pods can install the requirements, and keeps the federation's queue.
        """
        submission = self._submission(project, namespace, cluster)
        meta = submission.federation["metadata"]
        queue = self.queue
        labels = meta.get("labels") or {}
        if queue is not None and not _QUEUE_NAME.fullmatch(queue):
            raise SubmissionError(f"{queue!r} is not the name of a queue; list them with: kubectl get localqueues")

        names_queue = queue is not None or LABEL_QUEUE in labels
        if cluster is not None and not names_queue:
            # Otherwise, a change that is submitted without --queue would take the federation out of its queue.
            with suppress(ClusterError):
                existing = federations.federation(cluster, meta["name"])
                queue = existing["metadata"].get("labels", {}).get(LABEL_QUEUE)
        if queue is not None:
            meta["labels"] = {**labels, LABEL_QUEUE: queue}
        return submission

    def _submission(self, project: Project, namespace: str | None, cluster: Cluster | None) -> Submission:
        """Create the objects from an image or from the project's files.

        If the project cannot run without an image of its own, the SubmissionError includes a Dockerfile.
        """
        if self.from_image is not None:
            return Submission.from_image(project, namespace, self.from_image)
        try:
            submission = Submission.of(project, namespace, self.index_url)
            needs_index = submission.pinned is not None and submission.pinned.needs_default_index
            if cluster and needs_index and (policy := restriction(cluster, project.federation)):
                raise NeedsImageError(
                    f"pods cannot install requirements.txt, because {policy} restricts their egress. If that allows a "
                    "package index, name it with --index-url"
                )
        except NeedsImageError as error:
            raise SubmissionError(
                f"{error}.\nBuild an image in {project.folder.absolute()} with this Dockerfile, push it, and submit "
                f"with --from-image IMAGE:\n\n{dockerfile(project)}"
            ) from error
        return submission


def dockerfile(project: Project) -> str:
    """Return a Dockerfile for the project, which starts from the image of its learners."""
    images = [group.image for group in project.federation.spec.learner_groups if group.image]
    if images:
        return project.dockerfile(images[0])
    may_need_cpu_builds = project.requirements is not None and involves_torch(project.requirements)
    return project.dockerfile(default_image("learner"), [learner_image.CPU_INDEX] if may_need_cpu_builds else [])


def send(cluster: Cluster, submission: Submission, progress: Progress = lambda *_: None) -> tuple[Json, list[str]]:
    """Create the objects, or change them if they exist. Raises ClusterError.

    Returns the Federation, and lines that say how its spec has changed. `progress` follows the initial model's copy.
    """
    _check_key_secret(cluster, submission.project.federation)
    with federations.replacing(cluster, submission.federation["metadata"]["name"]) as earlier:
        _check_masks(submission.project.federation, earlier)
        # A dry run comes first, so that a Federation that is refused leaves no ConfigMap behind.
        edited = federations.apply(cluster, submission.federation, dry_run=True)
        if earlier is not None:
            check_added_learners(cluster, earlier, edited)
        model_volume = submission.project.model_volume
        if model_volume and (earlier is None or earlier["spec"].get("initialModel") != edited["spec"]["initialModel"]):
            _copy_model(cluster, model_volume, progress)
        for config_map in submission.config_maps:
            _apply_config_map(cluster, config_map)
        applied = federations.apply(cluster, submission.federation)

    # The ConfigMaps can only name the Federation as their owner once it has a uid.
    meta = applied["metadata"]
    owner = {"apiVersion": applied["apiVersion"], "kind": applied["kind"], "name": meta["name"], "uid": meta["uid"]}
    for config_map in submission.config_maps:
        _apply_config_map(cluster, {**config_map, "metadata": {**config_map["metadata"], "ownerReferences": [owner]}})
    if model_volume:
        claim_path = f"{collection(cluster, 'persistentvolumeclaims')}/{model_volume.claim}"
        cluster.merge(claim_path, {"metadata": {"ownerReferences": [owner]}})
    return applied, [] if earlier is None else described(earlier, submission.federation, applied)


def _check_masks(federation: Federation, earlier: Json | None) -> None:
    """Raise ClusterError if the operator would refuse the federation because of its default masks."""
    try:
        # The operator has not accepted a Federation that has no observed generation.
        if earlier is None or "observedGeneration" not in earlier.get("status", {}):
            for_new_study(federation)
        else:
            for_existing_study(federation, contributors_in_status(earlier))
    except SpecError as error:
        raise ClusterError(f"nothing was submitted: {error}") from error


def _copy_model(cluster: Cluster, volume: ModelVolume, progress: Progress) -> None:
    """Create the volume's claim, and copy the initial model to it. Raises ClusterError."""
    request = PutRequest(
        claim=volume.claim,
        new_claim=Claim(volume.claim, volume.size, volume.storage_class),
        overwrite=False,
        node=None,
        pod=PodChoices(image=None, pull_secret=None, start_seconds=_POD_START_SECONDS),
    )
    try:
        files = [listed for file in volume.files for listed in list_files(file, PurePosixPath(file.name)).files]
        put(cluster, Listing(files), request, progress)
    except (ClusterError, SourceError, OSError) as error:
        raise ClusterError(
            f"the initial model cannot be copied: {error}. For more options, copy it with `metisfl data put` to a "
            "volume of spec.controller, and name its path there in spec.initialModel.file"
        ) from error


def _check_key_secret(cluster: Cluster, federation: Federation) -> None:
    """Raise ClusterError if the Secret with the model key does not exist. The key is never submitted.

    If the user may not read Secrets, the operator reports a missing one.
    """
    if (name := mounted_key_secret(federation)) is None:
        return
    try:
        cluster.get(f"/api/v1/namespaces/{cluster.namespace}/secrets/{name}")
    except RefusedError as error:
        if error.code == 404:
            raise ClusterError(
                f"learners need a model key, and there is no Secret '{name}' in {cluster.location}. Create it first:\n"
                f"  metisfl key new -o model.key\n  {create_key_secret_command(name, cluster.namespace)}"
            ) from error


def _apply_config_map(cluster: Cluster, config_map: Json) -> None:
    name = config_map["metadata"]["name"]
    try:
        cluster.apply(f"/api/v1/namespaces/{cluster.namespace}/configmaps/{name}", config_map)
    except RefusedError as error:
        raise ClusterError(f"ConfigMap '{name}' was refused in {cluster.location}: {error}") from error
