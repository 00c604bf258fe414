"""Derives the federations behind aggregators, which are learners to their parents and controllers to their groups.

The group is a federation of its own, with `spec.parent`. Its controller makes a round when the aggregator gives it the
parent's model, and the aggregator sends the mean as its update (`metisfl_learner.aggregator.learner`).
"""

from collections.abc import Mapping, Sequence
from typing import Any

from metisfl.federation.aggregator_pods import pod_settings
from metisfl.federation.inheritance import Settings, inherited_settings
from metisfl.federation.sources import Sources
from metisfl.spec import API_GROUP, API_VERSION, KIND, Federation, LearnerGroup, parse_federation
from metisfl.spec.aggregators import ParentSpec, PartitionSpec
from metisfl.spec.security import TlsMode

ENTRYPOINT = "metisfl_learner.aggregator:Aggregator"
LEARNERS = "learners"
"""The learner group of an aggregator's federation."""

AGGREGATORS = "groups"
"""The name of that learner group if its members are further aggregators."""


def groups_of(federation: Federation, sources: Sources) -> dict[str, Federation]:
    """Derive the federation of the group behind each aggregator, and return them by the aggregators' ids.

    An aggregator that has no partition of the data is left out.
    """
    plan = sources.plan
    groups = {}
    for group in federation.spec.training_groups:
        if group.aggregator is None:
            continue
        for ordinal in range(min(group.pods, plan.room(group.name))):
            parent = ParentSpec(
                federation=federation.metadata.name,
                group=group.name,
                ordinal=ordinal,
                partition=PartitionSpec(index=plan.index(group.name, ordinal), count=plan.count),
                source_partitions=sources.partitions(group.name, ordinal) or None,
            )
            groups[f"{group.name}-{ordinal}"] = _group_of(federation, group, parent)
    return groups


def group_name(federation: str, group: str, ordinal: int) -> str:
    """Name of the federation behind an aggregator of the learner group `group`."""
    return f"{federation}-{group}-{ordinal}"


def derive_group(
    name: str, parent: ParentSpec, settings: Settings, members: Sequence[LearnerGroup], parameters: Mapping[str, str]
) -> Federation:
    """Build and validate the federation of a group behind an aggregator. Raises SpecError.

    `settings` has values by their dotted paths in the spec, such as those that the group inherits from its parent.
    `members` are its learner groups, and `parameters` those of its learners. All other fields have their defaults.
    """
    spec: dict[str, Any] = {
        "parent": parent.model_dump(mode="json", by_alias=True, exclude_none=True),
        "learner": {"parameters": dict(parameters)},
        "learnerGroups": [group.model_dump(mode="json", by_alias=True, exclude_defaults=True) for group in members],
        "protocol": {"synchronous": {}},
    }
    for path, value in settings.items():
        *sections, field = path.split(".")
        section = spec
        for key in sections:
            section = section.setdefault(key, {})
        section[field] = value
    return parse_federation(
        {"apiVersion": f"{API_GROUP}/{API_VERSION}", "kind": KIND, "metadata": {"name": name}, "spec": spec}
    )


def _group_of(federation: Federation, group: LearnerGroup, parent: ParentSpec) -> Federation:
    """Derive the federation behind one aggregator of `group`. `parent` says which aggregator that is."""
    spec = federation.spec
    tls_mode = TlsMode.AUTO if spec.security.tls.enabled else TlsMode.DISABLED
    own_settings: dict[str, Any] = {"security.tls.mode": tls_mode.value}
    if spec.without_type_none().privacy is not None:
        # The field is immutable, so existing groups must keep it even if it is empty.
        own_settings["privacy"] = {}
    return derive_group(
        name=group_name(federation.metadata.name, group.name, parent.ordinal),
        parent=parent,
        settings={**own_settings, **inherited_settings(spec, at_site=False), **pod_settings(group, spec.controller)},
        members=[_members(group)],
        parameters={**spec.learner.parameters, **group.parameters},
    )


def _members(group: LearnerGroup) -> LearnerGroup:
    """Return the learner group that runs behind one aggregator of `group`: learners, or the next level of aggregators.

    Its pods have the options of `group`.
    """
    aggregator = group.aggregator
    assert aggregator is not None
    fields: dict[str, Any]
    if aggregator.levels:
        next_level = aggregator.model_copy(update={"levels": aggregator.levels[1:]})
        fields = {"name": AGGREGATORS, "replicas": aggregator.levels[0], "aggregator": next_level}
    else:
        fields = {"name": LEARNERS, "replicas": aggregator.learners, "aggregator": None}
    return group.model_copy(update={**fields, "parameters": {}})
