"""The pod of an aggregator. It is the pod of its group's controller, so it starts from the options of
`spec.controller`, and also runs the image of the learner group."""

from typing import Any

from metisfl.federation.inheritance import Settings
from metisfl.spec import LearnerGroup
from metisfl.spec.controller import ControllerSpec
from metisfl.spec.pods import PodOptions

_PLACEMENT = {"node_selector", "affinity", "tolerations"}
_BASIC_RESOURCES = ("cpu", "memory", "ephemeral-storage")
"""The resources that an aggregator takes from its group. It does not train, so it must not occupy a GPU."""


def pod_settings(group: LearnerGroup, controller: ControllerSpec) -> Settings:
    """Return the pod options for an aggregator of this group, by their paths in the spec of its federation.

    Only the fields of `controller` that can differ from the parent's are included.
    """
    aggregator = group.aggregator
    assert aggregator is not None
    # The placement fields all come from one source, because the group's node selector and the controller's affinity
    # could contradict each other.
    group_is_placed = any(getattr(group, name) for name in _PLACEMENT)
    placement_source: PodOptions = group if group_is_placed else controller

    secrets = group.image_pull_secrets if aggregator.image_pull_secrets is None else aggregator.image_pull_secrets
    secret_names = dict.fromkeys(secret.name for secret in (*controller.image_pull_secrets, *secrets))
    resources = _basic_resources(group.resources) if aggregator.resources is None else aggregator.resources
    fields = {
        **placement_source.model_dump(by_alias=True, include=_PLACEMENT),
        **aggregator.model_dump(by_alias=True, include=_PLACEMENT, exclude_none=True),
        "imagePullSecrets": [{"name": name} for name in secret_names],
        "aggregatorResources": resources,
    }
    if group.scheduler_name is not None:
        fields["schedulerName"] = group.scheduler_name
    return {f"controller.{name}": value for name, value in fields.items()}


def _basic_resources(resources: dict[str, Any] | None) -> dict[str, Any] | None:
    """The requests and limits of _BASIC_RESOURCES; None if there are none."""
    basic_by_kind = {}
    for kind, amounts in (resources or {}).items():
        if isinstance(amounts, dict):
            basic = {name: amount for name, amount in amounts.items() if name in _BASIC_RESOURCES}
            if basic:
                basic_by_kind[kind] = basic
    return basic_by_kind or None
