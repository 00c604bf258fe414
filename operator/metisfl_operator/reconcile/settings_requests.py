"""Answers the requests that `resources.settings_request` describes."""

from datetime import datetime

from metisfl.spec import KIND
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.registry_credentials import read_credentials
from metisfl_operator.resources.inheritance import with_chosen_metadata
from metisfl_operator.resources.metadata import Manifest, Owner
from metisfl_operator.resources.pod_settings import SETTINGS_ANNOTATION, PodSettings
from metisfl_operator.resources.pull_secret import pull_secret
from metisfl_operator.settings import Settings

LIFETIME_SECONDS = 3600
"""The age at which a request is deleted, in case its command was killed."""


def answer_request(kube: Kube, request: Manifest, settings: Settings, now: datetime) -> float | None:
    """Answer or delete a request, and return the seconds until it needs another pass. Raises KubeError."""
    meta = request["metadata"]
    seconds_left = LIFETIME_SECONDS - (now - datetime.fromisoformat(meta["creationTimestamp"])).total_seconds()
    if seconds_left <= 0:
        kube.delete(request)
        return None
    if SETTINGS_ANNOTATION not in meta.get("annotations", {}):
        owner = with_chosen_metadata(Owner(meta["name"], meta["namespace"], meta["uid"]), request, settings.metadata)
        if settings.pull_secrets:
            kube.apply(pull_secret(owner, read_credentials(settings.pull_secrets)))
        answer = {SETTINGS_ANNOTATION: PodSettings.of(settings, owner).model_dump_json()}
        answered = {"name": owner.name, "namespace": owner.namespace, "annotations": answer}
        kube.overwrite({"kind": KIND, "metadata": answered})
    return seconds_left
