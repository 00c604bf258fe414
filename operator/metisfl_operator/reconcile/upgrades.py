"""Decides which images and pod settings a federation has: the operator's current ones, or those that it started with.

Replacing the pods interrupts a round, and may change the version of a framework in the middle of a study. So a
federation that has started keeps its settings, also while it is suspended or queued, until its owner asks for new ones.
One that has not started follows the operator, so that correcting a wrong image name in the chart repairs it.
"""

import json
from dataclasses import replace

from pydantic import ValidationError

from metisfl.spec import FederationSpec
from metisfl_operator import names
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.reconcile import pods
from metisfl_operator.reconcile.problem import Judgement
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.resources.metadata import Manifest, Owner
from metisfl_operator.resources.pod_settings import REQUEST_ANNOTATION, SETTINGS_ANNOTATION, PodSettings, Upgrade
from metisfl_operator.settings import OLDEST_PODS, OLDEST_TEMPLATE_VERSION, Settings


def choose_pod_settings(kube: Kube, situation: Situation, settings: Settings) -> Situation:
    """Decide which settings the pods should have. Raises KubeError."""
    owner = situation.owner
    spec = situation.federation.spec
    current = PodSettings.of(settings, owner)
    record = situation.configuration or situation.observed.child("StatefulSet", names.controller_name(owner.name))
    in_use = current
    if record is not None:
        # Pods without a record of their settings cannot be built again.
        in_use = _stored_settings(record) or current.model_copy(update={"template_version": 1})

    # A group follows its parent.
    if spec.parent is not None:
        parent_configuration = kube.peek("ConfigMap", owner.namespace, names.controller_name(spec.parent.federation))
        return replace(situation, upgrade=Upgrade(_stored_settings(parent_configuration) or in_use))

    # A new value of the annotation asks for an upgrade.
    last_request = _annotation(record, REQUEST_ANNOTATION)
    request = _annotation(situation.manifest, REQUEST_ANNOTATION) or last_request
    if settings.upgrade_at_once or request != last_request or not _has_started(situation):
        return replace(situation, upgrade=Upgrade(current, request))

    # Otherwise, the settings stay, except for images that no pod uses.
    in_use = in_use.model_copy(update=current.model_dump(include=_unused_images(spec)))
    available = None if in_use == current else _upgrade_available(owner, in_use, current)
    return replace(situation, upgrade=Upgrade(in_use, request), upgrade_available=available)


def needed_upgrade(situation: Situation, settings: Settings) -> str | None:
    """Return the step to take if the federation would keep pods that are older than `OLDEST_PODS`."""
    spec = situation.federation.spec
    kept = situation.pod_settings(settings)
    image = spec.controller.image or kept.controller_image
    if kept.template_version >= OLDEST_TEMPLATE_VERSION and not _runs_old_controller(situation, image):
        return None

    problem = f"the pods are older than release {OLDEST_PODS}, so the operator leaves them as they are"
    if spec.parent is not None:
        return f"{problem}; upgrade the parent {spec.parent.federation}"
    return (
        f"{problem}; update any images that the spec names, and run: {_upgrade_command(situation.owner)}; "
        "if a rebuilt image keeps its name, also delete the pods"
    )


def _runs_old_controller(situation: Situation, image: str) -> bool:
    """Whether `image` runs a controller older than `OLDEST_PODS`. Only such a controller has no list of caveats.

    The version of the templates does not always tell, because releases can share one, and a spec can name any image.
    """
    if situation.document is None or situation.document.caveats is not None:
        return False
    return any(pod["spec"]["containers"][0]["image"] == image for pod in situation.observed.pods_of(names.CONTROLLER))


def _upgrade_command(owner: Owner) -> str:
    return f'kubectl annotate mfed {owner.name} -n {owner.namespace} --overwrite {REQUEST_ANNOTATION}="$(date)"'


def _has_started(situation: Situation) -> bool:
    """Whether training has begun, or all pods are ready and may be loading data or waiting for sites."""
    observed = situation.observed
    if any(report and (report.start_time or report.global_model) for report in (situation.previous, observed.document)):
        return True
    # A federation that was restored from a backup has lost its status.
    is_restored = situation.owner.original_uid is not None
    return is_restored or (bool(observed.pods) and all(map(pods.ready, (*observed.pods, *observed.pods_below))))


def _unused_images(spec: FederationSpec) -> set[str]:
    """Return the names of the settings with default images that no pod uses, because the spec names its own."""
    unused = set()
    if spec.controller.image is not None:
        unused.add("controller_image")
    if all(group.external or group.image for group in spec.learner_groups):
        unused.add("learner_image")
    return unused


def _upgrade_available(owner: Owner, kept: PodSettings, current: PodSettings) -> Judgement:
    """Return the condition that lists how the `current` settings differ from those the pods have `kept`."""
    changes = [
        f"{name.replace('_', ' ')} {json.dumps(value)} (now {json.dumps(getattr(kept, name))})"
        for name, value in current
        if value != getattr(kept, name)
    ]
    command = _upgrade_command(owner)
    message = f"There are newer settings for the pods: {', '.join(changes)}; to restart them with these: {command}"
    return Judgement(True, Reason.NEWER_POD_SETTINGS, message)


def _stored_settings(record: Manifest | None) -> PodSettings | None:
    try:
        return PodSettings.model_validate_json(_annotation(record, SETTINGS_ANNOTATION))
    except ValidationError:
        return None


def _annotation(manifest: Manifest | None, key: str) -> str:
    return str(manifest["metadata"].get("annotations", {}).get(key, "")) if manifest else ""
