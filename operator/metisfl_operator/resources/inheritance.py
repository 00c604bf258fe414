"""Chooses the labels and annotations that all objects of a federation get. Pure."""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from fnmatch import fnmatchcase

from metisfl.spec import API_GROUP
from metisfl_operator import names
from metisfl_operator.resources.metadata import Manifest, Owner
from metisfl_operator.settings import MetadataSettings

# These keys are never passed on, because the operator, Kueue, kubectl, Helm or Argo CD would treat an object with them
# as one that they manage.
_RESERVED = (
    f"{API_GROUP}/*",
    "kueue.x-k8s.io/*",
    "kubectl.kubernetes.io/*",
    "applyset.kubernetes.io/*",
    "meta.helm.sh/*",
    "argocd.argoproj.io/tracking-id",
    "argocd.argoproj.io/instance",
    *names.labels("", ""),
)


def with_chosen_metadata(owner: Owner, federation: Manifest, settings: MetadataSettings) -> Owner:
    """Return the owner with the labels and annotations for its objects: the operator's own, and those that are
    inherited from the Federation."""
    meta = federation["metadata"]
    return replace(
        owner,
        labels=_chosen(settings.labels, meta.get("labels", {}), settings.inherited_labels),
        annotations=_chosen(settings.annotations, meta.get("annotations", {}), settings.inherited_annotations),
    )


def _chosen(common: Mapping[str, str], own: Mapping[str, str], patterns: Iterable[str]) -> dict[str, str]:
    """Return `common` and the entries of `own` whose keys match one of the `patterns`, without reserved keys."""
    inherited = {key: value for key, value in own.items() if _matches(key, patterns)}
    return {key: value for key, value in {**common, **inherited}.items() if not _matches(key, _RESERVED)}


def _matches(key: str, patterns: Iterable[str]) -> bool:
    return any(fnmatchcase(key, pattern) for pattern in patterns)
