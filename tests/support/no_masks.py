"""For studies with external sites whose tests are not about protection."""

from typing import Any

NO_MASKS = {"privacy": {"secureAggregation": {"type": "None"}}}


def declining_masks(spec: dict[str, Any]) -> dict[str, Any]:
    """Return the spec with `secureAggregation.type: None`, unless it has a choice, or no external group that trains."""
    if not any(group.get("external") and group.get("role") != "Evaluator" for group in spec["learnerGroups"]):
        return spec
    return spec | {"privacy": NO_MASKS["privacy"] | spec.get("privacy", {})}
