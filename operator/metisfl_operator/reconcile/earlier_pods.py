"""Reads a federation's pod settings from its StatefulSets, because operators before 0.5.0 did not record them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from metisfl.spec import KIND, FederationSpec
from metisfl.variables import ControllerVariable
from metisfl_operator import names
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.resources.metadata import Manifest, Owner
from metisfl_operator.resources.pod_settings import PodSettings

_IDS = ("runAsUser", "runAsGroup", "fsGroup")


def settings_in_use(kube: Kube, owner: Owner, spec: FederationSpec, current: PodSettings) -> PodSettings:
    """Return the settings that the existing pods show, and take the others from `current`. Raises KubeError."""
    spec_json = spec.model_dump(mode="json", by_alias=True, exclude_none=True)
    in_use: dict[str, Any] = {}
    for template, options, learner_image in _templates(kube, owner.namespace, owner.name, spec_json):
        pod = template["spec"]
        for container in pod["containers"]:
            if container["name"] == names.CONTROLLER:
                variables = {variable["name"]: variable.get("value") for variable in container["env"]}
                in_use["log_format"] = variables.get(ControllerVariable.LOG_FORMAT, current.log_format)
                in_use["image_pull_policy"] = container["imagePullPolicy"]
                if container["startupProbe"]["periodSeconds"] > 1:
                    in_use["template_version"] = 1
                if not options.get("image"):
                    in_use["controller_image"] = container["image"]
            elif container["name"] in (names.LEARNER, names.AGGREGATOR) and not learner_image:
                in_use["learner_image"] = container["image"]

        # A user or group ID that the spec does not set came from the operator's settings.
        for key in _IDS:
            if key not in options.get("securityContext", ()):
                in_use["run_as_user"] = pod["securityContext"].get(key)

        # Operators before 0.5.0 added no common labels, annotations or pull secret. Newer pods can have them, and get
        # here if the recorded settings were deleted with their ConfigMap.
        for part in ("labels", "annotations"):
            present = template["metadata"].get(part, {})
            candidates = in_use.get(part, getattr(current, part))
            in_use[part] = {key: present[key] for key in candidates if key in present}

        has_secret = {"name": names.pull_secret(owner.name)} in pod.get("imagePullSecrets", ())
        in_use["pull_secret"] = in_use.get("pull_secret") or has_secret
    return current.model_copy(update=in_use)


def _templates(kube: Kube, namespace: str, name: str, spec: Manifest) -> Iterator[tuple[Manifest, Manifest, str]]:
    """Yield `(template, options, image)` for each pod template of a federation and of its groups' federations.

    `options` is the part of the spec that configures these pods. `image` is the image that the spec names for their
    learner or aggregator, or an empty string.
    """
    selector = f"{names.LABEL_FEDERATION}={name}"
    groups = spec["learnerGroups"]
    templates = {
        stateful_set["metadata"]["name"]: stateful_set["spec"]["template"]
        for stateful_set in kube.list("StatefulSet", namespace, selector)
    }
    if template := templates.get(names.controller_name(name)):
        yield template, spec.get("controller", {}), groups[0].get("image", "")
    for group in groups:
        if template := templates.get(names.learners_name(name, group["name"])):
            yield template, group, group.get("image", "")
    for group_federation in kube.list(KIND, namespace, selector):
        # The names of groups are longer than their parent's, so wrong labels cannot cause a loop.
        if group_federation["metadata"]["name"].startswith(f"{name}-"):
            yield from _templates(kube, namespace, group_federation["metadata"]["name"], group_federation["spec"])
