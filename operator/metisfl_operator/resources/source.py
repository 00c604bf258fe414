"""The learners' code in a ConfigMap: its immutable copy, and how a learner's pod uses it."""

from dataclasses import dataclass, field

from metisfl import workspace
from metisfl.federation.source import CONTENT_FIELDS, is_pinned, pinned_name, source_sha256
from metisfl.spec import API_GROUP, LearnerGroup
from metisfl_operator import names
from metisfl_operator.resources import pod
from metisfl_operator.resources.metadata import Manifest, Owner, metadata

ORIGIN_ANNOTATION = f"{API_GROUP}/copy-of"

_FILES_VOLUME = "metisfl-workspace"
_PACKAGES_VOLUME = "metisfl-packages"
_PACKAGES_DIRECTORY = "/opt/metisfl-packages"
_UNPACKING_DIRECTORY = "/opt/metisfl-workspace"
"""Where the init container unpacks a project. Below the learner's own path, the group may mount read-only volumes."""


@dataclass(frozen=True)
class SourceConfigMap:
    """An immutable ConfigMap."""

    name: str
    sha256: str
    keys: frozenset[str]
    copy: Manifest | None = None
    """The object, if the operator creates it."""

    @classmethod
    def of(cls, owner: Owner, found: Manifest) -> SourceConfigMap:
        """Return the immutable source for the ConfigMap `found`.

        If `found` cannot change, it is used directly. Otherwise, the source is a copy, which is deleted with the
        federation.
        """
        meta = found["metadata"]
        sha256 = source_sha256(found)
        content = {name: found[name] for name in CONTENT_FIELDS if found.get(name)}
        keys = frozenset(key for files in content.values() for key in files)
        if is_pinned(found) and meta.get("labels", {}).get(names.LABEL_FEDERATION) != owner.name:
            return cls(meta["name"], sha256, keys)
        name = pinned_name(owner.name, sha256)
        copy = {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {
                **metadata(owner, name, names.labels(owner.name, names.LEARNER)),
                "annotations": {ORIGIN_ANNOTATION: origin_of(found)},
            },
            "immutable": True,
            **content,
        }
        return cls(name, sha256, keys, copy)


def origin_of(config_map: Manifest) -> str:
    """The name of the ConfigMap that this one is a copy of, or else its own."""
    meta = config_map["metadata"]
    return str(meta.get("annotations", {}).get(ORIGIN_ANNOTATION, meta["name"]))


@dataclass(frozen=True)
class CodeMounts:
    """The parts of a learner's pod that depend on where its code is. By default, the code is in the image."""

    volumes: list[Manifest] = field(default_factory=list)
    mounts: list[Manifest] = field(default_factory=list)
    init_containers: list[Manifest] = field(default_factory=list)
    import_path: str | None = None
    working_directory: str | None = None
    python: str = "python"


def mounted_code(config_map: str) -> CodeMounts:
    """Return the code as a read-only folder whose files are the keys of the ConfigMap."""
    return CodeMounts(
        volumes=[{"name": pod.SOURCE_VOLUME, "configMap": {"name": config_map}}],
        mounts=[pod.mount(pod.SOURCE_VOLUME, pod.SOURCE_DIRECTORY, read_only=True)],
        import_path=pod.SOURCE_DIRECTORY,
    )


def code_in_workspace(source: SourceConfigMap, group: LearnerGroup) -> CodeMounts:
    """Return the volumes and mounts that put each key of the ConfigMap into a writable working directory, as a file.

    Each file has its own mount, because an init container that copies them would delay the start.
    """
    mounted = mounted_code(source.name)
    user_mount_paths = {str(mount.get("mountPath", "")).rstrip("/") for mount in group.volume_mounts}
    if workspace.DIRECTORY in user_mount_paths:
        return mounted
    mounts = [*mounted.mounts, pod.mount(_FILES_VOLUME, workspace.DIRECTORY)]
    for key in sorted(source.keys):
        path = f"{workspace.DIRECTORY}/{key}"
        if path not in user_mount_paths:
            mounts.append({**pod.mount(pod.SOURCE_VOLUME, path, read_only=True), "subPath": key})
    return CodeMounts(
        volumes=[*mounted.volumes, {"name": _FILES_VOLUME, "emptyDir": {}}],
        mounts=mounts,
        import_path=workspace.DIRECTORY,
        working_directory=workspace.DIRECTORY,
    )


def project_code(source: SourceConfigMap, group: LearnerGroup, image: str, pull_policy: str) -> CodeMounts:
    """Return the volumes and the init container that unpack and install a project of `metisfl submit`.

    The init container gets the group's variables and volumes, which may configure pip, and its resources, which a quota
    may require.
    """
    mounted = mounted_code(source.name)
    prepare = pod.container(
        names.PROJECT,
        image,
        pull_policy,
        command=["python", "-m", workspace.__name__, pod.SOURCE_DIRECTORY, _UNPACKING_DIRECTORY, _PACKAGES_DIRECTORY],
        env=pod.merged_env(pod.env({"HOME": pod.SCRATCH_DIRECTORY}), group),
        **pod.env_from(group),
        resources=pod.resources(group.resources),
        volumeMounts=[
            *mounted.mounts,
            pod.mount(_FILES_VOLUME, _UNPACKING_DIRECTORY),
            pod.mount(_PACKAGES_VOLUME, _PACKAGES_DIRECTORY),
            pod.mount(pod.SCRATCH_VOLUME, pod.SCRATCH_DIRECTORY),
            *group.volume_mounts,
        ],
    )
    return CodeMounts(
        volumes=[*mounted.volumes, *({"name": name, "emptyDir": {}} for name in (_FILES_VOLUME, _PACKAGES_VOLUME))],
        mounts=[
            pod.mount(_FILES_VOLUME, workspace.DIRECTORY),
            pod.mount(_PACKAGES_VOLUME, _PACKAGES_DIRECTORY, read_only=True),
        ],
        init_containers=[prepare],
        import_path=workspace.DIRECTORY,
        working_directory=workspace.DIRECTORY,
        python=f"{_PACKAGES_DIRECTORY}/bin/python" if workspace.REQUIREMENTS in source.keys else "python",
    )
