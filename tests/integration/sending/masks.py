"""The part of a spec that turns masks on."""

from __future__ import annotations

MASKS = {"privacy": {"secureAggregation": {"type": "Masks"}}}
