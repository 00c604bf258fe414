"""Gives masks to a new study with external sites whose spec chooses no protection. Pure.

Whoever creates the study decides this once, and writes the masks into the spec that it stores for the controller:
`metisfl run` in the run's folder, and the operator in the ConfigMap. Controllers and sites only see ordinary masks, so
their release does not matter. A study that exists keeps what it has, which may be no masks.

The coordinator knows the updates of its own learners, and could subtract them from a sum. So `minContributors` counts
all of these, and three more. Every site enforces that number.
"""

from collections.abc import Mapping
from typing import Any

from metisfl.spec import API_GROUP, Federation, FederationSpec, SpecError, parse_federation
from metisfl.spec.conditions import value_at
from metisfl.spec.fields import as_document
from metisfl.spec.privacy import PrivacySpec, SecureAggregationSpec, SecureAggregationType
from metisfl.text import plural

_ANNOTATION = f"{API_GROUP}/default-masks"
"""Marks a stored Federation whose masks were not chosen by its user."""

_MIN_EXTERNAL = 3
"""The fewest external learners in a sum. Of two, each could subtract its own update, and so read the other's."""

_NO_MASKS = "secureAggregation: {type: None}"


def for_new_study(federation: Federation) -> Federation:
    """Return the federation as a new study runs it. Raises SpecError if it needs masks, and cannot have them."""
    spec = federation.spec
    if not _needs_masks(spec):
        return federation

    external = _learners(spec, external=True)
    if external < _MIN_EXTERNAL:
        obstacles = [
            f"masks need {_MIN_EXTERNAL} external learners, because the coordinator can subtract its own updates "
            f"from a sum, and learnerGroups have {external}"
        ]
    else:
        masked = _with_masks(federation, _MIN_EXTERNAL + _learners(spec, external=False))
        obstacles = _obstacles(masked)
        if not obstacles:
            return masked

    line = f"spec.privacy: `{_NO_MASKS}`" if spec.privacy else f"spec: `privacy: {{{_NO_MASKS}}}`"
    problem = (
        f"spec.privacy: a study with external sites is masked by default, and this one cannot be: "
        f"{'; '.join(obstacles)}. Change that, or choose a protection. To let the coordinator read what each site "
        f"sends, which every site must allow, add this line to {line}"
    )
    raise SpecError([problem])


def for_existing_study(federation: Federation, min_contributors: int | None) -> Federation:
    """Return the federation with the default masks of a study that began with this `min_contributors`, if it has any.

    A spec that chooses a protection is returned as it is, so that the check of fixed fields sees any difference.
    Raises SpecError if an edit has made the masks impossible, or has let them hide less.
    """
    is_users_choice = _has_choice(federation.spec) and default_contributors(federation) is None
    if min_contributors is None or is_users_choice:
        return federation

    masked = with_default_masks(federation, min_contributors)
    obstacles = _obstacles(masked)
    own_learners = _learners(federation.spec, external=False)
    most_own = min_contributors - _MIN_EXTERNAL
    if own_learners > most_own and _learners(federation.spec, external=True):
        obstacles.append(
            f"the coordinator could subtract the updates of its {plural(own_learners, 'learner')} from a sum of "
            f"{min_contributors}, so at most {most_own} may train in groups that are not external"
        )
    if obstacles:
        raise SpecError(
            f"spec: the study keeps the masks that it got by default: {obstacle}. Undo the edit, or start a new study"
            for obstacle in obstacles
        )
    return masked


def with_default_masks(federation: Federation, min_contributors: int | None) -> Federation:
    """Return the federation with these masks, unless its spec has a choice. The result is not validated."""
    if min_contributors is None or _has_choice(federation.spec):
        return federation
    return _with_masks(federation, min_contributors)


def default_contributors(federation: Federation) -> int | None:
    """Return the `minContributors` of a federation that has got masks by default; otherwise None."""
    masks = federation.spec.secure_aggregation
    return masks.min_contributors if masks and _ANNOTATION in _annotations(federation) else None


def contributors_in_status(resource: Mapping[str, Any]) -> int | None:
    """Return the `minContributors` of the masks that the operator has given to a Federation in a cluster, if any."""
    min_contributors: int | None = value_at(resource, ("status", "defaultMasks", "minContributors"))
    return min_contributors


def as_running(resource: Mapping[str, Any]) -> Federation:
    """Parse a Federation from a cluster, and add the masks that the operator has given to it. Raises SpecError."""
    return with_default_masks(parse_federation(resource), contributors_in_status(resource))


def _needs_masks(spec: FederationSpec) -> bool:
    is_protected = _has_choice(spec) or spec.scheme.facts.encrypted or spec.noise.facts.at_learners
    # The external learners behind a site's aggregator are that site's own.
    has_sites = spec.parent is None and _learners(spec, external=True) > 0
    return has_sites and not is_protected


def _has_choice(spec: FederationSpec) -> bool:
    return spec.privacy is not None and spec.privacy.secure_aggregation is not None


def _learners(spec: FederationSpec, *, external: bool) -> int:
    return sum(group.size for group in spec.training_groups if group.external == external)


def _with_masks(federation: Federation, min_contributors: int) -> Federation:
    masks = SecureAggregationSpec.model_construct(type=SecureAggregationType.MASKS, min_contributors=min_contributors)
    privacy = (federation.spec.privacy or PrivacySpec()).model_copy(update={"secure_aggregation": masks})
    annotations = {**_annotations(federation), _ANNOTATION: "true"}
    return federation.model_copy(
        update={
            "metadata": federation.metadata.model_copy(update={"annotations": annotations}),
            "spec": federation.spec.model_copy(update={"privacy": privacy}),
        }
    )


def _obstacles(masked: Federation) -> list[str]:
    """Return the constraints that a federation breaks since it has masks."""
    try:
        parse_federation(as_document(masked))
    except SpecError as error:
        return [problem.removeprefix("spec: ") for problem in error.problems]
    return []


def _annotations(federation: Federation) -> Mapping[str, str]:
    return (federation.metadata.model_extra or {}).get("annotations") or {}
