"""What a federation's pods get from the operator's installation, and not from the spec. Pure.

A federation keeps these settings through an upgrade, and its pod templates must then stay the same. So if a release
changes the templates of an unchanged spec, the change needs a new `settings.TEMPLATE_VERSION`.
tests/integration/operator/test_upgrade.py checks this with the last release.
"""

from dataclasses import dataclass, replace

from pydantic import BaseModel, ConfigDict

from metisfl.spec import API_GROUP
from metisfl_operator import names
from metisfl_operator.resources.metadata import Manifest, Owner, decorated
from metisfl_operator.settings import Settings

REQUEST_ANNOTATION = f"{API_GROUP}/upgrade-requested-at"
"""On a Federation, each new value asks for an upgrade. The controller's ConfigMap has the value that was seen last."""
SETTINGS_ANNOTATION = f"{API_GROUP}/pod-settings"

_FROM_SETTINGS = (
    "controller_image",
    "learner_image",
    "image_pull_policy",
    "log_format",
    "run_as_user",
    "template_version",
    "metrics_token_sha256",
)


class PodSettings(BaseModel):
    model_config = ConfigDict(frozen=True)

    controller_image: str
    learner_image: str
    image_pull_policy: str
    log_format: str
    run_as_user: int | None
    template_version: int = 1
    """Settings that release 0.5.0 has stored lack it."""
    metrics_token_sha256: str | None = None
    pull_secret: bool = False
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}

    @classmethod
    def of(cls, settings: Settings, owner: Owner) -> PodSettings:
        """Return the settings for a federation that starts now."""
        return cls(
            **{name: getattr(settings, name) for name in _FROM_SETTINGS},
            pull_secret=settings.pull_secrets is not None,
            labels=dict(sorted(owner.labels.items())),
            annotations=dict(sorted(owner.annotations.items())),
        )

    def applied_to(self, settings: Settings) -> Settings:
        """The settings with which to build the pods."""
        return replace(settings, **{name: getattr(self, name) for name in _FROM_SETTINGS})

    def completed(self, manifest: Manifest, owner: Owner) -> Manifest:
        """Return a StatefulSet with the labels, annotations and pull secret added to its pods, or any other object
        as it is.
        """
        if manifest["kind"] != "StatefulSet":
            return manifest
        template = decorated(manifest["spec"]["template"], self.labels, self.annotations)
        pod = template["spec"]
        if self.pull_secret and self._uses_registry(pod):
            secrets = [*pod.get("imagePullSecrets", ()), {"name": names.pull_secret(owner.name)}]
            template = {**template, "spec": {**pod, "imagePullSecrets": secrets}}
        return {**manifest, "spec": {**manifest["spec"], "template": template}}

    def _uses_registry(self, pod: Manifest) -> bool:
        """Return whether a pod uses the registry of a default image.

        Other pods get no pull secret, because a pod with one does not get those of its ServiceAccount.
        """
        registries = tuple(f"{image.rpartition('/')[0]}/" for image in (self.controller_image, self.learner_image))
        return any(container["image"].startswith(registries) for container in pod["containers"])


@dataclass(frozen=True)
class Upgrade:
    """The settings that the pods should have now, and the latest request for an upgrade."""

    pods: PodSettings
    request: str = ""

    @property
    def annotations(self) -> dict[str, str]:
        """The annotations that store these settings on the controller's ConfigMap and StatefulSet."""
        request = {REQUEST_ANNOTATION: self.request} if self.request else {}
        return {SETTINGS_ANNOTATION: self.pods.model_dump_json(), **request}
