"""Describes what the learners of each group find in their pods, so that `Sources` can tell who reads the same data.

Where the spec does not show a difference, two volumes count as the same one. The learners' fingerprints reveal a wrong
answer of that kind. Nothing would reveal that learners each use all of one file.
"""

import re
from collections.abc import Mapping
from posixpath import join, normpath

from metisfl import workspace
from metisfl.federation.locations import IMAGE, OWN_MACHINES, PROJECT, SCRATCH, Location, Mounts
from metisfl.federation.partitions import PartitionPlan
from metisfl.federation.sources import Sources
from metisfl.spec import FederationSpec, LearnerGroup
from metisfl_operator.resources.metadata import Manifest

_VARIABLE = re.compile(r"\$\(([^)]*)\)")
_WITHOUT_EFFECT_ON_CONTENT = ("readOnly", "defaultMode", "optional")
_EFFECT_OF_CONTAINER = ("image", "command", "args", "env", "envFrom", "workingDir")


def sources_in_pods(spec: FederationSpec, plan: PartitionPlan) -> Sources:
    """Return the sources of a federation in a cluster."""
    return Sources(spec, plan, {group.name: _mounts(spec, group) for group in spec.learner_groups})


def _mounts(spec: FederationSpec, group: LearnerGroup) -> Mounts:
    if group.external:
        return OWN_MACHINES
    mounts: dict[str, Location | None] = {"/": Location.of(IMAGE, group.image)}
    if spec.learner.source_ref is not None:
        mounts[workspace.DIRECTORY] = PROJECT

    variables = {variable.name: variable.value for variable in group.env if variable.value is not None}
    effects = [_effect(group, container) for container in group.init_containers]
    for mount in group.volume_mounts:
        folder = normpath(join("/", str(mount.get("mountPath"))))
        volume = _volume(group, mount.get("name"), effects)
        sub_path = _sub_path(mount, variables)
        if sub_path is None:
            mounts[folder] = None
        else:
            mounts[folder] = Location(volume.volume, normpath(join(volume.path, sub_path)))
    return mounts


def _sub_path(mount: Manifest, variables: Mapping[str, str]) -> str | None:
    """Return the folder of its volume that a mount shows, or None if that depends on the pod."""
    expression = str(mount.get("subPathExpr", ""))
    if not variables.keys() >= set(_VARIABLE.findall(expression)):
        return None
    return _VARIABLE.sub(lambda match: variables[match[1]], expression) or str(mount.get("subPath", ""))


def _volume(group: LearnerGroup, name: object, effects: list[object]) -> Location:
    """Return the root of a volume of the group's pods. `effects` has the `_effect` of each init container."""
    kind, fields = _declaration(group, name)
    # Volumes such as nfs name a folder of a larger file system.
    path = str(fields.pop("path", "."))
    if kind == "hostPath":
        return Location.of(kind, [group.node_selector, group.affinity], path)
    if kind not in ("emptyDir", "ephemeral"):
        return Location.of(kind, fields, path)

    # Each pod gets a new volume, which its init containers may fill.
    initial_content = None if kind == "emptyDir" else fields
    mounted_names = [mount.get("name") for container in group.init_containers for mount in _volume_mounts(container)]
    if name not in mounted_names:
        return Location(SCRATCH) if kind == "emptyDir" else Location.of(kind, initial_content)
    return Location.of(kind, [initial_content, effects])


def _declaration(group: LearnerGroup, name: object) -> tuple[str, Manifest]:
    """Return the kind of a volume, and the fields that identify its content."""
    volume = next((volume for volume in group.volumes if volume.get("name") == name), {})
    for kind, fields in volume.items():
        if isinstance(fields, dict):
            return kind, {field: value for field, value in fields.items() if field not in _WITHOUT_EFFECT_ON_CONTENT}
    return "emptyDir", {}  # This is the default of Kubernetes.


def _effect(group: LearnerGroup, container: Manifest) -> object:
    """Return what decides the files that an init container writes: its program, and the volumes that it can read."""
    inputs = []
    for mount in _volume_mounts(container):
        kind, fields = _declaration(group, mount.get("name"))
        content = {} if kind == "emptyDir" else fields
        inputs.append([mount.get("mountPath"), mount.get("subPath"), mount.get("subPathExpr"), kind, content])
    return [[container.get(field) for field in _EFFECT_OF_CONTAINER], inputs]


def _volume_mounts(container: Manifest) -> list[Manifest]:
    mounts = container.get("volumeMounts")
    # The API server only validates a container when its StatefulSet is applied.
    return [mount for mount in mounts if isinstance(mount, dict)] if isinstance(mounts, list) else []
