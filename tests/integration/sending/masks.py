"""The part of a spec that turns masks on."""

MASKS = {"privacy": {"secureAggregation": {"type": "Masks"}}}
