"""Finds the API version that a server supports, for kinds that moved between versions."""

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

ASK_AGAIN_SECONDS = 300.0
"""Missing kinds are looked up again after this time, because they may be installed later."""

# By plural: the group, and the versions in which the kind has the form that we write, newest first.
MOVED: Mapping[str, tuple[str, tuple[str, ...]]] = {
    "poddisruptionbudgets": ("policy", ("v1", "v1beta1")),
    "certificates": ("cert-manager.io", ("v1",)),
    "tlsroutes": ("gateway.networking.k8s.io", ("v1", "v1alpha3", "v1alpha2")),
}

NEWER_FIELDS: Mapping[str, Mapping[str, int]] = {"PodDisruptionBudget": {"unhealthyPodEvictionPolicy": 27}}
"""For each kind, the spec fields that older servers refuse, each with the first minor version that has it."""


@dataclass
class ApiVersions:
    """Finds and remembers the API version of each kind in `MOVED`.

    `resources` returns the plurals of the kinds in a group and version, such as policy/v1. The result is empty if the
    server does not have that version.
    """

    resources: Callable[[str], set[str]]
    monotonic: Callable[[], float] = time.monotonic
    _found: dict[str, tuple[str | None, float]] = field(default_factory=dict)

    def of(self, plural: str) -> str | None:
        """The group/version to use for a kind in `MOVED`; None if the server does not have the kind."""
        version, asked_at = self._found.get(plural, (None, float("-inf")))
        if version is None and self.monotonic() - asked_at >= ASK_AGAIN_SECONDS:
            group, versions = MOVED[plural]
            candidates = (f"{group}/{name}" for name in versions)
            version = next((candidate for candidate in candidates if plural in self.resources(candidate)), None)
            self._found[plural] = version, self.monotonic()
        return version


def plurals(answer: Mapping[str, Any]) -> set[str]:
    """Names of the resources in an APIResourceList."""
    return {str(resource["name"]) for resource in answer.get("resources", [])}


def without_newer_fields(manifest: dict[str, Any], minor_version: int) -> dict[str, Any]:
    """Return a copy of an object or patch without the spec fields that this version of Kubernetes does not have."""
    if "spec" not in manifest:
        return manifest
    first_minor_versions = NEWER_FIELDS.get(manifest["kind"], {})
    spec = {
        name: value for name, value in manifest["spec"].items() if first_minor_versions.get(name, 0) <= minor_version
    }
    return {**manifest, "spec": spec}
