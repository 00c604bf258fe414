"""`spec.learnerGroups[].aggregator` and `spec.parent`: learners whose updates are aggregated before they are sent.

An aggregator is a learner of one federation, its parent, and the controller of another, its group.
"""

from typing import Annotated, NamedTuple

from pydantic import Field

from metisfl.spec.aggregation import Weighting
from metisfl.spec.aggregation_rules import rules_that
from metisfl.spec.conditions import FieldCondition, Json, equals, has, one_of
from metisfl.spec.constraint import Constraint, Setting, require
from metisfl.spec.fields import GroupName, ObjectName, SpecModel
from metisfl.spec.groups import AGGREGATED
from metisfl.spec.overlap import OVERLAP
from metisfl.spec.privacy import CKKS, MASKED_METRICS
from metisfl.spec.protocol import SEMI_SYNCHRONOUS
from metisfl.spec.topology import SWARM
from metisfl.spec.training import LOCAL_BASELINE
from metisfl.text import alternatives

MAX_AGGREGATORS = 100
"""The most aggregators of a group. The names of their federations end in their numbers."""

MAX_NAMES_LENGTH = 36
"""The most characters in the names of a federation and a group together. The federations below them add a number."""

LEVEL_LENGTH = 10
"""The number of characters that each further level adds to these names."""


class PartitionSpec(SpecModel):
    """A partition of the data."""

    index: Annotated[int, Field(ge=0, lt=100_000)]
    """Number of the partition, from 0."""

    count: Annotated[int, Field(ge=1, le=100_000)]
    """Number of partitions."""


class SourcePartitionSpec(PartitionSpec):
    """A group's part of the data that a learner parameter names."""

    size: Annotated[int, Field(ge=1, le=100_000)] = 1
    """Number of consecutive partitions, one for each of the group's learners. With 1, they divide that partition."""


class ParentSpec(SpecModel):
    """Identifies the parent federation. A learner group that has an aggregator runs as a federation of its own, whose
    parent is the federation that declares the group. The group's controller runs a round when the parent sends a model,
    and the aggregator sends the result to the parent as one update. The operator sets this field."""

    federation: ObjectName
    """Name of the parent, in the same namespace."""

    group: GroupName
    """Learner group of the parent that the aggregator belongs to."""

    ordinal: Annotated[int, Field(ge=0, lt=10_000)] = 0
    """Number of the aggregator in that group, from 0."""

    partition: PartitionSpec = PartitionSpec(index=0, count=1)
    """The partition of the parent federation's data that is assigned to this group. The group's learners divide it
    among themselves."""

    source_partitions: Annotated[dict[str, SourcePartitionSpec], Field(max_length=130)] | None = None
    """The group's partition of the data that a learner parameter names, by the parameter's name. It is set if not all
    learners of the parent were given the same data."""


PARENT_SHAPE = ("federation", "group", "ordinal", "partition")
"""The fixed fields of `spec.parent`."""


class _Requirement(NamedTuple):
    """What a federation must be like for updates to come as the means of several learners' updates."""

    what: str
    why: str
    condition: FieldCondition


_OF_MEANS = rules_that(lambda rule: rule.of_means)

REQUIREMENTS = (
    _Requirement(
        f"aggregation.rule {alternatives(_OF_MEANS)}",
        "other rules use the updates of single learners, and an aggregator sends their mean",
        one_of("aggregation.rule", _OF_MEANS),
    ),
    _Requirement(
        "aggregation.weighting TrainingExamples",
        "an aggregator's update is weighted by the total number of its learners' examples",
        equals("aggregation.weighting", Weighting.TRAINING_EXAMPLES),
    ),
    _Requirement(
        "protocol Synchronous or Asynchronous",
        "with SemiSynchronous, the controller sets the number of batches of each learner",
        ~SEMI_SYNCHRONOUS,
    ),
    _Requirement(
        "protocol.synchronous.overlap false",
        "an aggregator's learners cannot begin a round before the new model version arrives",
        ~OVERLAP,
    ),
    _Requirement("evaluation.localBaseline false", "an aggregator has no data of its own", ~LOCAL_BASELINE),
    _Requirement(
        "a federation without privacy.differentialPrivacy.sharedNoise",
        "all shares of the noise must be in one masked sum",
        ~has("privacy.differentialPrivacy.sharedNoise"),
    ),
    _Requirement(
        "a federation without privacy.secureAggregation.metrics Masked",
        "the metrics of all learners must be in one masked sum",
        ~MASKED_METRICS,
    ),
    _Requirement("topology Central", "an aggregator's controller must read the models", ~SWARM),
    _Requirement(
        "a federation without privacy.secureAggregation.type Ckks",
        "an aggregator's controller must read the models",
        ~CKKS,
    ),
)


def _groups_with_aggregator(spec: Json) -> list[Json]:
    return [group for group in spec["learnerGroups"] if "aggregator" in group]


def _groups_can_have_aggregators(spec: Json) -> bool:
    return all(
        not group.get("external", False)
        and group.get("role", "Learner") == "Learner"
        and group.get("replicas", 1) <= MAX_AGGREGATORS
        for group in _groups_with_aggregator(spec)
    )


def _names_fit(federation: Json) -> bool:
    """Return whether the names of the federations behind all aggregators, at every level, are short enough."""
    name = federation["metadata"]["name"]
    for group in _groups_with_aggregator(federation["spec"]):
        levels = len(group["aggregator"].get("levels", ()))
        if len(name) + len(group["name"]) + LEVEL_LENGTH * levels > MAX_NAMES_LENGTH:
            return False
    return True


_AGGREGATOR = Setting("learnerGroups[].aggregator", AGGREGATED)

CONSTRAINTS: tuple[Constraint, ...] = (
    Constraint(
        path=(),
        message="metadata.name and the name of a learner group with an aggregator must have at most "
        f"{MAX_NAMES_LENGTH} characters together, and {LEVEL_LENGTH} less for each of aggregator.levels",
        holds=_names_fit,
        cel="self.spec.learnerGroups.all(g, !has(g.aggregator) || size(self.metadata.name) + size(g.name) + "
        f"(has(g.aggregator.levels) ? {LEVEL_LENGTH} * size(g.aggregator.levels) : 0) <= {MAX_NAMES_LENGTH})",
    ),
    Constraint(
        path=("spec",),
        message="a learner group with an aggregator must have role Learner and at most "
        f"{MAX_AGGREGATORS} replicas, and must not be external; an external site starts its own aggregator with "
        "`metisfl join --aggregate`",
        holds=_groups_can_have_aggregators,
        cel="self.learnerGroups.all(g, !has(g.aggregator) || ((!has(g.external) || !g.external) && "
        f"(!has(g.role) || g.role == 'Learner') && (!has(g.replicas) || g.replicas <= {MAX_AGGREGATORS})))",
    ),
    require(
        has("controller.aggregatorResources").implies(has("parent")),
        "controller.aggregatorResources requires spec.parent; set learnerGroups[].aggregator.resources instead",
    ),
    *(_AGGREGATOR.requires(*requirement) for requirement in REQUIREMENTS),
)
