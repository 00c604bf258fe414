"""`spec.topology`: who aggregates the learners' updates."""

from __future__ import annotations

from collections.abc import Callable
from enum import StrEnum
from typing import Annotated

from pydantic import Field

from metisfl.spec import groups
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.conditions import Json
from metisfl.spec.constraint import Constraint
from metisfl.spec.fields import GroupName, SpecModel
from metisfl.spec.protocol import LateUpdates, ProtocolType
from metisfl.spec.server_optimizer import ServerOptimizerType
from metisfl.spec.transport import CodecName

MAX_LEARNERS = 1000
"""One learner downloads the updates of all others, one after the other."""


class TopologyType(StrEnum):
    CENTRAL = "Central"
    SWARM = "Swarm"


class SwarmSpec(SpecModel):
    """Which learners merge a round's updates, and how long they may take."""

    merge_groups: Annotated[list[GroupName], Field(min_length=1, max_length=100)] | None = None
    """Learner groups whose learners take turns to merge. By default, all groups that train. A learner that merges reads
    the updates of the others, and needs a fast connection."""

    merge_deadline_seconds: Annotated[int, Field(ge=1, le=604_800)] = 600
    """Time limit for downloading a round's updates and uploading their mean. If a learner exceeds it, the next learner
    takes over."""


class TopologySpec(SpecModel):
    """Who aggregates the learners' updates."""

    type: TopologyType = TopologyType.CENTRAL
    """Central: the controller aggregates. Swarm: the learners take turns to aggregate. They share a model key, and the
    controller only schedules rounds and passes on encrypted models."""

    swarm: SwarmSpec | None = None

    @property
    def swarm_or_default(self) -> SwarmSpec:
        return self.swarm or SwarmSpec()


def is_swarm(spec: Json) -> bool:
    return bool(spec.get("topology", {}).get("type") == TopologyType.SWARM)


NOT_SWARM = f"self.topology.type != '{TopologyType.SWARM}'"


def _requires(what: str, reason: str, holds: Callable[[Json], bool], cel: str) -> Constraint:
    return Constraint(
        path=("spec",),
        message=f"topology Swarm requires {what}: {reason}",
        holds=lambda spec: not is_swarm(spec) or holds(spec),
        cel=f"{NOT_SWARM} || {cel}",
    )


def _merge_groups_train(spec: Json) -> bool:
    training = {group["name"] for group in spec["learnerGroups"] if group.get("role", "Learner") == "Learner"}
    return training.issuperset(spec["topology"].get("swarm", {}).get("mergeGroups", ()))


def _server_optimizer(spec: Json) -> str:
    return str(spec.get("aggregation", {}).get("serverOptimizer", {}).get("type", ServerOptimizerType.NONE))


CONSTRAINTS: tuple[Constraint, ...] = (
    Constraint(
        path=("spec", "topology"),
        message="swarm requires type Swarm",
        holds=lambda topology: "swarm" not in topology or topology.get("type") == TopologyType.SWARM,
        cel=f"!has(self.swarm) || self.type == '{TopologyType.SWARM}'",
    ),
    _requires(
        "protocol Synchronous or SemiSynchronous",
        "a learner merges the updates of one round",
        lambda spec: spec.get("protocol", {}).get("type") != ProtocolType.ASYNCHRONOUS,
        f"self.protocol.type != '{ProtocolType.ASYNCHRONOUS}'",
    ),
    _requires(
        "protocol.synchronous.lateUpdates Drop",
        "an update of an earlier round is refused as a replay",
        lambda spec: spec.get("protocol", {}).get("synchronous", {}).get("lateUpdates") != LateUpdates.NEXT_ROUND,
        "!has(self.protocol.synchronous) || !has(self.protocol.synchronous.lateUpdates) || "
        f"self.protocol.synchronous.lateUpdates != '{LateUpdates.NEXT_ROUND}'",
    ),
    _requires(
        "aggregation.rule FedAvg",
        "learners merge by computing the weighted mean",
        lambda spec: spec.get("aggregation", {}).get("rule", AggregationRule.FED_AVG) == AggregationRule.FED_AVG,
        f"self.aggregation.rule == '{AggregationRule.FED_AVG}'",
    ),
    _requires(
        "aggregation.serverOptimizer.type None",
        "the controller cannot read the model",
        lambda spec: _server_optimizer(spec) == ServerOptimizerType.NONE,
        f"self.aggregation.serverOptimizer.type == '{ServerOptimizerType.NONE}'",
    ),
    _requires(
        "aggregation.keepUpdates 0 and no aggregation.clipNorm",
        "the controller cannot read the updates",
        lambda spec: not any(spec.get("aggregation", {}).get(name) for name in ("keepUpdates", "clipNorm")),
        "(self.aggregation.keepUpdates == 0 && !has(self.aggregation.clipNorm))",
    ),
    _requires(
        "transport.codec Float32",
        "learners encrypt whole models in their own dtypes",
        lambda spec: spec.get("transport", {}).get("codec", CodecName.FLOAT32) == CodecName.FLOAT32,
        f"self.transport.codec == '{CodecName.FLOAT32}'",
    ),
    _requires(
        "no privacy.secureAggregation",
        "the learner that merges reads each update",
        lambda spec: "secureAggregation" not in spec.get("privacy", {}),
        "!has(self.privacy) || !has(self.privacy.secureAggregation)",
    ),
    _requires(
        "privacy.differentialPrivacy.unit Example or Person",
        "with unit Learner, the controller clips the updates and adds the noise",
        lambda spec: spec.get("privacy", {}).get("differentialPrivacy", {}).get("unit") != "Learner",
        "!has(self.privacy) || !has(self.privacy.differentialPrivacy) || "
        "self.privacy.differentialPrivacy.unit != 'Learner'",
    ),
    _requires(
        "no parent",
        "the controller of a group must read the models that it exchanges with its parent",
        lambda spec: "parent" not in spec,
        "!has(self.parent)",
    ),
    _requires(
        "that topology.swarm.mergeGroups names learner groups with role Learner",
        "only they can merge",
        _merge_groups_train,
        "!has(self.topology.swarm) || !has(self.topology.swarm.mergeGroups) || "
        "self.topology.swarm.mergeGroups.all(name, self.learnerGroups.exists(g, g.name == name && "
        "(!has(g.role) || g.role == 'Learner')))",
    ),
    _requires(
        f"at most {MAX_LEARNERS} learners",
        "one of them downloads the updates of all others",
        lambda spec: groups.total_size(spec) <= MAX_LEARNERS,
        f"{groups.SUM_OF_SIZES} <= {MAX_LEARNERS}",
    ),
)
