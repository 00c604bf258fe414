"""`spec.topology`: who aggregates the learners' updates."""

from enum import StrEnum
from typing import Annotated

from pydantic import Field

from metisfl.spec import groups
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.conditions import Json, equals, has, twins
from metisfl.spec.constraint import Constraint, Setting, require
from metisfl.spec.fields import GroupName, SpecModel
from metisfl.spec.privacy import NOISE_AT_CONTROLLER, SECURE_AGGREGATION
from metisfl.spec.protocol import ASYNCHRONOUS, LATE_UPDATES
from metisfl.spec.server_optimizer import NO_OPTIMIZER
from metisfl.spec.transport import FLOAT32

MAX_LEARNERS = 1000
"""The most learners in a swarm. One learner downloads the updates of all others, one after the other."""


class TopologyType(StrEnum):
    CENTRAL = "Central"
    SWARM = "Swarm"


class SwarmSpec(SpecModel):
    """In a swarm, a learner merges each round's updates instead of the controller. These settings say which learners
    may merge, and how long they may take."""

    merge_groups: Annotated[list[GroupName], Field(min_length=1, max_length=100)] | None = None
    """Learner groups whose learners take turns to merge. By default, all groups that train. A learner that merges reads
    the updates of the others, and needs a fast connection."""

    merge_deadline_seconds: Annotated[int, Field(ge=1, le=604_800)] | None = None
    """Time limit for downloading a round's updates and uploading their mean. If a learner exceeds it, the next learner
    takes over. By default, it is 600 seconds, and is extended for as long as the transfers advance."""


class TopologySpec(SpecModel):
    """Who aggregates the learners' updates."""

    type: TopologyType = TopologyType.CENTRAL
    """Central: the controller aggregates. Swarm: the learners take turns to aggregate. They share a model key, and the
    controller only schedules rounds and passes on encrypted models."""

    swarm: SwarmSpec | None = None

    @property
    def swarm_or_default(self) -> SwarmSpec:
        return self.swarm or SwarmSpec()


def _merge_groups_train(spec: Json) -> bool:
    """Return whether every name in `topology.swarm.mergeGroups` is that of a group that trains."""
    training_groups = {group["name"] for group in spec["learnerGroups"] if group.get("role", "Learner") == "Learner"}
    return training_groups.issuperset(spec["topology"].get("swarm", {}).get("mergeGroups", ()))


SWARM = equals("topology.type", TopologyType.SWARM)
_SWARM = Setting("topology Swarm", SWARM)

CONSTRAINTS: tuple[Constraint, ...] = (
    require(
        has("swarm").implies(equals("type", TopologyType.SWARM)), "swarm requires type Swarm", ("spec", "topology")
    ),
    _SWARM.requires(
        "protocol Synchronous or SemiSynchronous", "a learner merges the updates of one round", ~ASYNCHRONOUS
    ),
    _SWARM.requires(
        "protocol.synchronous.lateUpdates Drop", "an update of an earlier round is refused as a replay", ~LATE_UPDATES
    ),
    _SWARM.requires(
        "aggregation.rule FedAvg",
        "learners merge by computing the weighted mean",
        equals("aggregation.rule", AggregationRule.FED_AVG),
    ),
    _SWARM.requires("aggregation.serverOptimizer.type None", "the controller cannot read the model", NO_OPTIMIZER),
    _SWARM.requires(
        "aggregation.keepUpdates 0 and no aggregation.clipNorm",
        "the controller cannot read the updates",
        equals("aggregation.keepUpdates", 0) & ~has("aggregation.clipNorm"),
    ),
    _SWARM.requires(
        "table.text.encoding Tf or Raw, if there are texts",
        "the controller could read each site's counts of hashed words",
        ~(has("table.text") & equals("table.text.encoding", "TfIdf")),
    ),
    _SWARM.requires("transport.codec Float32", "learners encrypt whole models in their own dtypes", FLOAT32),
    _SWARM.requires(
        "a federation without privacy.secureAggregation",
        "the learner that merges reads each update",
        ~SECURE_AGGREGATION,
    ),
    _SWARM.requires(
        "privacy.differentialPrivacy.unit Example or Person",
        "with unit Learner, the controller clips the updates and adds the noise",
        ~NOISE_AT_CONTROLLER,
    ),
    _SWARM.requires(
        "a federation without parent",
        "an aggregator's controller must read the models that it exchanges with its parent federation",
        ~has("parent"),
    ),
    _SWARM.requires(
        "that topology.swarm.mergeGroups names learner groups with role Learner",
        "only they can merge",
        twins(
            _merge_groups_train,
            "!has(self.topology.swarm) || !has(self.topology.swarm.mergeGroups) || "
            "self.topology.swarm.mergeGroups.all(name, self.learnerGroups.exists(g, g.name == name && "
            "(!has(g.role) || g.role == 'Learner')))",
        ),
    ),
    _SWARM.requires(
        f"at most {MAX_LEARNERS} learners",
        "one of them downloads the updates of all others",
        twins(lambda spec: groups.total_size(spec) <= MAX_LEARNERS, f"{groups.SUM_OF_SIZES} <= {MAX_LEARNERS}"),
    ),
)
