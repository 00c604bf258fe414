"""Requests for the controller of a federation that has ended, which `ttlSecondsAfterFinished` would otherwise remove.

A request is an annotation with a time. It is not part of the spec, so that GitOps tools do not revert it. Pure.
"""

from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any

from metisfl.spec import API_GROUP

ANNOTATION = f"{API_GROUP}/controller-requested-at"
DURATION = timedelta(minutes=30)
"""How long the controller runs after a request."""
_RENEWAL = timedelta(minutes=5)


def is_controller_requested(federation: Mapping[str, Any], now: datetime) -> bool:
    """Whether this Federation object has a request that still holds."""
    return _age(federation, now) < DURATION


def new_request(federation: Mapping[str, Any], now: datetime) -> dict[str, str]:
    """The annotations that request the controller of this Federation object; none if a recent request exists."""
    if _age(federation, now) < _RENEWAL:
        return {}
    return {ANNOTATION: now.isoformat(timespec="seconds")}


def _age(federation: Mapping[str, Any], now: datetime) -> timedelta:
    """How long ago the controller was requested. A value that is not a time with a time zone counts as no request."""
    text = federation.get("metadata", {}).get("annotations", {}).get(ANNOTATION, "")
    try:
        return now - datetime.fromisoformat(text)
    except ValueError, TypeError:
        return timedelta.max
