"""Groups behind aggregators: each is a Federation of its own, which the operator then reconciles like any other."""

from metisfl.federation.groups import ENTRYPOINT, groups_of
from metisfl.federation.sources import Sources
from metisfl.spec import API_GROUP, Federation
from metisfl.spec.aggregators import ParentSpec
from metisfl.variables import LearnerVariable
from metisfl_operator import names
from metisfl_operator.resources import pod
from metisfl_operator.resources.edition import FIRST_EDITION, IMAGE_CHANGES_ANNOTATION, Edition
from metisfl_operator.resources.learners import connection_limits
from metisfl_operator.resources.metadata import Manifest, Owner, decorated, metadata
from metisfl_operator.settings import Settings

PARENT_VOLUME = "metisfl-parent"
PARENT_DIRECTORY = "/etc/metisfl-parent"
ENDPOINT_FILE = f"{pod.STATE_DIRECTORY}/endpoints.json"
INSTANCE_ANNOTATION = f"{API_GROUP}/instance"
"""On the Federation of a group that has lost its volume: the ID with which its aggregator enrols again."""


def instance_of(group: Manifest) -> str:
    """The ID with which the aggregator of this Federation may enrol once at its parent."""
    meta = group["metadata"]
    return str(meta.get("annotations", {}).get(INSTANCE_ANNOTATION, meta["uid"]))


def group_federations(
    owner: Owner, federation: Federation, sources: Sources, edition: Edition = FIRST_EDITION
) -> list[Manifest]:
    """Return a Federation for each aggregator. They run the parent's edition of the code, and are deleted with it."""
    manifests = [
        {
            "apiVersion": group_federation.api_version,
            "kind": group_federation.kind,
            "metadata": metadata(
                owner,
                group_federation.metadata.name,
                names.labels(owner.name, names.LEARNER, group_federation.spec.parent.group),
            ),
            "spec": _spec(group_federation, federation, edition),
        }
        for group_federation in groups_of(federation, sources).values()
        if group_federation.spec.parent is not None
    ]
    annotations = {IMAGE_CHANGES_ANNOTATION: str(edition.image_changes)} if edition.image_changes else {}
    return [decorated(manifest, {}, annotations) for manifest in manifests]


def _spec(below: Federation, parent: Federation, edition: Edition) -> Manifest:
    """Return the spec of the group's Federation `below`, with the code and continuation of its parent's edition."""
    spec = below.spec.model_dump(mode="json", by_alias=True, exclude_none=True, exclude_defaults=True)
    # Only for the column ROUNDS of kubectl: a group's controller ignores it.
    spec["termination"] = {"maxRounds": parent.spec.termination.max_rounds}
    if edition.source is not None:
        spec.setdefault("learner", {})["sourceRef"] = {"name": edition.source.name}
    if edition.continue_before is not None:
        spec["retryRequestedAt"] = str(edition.continue_before)
    return spec


def aggregator(owner: Owner, federation: Federation, parent: ParentSpec, settings: Settings, token: str) -> Manifest:
    """Return the container beside the group's controller. `token` is the file with the token of its REST API."""
    tls = federation.spec.security.tls.enabled
    return pod.container(
        names.AGGREGATOR,
        federation.spec.learner_groups[0].image or settings.learner_image,
        settings.image_pull_policy,
        command=["python", "-m", "metisfl_learner"],
        env=pod.env(
            {
                LearnerVariable.CONTROLLER: names.endpoint(parent.federation, owner.namespace),
                LearnerVariable.ENTRYPOINT: ENTRYPOINT,
                LearnerVariable.GROUP: parent.group,
                LearnerVariable.ORDINAL: str(parent.ordinal),
                # The aggregator's key is on the group's volume and outlasts the pod, so the instance is not the pod's
                # UID.
                LearnerVariable.INSTANCE: owner.instance or owner.uid,
                LearnerVariable.STATE_DIR: f"{pod.STATE_DIRECTORY}/aggregator",
                LearnerVariable.TLS_DIR: PARENT_DIRECTORY if tls else None,
                LearnerVariable.ENDPOINT_FILE: ENDPOINT_FILE,
                LearnerVariable.API_TOKEN_FILE: token,
                LearnerVariable.PARK_AFTER_STOP: "true",
                LearnerVariable.SHARE_ERRORS: "true",
                LearnerVariable.LOG_FORMAT: settings.log_format,
                **connection_limits(federation.spec.learner_groups[0]),
            }
        ),
        resources=pod.resources(federation.spec.controller.aggregator_resources),
        volumeMounts=[
            pod.mount(pod.STATE_VOLUME, pod.STATE_DIRECTORY),
            pod.mount(pod.ACCESS_VOLUME, pod.ACCESS_DIRECTORY, read_only=True),
            pod.mount(pod.SCRATCH_VOLUME, pod.SCRATCH_DIRECTORY),
            *([pod.mount(PARENT_VOLUME, PARENT_DIRECTORY, read_only=True)] if tls else []),
        ],
    )


def parent_volumes(federation: Federation, parent: ParentSpec) -> list[Manifest]:
    """Return the volume with the certificate with which the aggregator enrols at the parent, if TLS is enabled."""
    if not federation.spec.security.tls.enabled:
        return []
    secret = {
        "secretName": names.bootstrap_secret(parent.federation, parent.group),
        "defaultMode": pod.SECRET_MODE,
    }
    return [{"name": PARENT_VOLUME, "secret": secret}]
