"""The PodDisruptionBudget that protects a running controller from eviction."""

from metisfl_operator import names
from metisfl_operator.resources.metadata import Manifest, Owner, metadata


def disruption_budget(owner: Owner) -> Manifest:
    """Return the budget, in a form that is valid for policy/v1, and for policy/v1beta1 on servers before 1.21."""
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": metadata(owner, names.controller_name(owner.name), names.labels(owner.name, names.CONTROLLER)),
        "spec": {
            "minAvailable": 1,
            # Otherwise, a controller that never becomes ready would block the drain of its node forever.
            "unhealthyPodEvictionPolicy": "AlwaysAllow",
            "selector": {"matchLabels": names.selector_labels(owner.name, names.CONTROLLER)},
        },
    }
