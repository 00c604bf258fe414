"""Remembers how the API server has changed the objects that it was given.

It normalises some values: `1000m` becomes `1`, `0.25Gi` becomes `256Mi`, and empty values are removed. Admission
webhooks can change more. Such an object always differs from the desired one, however often it is written.
"""

from dataclasses import dataclass, field
from typing import Any

from metisfl_operator.resources.metadata import Manifest, digest


@dataclass
class NormalizedObjects:
    """The objects of one federation that the server has changed. If this is lost, each is written once more."""

    _known: dict[tuple[str, str], str] = field(default_factory=dict)
    """By kind and name: digest of the desired object and of the server's version of it."""

    def keep(self, wanted: Manifest, answer: Manifest) -> None:
        """Remember `answer`, the object that the server has returned after `wanted` was written."""
        self._known[_key(wanted)] = _digest(wanted, answer)

    def unchanged(self, wanted: Manifest, current: Manifest) -> bool:
        """Whether the same object was written before, and the server's version has not changed since."""
        return self._known.get(_key(wanted)) == _digest(wanted, current)


def _key(manifest: Manifest) -> tuple[str, str]:
    return manifest["kind"], manifest["metadata"]["name"]


def _digest(wanted: Manifest, found: Manifest) -> str:
    return digest([wanted, _asked_for(wanted, found)])


def _asked_for(wanted: Any, found: Any) -> Any:
    """Return the part of `found` for which `wanted` has values. A list of another length is returned whole."""
    if isinstance(wanted, dict) and isinstance(found, dict):
        return {key: _asked_for(value, found[key]) for key, value in wanted.items() if key in found}
    if isinstance(wanted, list) and isinstance(found, list) and len(wanted) == len(found):
        return [_asked_for(*pair) for pair in zip(wanted, found, strict=True)]
    return found
