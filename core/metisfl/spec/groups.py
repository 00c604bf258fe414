"""`spec.learnerGroups`: where learners run, and how many."""

import math
from enum import StrEnum
from typing import Annotated

from pydantic import Field
from pydantic.alias_generators import to_camel

from metisfl.spec.conditions import Json, equals, has, twins
from metisfl.spec.constraint import Constraint, require
from metisfl.spec.fields import (
    GroupName,
    Image,
    LabelKey,
    LabelValue,
    ObjectName,
    Parameters,
    PodPart,
    Quantity,
    SpecModel,
)
from metisfl.spec.pods import PodOptions, PullSecret
from metisfl.spec.termination import MetricSource

# `<federation>-controller` is the controller's own StatefulSet.
RESERVED_GROUP_NAME = "controller"


class Role(StrEnum):
    LEARNER = "Learner"
    EVALUATOR = "Evaluator"


class LearnerStorage(SpecModel):
    """A volume for each learner of the group. It is kept until the Federation is deleted."""

    size: Quantity = "1Gi"
    """Size of the volume. Rule Scaffold and codec TopK, for example, each store 4 bytes per parameter."""

    storage_class_name: ObjectName | None = None
    """StorageClass of the volume. By default, the cluster's default class. Existing volumes keep their class."""


class AggregatorSpec(SpecModel):
    """An aggregator between the controller and a number of learners. It gives them the model, aggregates their updates,
    and sends the mean as one update."""

    learners: Annotated[int, Field(ge=1, le=10_000)]
    """Number of learners of each aggregator. They divide its partition of the data. The group's other fields, such as
    resources, describe these learners, and replicas is the number of aggregators. With protocol Asynchronous, a round
    of the group is complete when 1 % of its learners, and at least one, have sent their updates."""

    levels: Annotated[list[Annotated[int, Field(ge=1, le=100)]], Field(max_length=2)] = []
    """Further levels of aggregators, from the top. With [4], each aggregator of the group has 4 aggregators, and each
    of these has the learners."""

    resources: PodPart | None = None
    """Resource requests and limits of the aggregator's container. By default, the group's values for cpu, memory and
    ephemeral-storage. The group's controller, which runs in the same pod, gets the resources of spec.controller."""

    image_pull_secrets: Annotated[list[PullSecret], Field(max_length=8)] | None = None
    """Secrets for pulling the aggregator's image, which is the group's, in addition to those of spec.controller. By
    default, those of the group."""

    node_selector: Annotated[dict[LabelKey, LabelValue], Field(max_length=32)] | None = None
    """Labels that a node must have to run the aggregator. By default, the aggregator uses the group's nodeSelector,
    affinity and tolerations. If the group sets none of the three, it uses those of spec.controller."""

    affinity: PodPart | None = None
    """Affinity rules for scheduling the aggregator, as in a pod."""

    tolerations: Annotated[list[PodPart], Field(max_length=32)] | None = None
    """Node taints that the aggregator tolerates, as in a pod."""


AGGREGATOR_SHAPE = ("learners", "levels")
"""The fields of an aggregator on which training depends. The others describe its pod."""


class LearnerGroup(PodOptions):
    """Learners that share a site, a type of hardware or a data volume."""

    name: GroupName
    """Name of the group. Its learners are named <group>-<ordinal>."""

    role: Role = Role.LEARNER
    """Learner: trains on its partition of the data. Evaluator: only evaluates every committed model, on all held-out
    data. It has no partition and takes no part in rounds, and training does not wait for it. If all groups are
    evaluators, they evaluate spec.initialModel, and the federation ends."""

    replicas: Annotated[int, Field(ge=0, le=10_000)] = 1
    """Number of learners. With 0, the group's partitions of the data are kept for later."""

    aggregator: AggregatorSpec | None = None
    """Give this group an aggregator, which combines the updates of the group's learners and sends the controller one
    update instead of many."""

    external: bool = False
    """The learners run outside of the cluster and have no pods. Each joins with the bundle that `metisfl bundle`
    writes. Set maxLearners instead of replicas."""

    max_learners: Annotated[int, Field(ge=1, le=10_000)] | None = None
    """Maximum number of learners that may join an external group, and the number of data partitions reserved for it. By
    default, a run waits for only one of them before it starts."""

    image: Image | None = None
    """Learner image. By default, the one that the operator was installed with."""

    parameters: Parameters = {}
    """Parameters for the learners of this group, in addition to spec.learner.parameters. They override parameters of
    the same name."""

    storage: LearnerStorage | None = None
    """Keep each learner's state directory on a volume of its own, so that it survives the replacement of the pod. The
    directory holds, for example, the learner's certificate, tensors that it trains but never sends, SCAFFOLD's control
    variates, and a record of the privacy budget spent. By default, the directory is deleted with the pod. You can add
    storage later, which replaces the pods, but you cannot remove it."""

    @property
    def evaluates_only(self) -> bool:
        return self.role is Role.EVALUATOR

    @property
    def size(self) -> int:
        """Maximum number of learners in the group, and so the number of its partitions, unless it only evaluates."""
        return self.max_learners or self.replicas

    @property
    def pods(self) -> int:
        """Number of learners that run in pods of the cluster, or as processes of `metisfl run`."""
        return 0 if self.external else self.replicas

    @property
    def learners_per_replica(self) -> int:
        """Number of learners behind each of the group's aggregators, or 1 if it has none."""
        return 1 if self.aggregator is None else math.prod([self.aggregator.learners, *self.aggregator.levels])

    @property
    def awaited(self) -> int:
        """Number of learners to wait for: all that have pods, and at least one of an external group."""
        return 1 if self.external else self.replicas


# Fields that describe a pod, and do not apply to learners outside of the cluster.
_POD_FIELDS = ("image", "storage", *map(to_camel, PodOptions.model_fields))


def _size(group: Json) -> int:
    size: int = group.get("maxLearners", group.get("replicas", 1))
    return size


def sizes(spec: Json) -> list[int]:
    """Maximum number of learners in each group that trains."""
    return [_size(group) for group in spec["learnerGroups"] if group.get("role") != Role.EVALUATOR]


def total_size(spec: Json) -> int:
    """Maximum number of learners that train."""
    return sum(sizes(spec))


def only_evaluators(spec: Json) -> bool:
    return all(group.get("role") == Role.EVALUATOR for group in spec["learnerGroups"])


def _member_count(spec: Json) -> int:
    """Maximum number of learners that train or, if there are only evaluators, of the evaluators."""
    if not only_evaluators(spec):
        return total_size(spec)
    return sum(_size(group) for group in spec["learnerGroups"])


def _has_work(spec: Json) -> bool:
    """Return whether some learner trains, or there are evaluators and an initial model for them to evaluate."""
    has_model = spec.get("initialModel", {}).get("from", "FirstLearner") != "FirstLearner"
    return _member_count(spec) >= 1 and (has_model or not only_evaluators(spec))


def _partitions_suffice(spec: Json) -> bool:
    partitions = spec["learner"].get("partitions")
    return partitions is None or total_size(spec) <= partitions


def _min_learners_can_be_reached(spec: Json) -> bool:
    wanted = spec.get("selection", {}).get("minLearners")
    return wanted is None or wanted <= _member_count(spec)


def _describes_pods(group: Json) -> bool:
    return group.get("replicas", 1) != 1 or any(group.get(field) for field in _POD_FIELDS)


def _environment_has_sites(spec: Json) -> bool:
    has_sites = any(group.get("external", False) for group in spec["learnerGroups"])
    return has_sites or "environment" not in spec["learner"]


def _group_names_differ(spec: Json) -> bool:
    names = [group["name"] for group in spec["learnerGroups"]]
    return len(names) == len(set(names))


def _no_reserved_group_name(spec: Json) -> bool:
    return all(group["name"] != RESERVED_GROUP_NAME for group in spec["learnerGroups"])


# Items of lists have no defaults in the schema (`metisfl.spec.structural`), so check first whether a field is set.
_EVALUATES = "has(g.role) && g.role == 'Evaluator'"
_EXTERNAL = "has(g.external) && g.external"
_ANY_SIZE = "has(g.maxLearners) ? g.maxLearners : has(g.replicas) ? g.replicas : 1"
SIZE = f"{_EVALUATES} ? 0 : {_ANY_SIZE}"
"""Maximum number of learners that train in a group `g`, as CEL."""

SUM_OF_SIZES = f"self.learnerGroups.map(g, {SIZE}).sum()"
ONLY_EVALUATORS = f"self.learnerGroups.all(g, {_EVALUATES})"
_MEMBERS = f"({ONLY_EVALUATORS} ? self.learnerGroups.map(g, {_ANY_SIZE}).sum() : {SUM_OF_SIZES})"

_EACH_GROUP = ("spec", "learnerGroups[]")
_IS_EXTERNAL = equals("external", True)
_DESCRIBES_PODS = twins(
    _describes_pods,
    " || ".join(["(has(self.replicas) && self.replicas != 1)", *(f"has(self.{field})" for field in _POD_FIELDS)]),
)

_TARGET_BY_EVALUATORS = equals("termination.targetMetric.source", MetricSource.EVALUATORS)
_PLATEAU_BY_EVALUATORS = equals("termination.plateau.source", MetricSource.EVALUATORS)
AGGREGATED = twins(
    lambda spec: any("aggregator" in group for group in spec["learnerGroups"]),
    "self.learnerGroups.exists(g, has(g.aggregator))",
)
HAS_EVALUATORS = twins(
    lambda spec: any(group.get("role") == Role.EVALUATOR for group in spec["learnerGroups"]),
    f"self.learnerGroups.exists(g, {_EVALUATES})",
)

CONSTRAINTS: tuple[Constraint, ...] = (
    Constraint(
        path=("spec",),
        message="learnerGroups must have at least one learner that trains; to evaluate a model without training, set "
        "initialModel and give all groups role Evaluator",
        holds=_has_work,
        cel=f"{_MEMBERS} >= 1 && (!{ONLY_EVALUATORS} || "
        "(has(self.initialModel) && has(self.initialModel.from) && self.initialModel.from != 'FirstLearner'))",
    ),
    require(
        ~twins(only_evaluators, ONLY_EVALUATORS)
        | ~(has("privacy") | has("parent") | equals("topology.type", "Swarm") | equals("table.statistics", "Only")),
        "if all learner groups have role Evaluator, remove spec.privacy, spec.parent, topology.type Swarm and "
        "table.statistics Only: evaluators send only exact metrics, and no updates or statistics",
    ),
    Constraint(
        path=("spec",),
        message="selection.minLearners must not exceed the sum of replicas and maxLearners over all learnerGroups that "
        "train",
        holds=_min_learners_can_be_reached,
        cel=f"!has(self.selection) || !has(self.selection.minLearners) || self.selection.minLearners <= {_MEMBERS}",
    ),
    Constraint(
        path=("spec",),
        message="learner.partitions must be at least the sum of replicas and maxLearners over all learnerGroups that "
        "train",
        holds=_partitions_suffice,
        cel=f"!has(self.learner.partitions) || {SUM_OF_SIZES} <= self.learner.partitions",
    ),
    require(
        (_TARGET_BY_EVALUATORS | _PLATEAU_BY_EVALUATORS).implies(HAS_EVALUATORS),
        "source Evaluators in termination requires a learner group with role Evaluator",
    ),
    require(
        _IS_EXTERNAL.exactly_if(has("maxLearners")),
        "maxLearners is required for external learner groups, and not allowed for others",
        path=_EACH_GROUP,
    ),
    require(
        _IS_EXTERNAL.implies(~_DESCRIBES_PODS),
        "an external learner group has no pods: remove replicas, " + ", ".join(_POD_FIELDS),
        path=_EACH_GROUP,
    ),
    Constraint(
        path=("spec",),
        message="learner.environment requires an external learner group: only sites have environments, and the "
        "software of pods is their image",
        holds=_environment_has_sites,
        cel=f"!has(self.learner) || !has(self.learner.environment) || self.learnerGroups.exists(g, {_EXTERNAL})",
    ),
    Constraint(
        path=("spec",),
        message="learnerGroups must have different names",
        holds=_group_names_differ,
        # The API server refuses duplicates itself: the list's type is map, keyed by name.
        cel="",
    ),
    Constraint(
        path=("spec",),
        message=f"learnerGroups must not use the name '{RESERVED_GROUP_NAME}', which is reserved for the controller",
        holds=_no_reserved_group_name,
        cel=f"self.learnerGroups.all(g, g.name != '{RESERVED_GROUP_NAME}')",
    ),
)
