"""The StatefulSet of a learner group. Learners have stable names, and so always use the same partition of the data."""

from pathlib import Path

from metisfl.federation.names import MODEL_KEY_ENTRY, mounted_key_secret
from metisfl.spec import Federation, LearnerGroup
from metisfl.spec.groups import LearnerStorage
from metisfl.time_limits import FIRST_CONNECT_SECONDS, HANG_SECONDS
from metisfl.user_code.script_command import Command
from metisfl.variables import LearnerVariable
from metisfl.workspace import ARCHIVE
from metisfl_operator import names
from metisfl_operator.resources import pod
from metisfl_operator.resources.edition import FIRST_EDITION, Edition
from metisfl_operator.resources.metadata import Manifest, Owner, metadata
from metisfl_operator.resources.source import CodeMounts, SourceConfigMap, code_in_workspace, mounted_code, project_code
from metisfl_operator.resources.volume import claim_of, claim_spec, class_annotation
from metisfl_operator.settings import Settings

_TERMINATION_LOG = "/dev/termination-log"
_MODEL_KEY_FILE = f"{pod.MODEL_KEY_DIRECTORY}/{MODEL_KEY_ENTRY}"


def learner_set(
    owner: Owner,
    federation: Federation,
    group: LearnerGroup,
    settings: Settings,
    replicas: int,
    edition: Edition = FIRST_EDITION,
) -> Manifest:
    """Return a group's StatefulSet. All its pods start at the same time, and accept no connections."""
    labels = names.labels(owner.name, names.LEARNER, group.name)
    code = _code(federation, group, settings, edition.source)

    volumes = [pod.scratch(), *group.volumes]
    if group.storage is None:
        volumes.insert(0, {"name": pod.STATE_VOLUME, "emptyDir": {}})
    if federation.spec.security.tls.enabled:
        volumes.append(
            {
                "name": pod.ACCESS_VOLUME,
                "secret": {
                    "secretName": names.bootstrap_secret(owner.name, group.name),
                    "defaultMode": pod.SECRET_MODE,
                },
            }
        )
    if key_secret := mounted_key_secret(federation):
        items = [{"key": MODEL_KEY_ENTRY, "path": MODEL_KEY_ENTRY}]
        source = {"secretName": key_secret, "items": items, "defaultMode": pod.SECRET_MODE}
        volumes.append({"name": pod.MODEL_KEY_VOLUME, "secret": source})

    container = _container(owner, federation, group, settings, code)
    spec = pod.pod_spec(container, [*volumes, *code.volumes], grace_seconds=30, user=settings.run_as_user)
    if code.init_containers:
        spec["initContainers"] = code.init_containers
    selector = names.selector_labels(owner.name, names.LEARNER, group.name)
    return {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": metadata(owner, names.learners_name(owner.name, group.name), labels),
        "spec": {
            "replicas": replicas,
            "serviceName": names.controller_name(owner.name),
            "podManagementPolicy": "Parallel",
            "selector": {"matchLabels": selector},
            "template": pod.template(group, labels, edition.annotations, spec, selector),
            **({"volumeClaimTemplates": [_claim_template(group.storage)]} if group.storage else {}),
        },
    }


def learner_claims(owner: Owner, group: LearnerGroup, replicas: int) -> list[Manifest]:
    """The learners' volume claims, with the names that their StatefulSet expects.

    Claims that the StatefulSet creates itself would not be deleted with the Federation, so it is only applied after
    these exist.
    """
    if group.storage is None:
        return []
    workload = names.learners_name(owner.name, group.name)
    labels = names.labels(owner.name, names.LEARNER, group.name)
    return [
        {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {
                **metadata(owner, claim_of(pod.STATE_VOLUME, workload, ordinal), labels),
                "annotations": class_annotation(group.storage.storage_class_name),
            },
            "spec": claim_spec(group.storage.size, group.storage.storage_class_name),
        }
        for ordinal in range(replicas)
    ]


def _claim_template(storage: LearnerStorage) -> Manifest:
    return {"metadata": {"name": pod.STATE_VOLUME}, "spec": claim_spec(storage.size, storage.storage_class_name)}


def _code(
    federation: Federation, group: LearnerGroup, settings: Settings, source: SourceConfigMap | None
) -> CodeMounts:
    """Return the parts of a learner's pod that provide its code, depending on where that code is stored."""
    reference = federation.spec.learner.source_ref
    if source is None:
        # Mount the ConfigMap although it does not exist. The pods then cannot start, and Kubernetes reports why.
        return CodeMounts() if reference is None else mounted_code(reference.name)
    if ARCHIVE in source.keys:
        return project_code(source, group, group.image or settings.learner_image, settings.image_pull_policy)
    return code_in_workspace(source, group)


def _container(
    owner: Owner, federation: Federation, group: LearnerGroup, settings: Settings, code: CodeMounts
) -> Manifest:
    mounts = [
        pod.mount(pod.STATE_VOLUME, pod.STATE_DIRECTORY),
        pod.mount(pod.SCRATCH_VOLUME, pod.SCRATCH_DIRECTORY),
        *group.volume_mounts,
    ]
    if federation.spec.security.tls.enabled:
        mounts.append(pod.mount(pod.ACCESS_VOLUME, pod.ACCESS_DIRECTORY, read_only=True))
    if mounted_key_secret(federation):
        mounts.append(pod.mount(pod.MODEL_KEY_VOLUME, pod.MODEL_KEY_DIRECTORY, read_only=True))
    # With -P, as in a local run, the working directory does not come before the standard library.
    safe_path = ["-P"] if code.working_directory else []
    return pod.container(
        names.LEARNER,
        group.image or settings.learner_image,
        settings.image_pull_policy,
        command=[code.python, *safe_path, "-m", "metisfl_learner"],
        **({"workingDir": code.working_directory} if code.working_directory else {}),
        env=pod.merged_env(_environment(owner, federation, group, settings, code), group),
        **pod.env_from(group),
        resources=pod.LEARNER_RESOURCES if group.resources is None else pod.resources(group.resources),
        volumeMounts=[*mounts, *code.mounts],
        terminationMessagePath=_TERMINATION_LOG,
    )


def _environment(
    owner: Owner, federation: Federation, group: LearnerGroup, settings: Settings, code: CodeMounts
) -> list[Manifest]:
    learner = federation.spec.learner
    fixed_seeds = federation.spec.aggregation.deterministic or federation.spec.training.seed is not None
    key = {"name": names.token_secret(owner.name), "key": names.FINGERPRINT_KEY, "optional": True}
    return [
        *pod.env(
            {
                LearnerVariable.CONTROLLER: names.endpoint(owner.name, owner.namespace),
                LearnerVariable.ENTRYPOINT: learner.entrypoint,
                **_command(learner.command, code),
                LearnerVariable.GROUP: group.name,
                LearnerVariable.STATE_DIR: pod.STATE_DIRECTORY,
                LearnerVariable.TLS_DIR: pod.ACCESS_DIRECTORY if federation.spec.security.tls.enabled else None,
                LearnerVariable.MODEL_KEY_FILE: _MODEL_KEY_FILE if mounted_key_secret(federation) else None,
                LearnerVariable.PARK_AFTER_STOP: "true",
                LearnerVariable.SHARE_ERRORS: "true",
                LearnerVariable.FIXED_SEEDS: "true" if fixed_seeds else None,
                LearnerVariable.TERMINATION_LOG: _TERMINATION_LOG,
                LearnerVariable.LOG_FORMAT: settings.log_format,
                **connection_limits(group),
                "PYTHONPATH": code.import_path,
                # Frameworks need both, and the pod's user is not defined in the image.
                "HOME": pod.SCRATCH_DIRECTORY,
                "USER": "metisfl",
            }
        ),
        {"name": str(LearnerVariable.POD_NAME), "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
        {"name": str(LearnerVariable.INSTANCE), "valueFrom": {"fieldRef": {"fieldPath": "metadata.uid"}}},
        {"name": str(LearnerVariable.FINGERPRINT_KEY), "valueFrom": {"secretKeyRef": key}},
    ]


def connection_limits(group: LearnerGroup) -> dict[str, str]:
    """Return the default limits for connecting as variables, if the group has its own image.

    They are part of template 5, so removing them would restart pods.
    """
    if not group.image:
        return {}
    return {
        LearnerVariable.CONNECT_DEADLINE_SECONDS: f"{HANG_SECONDS:g}",
        LearnerVariable.FIRST_CONNECT_SECONDS: f"{FIRST_CONNECT_SECONDS:g}",
    }


def _command(arguments: list[str] | None, code: CodeMounts) -> dict[str, str]:
    """Return the environment variables that tell a learner which command to run, if the spec has one."""
    if arguments is None:
        return {}
    # A project's requirements are installed for its own Python.
    program = code.python if arguments[0] in ("python", "python3") else arguments[0]
    launcher = [code.python, "-m", "torch.distributed.run"] if program == "torchrun" else [program]
    return Command([*launcher, *arguments[1:]], Path(code.working_directory or code.import_path or "")).variables()
