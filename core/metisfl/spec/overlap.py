"""`spec.protocol.synchronous.overlap`: the settings with which learners cannot train ahead.

The controller sees ordinary rounds. A learner assumes that it takes part in the next round, and that the next version
is about the last one plus its own update (`metisfl_learner.session.overlap`).
"""

from __future__ import annotations

from collections.abc import Callable

from metisfl.spec.aggregation_rules import properties_of, rules_that
from metisfl.spec.conditions import Json
from metisfl.spec.constraint import Constraint
from metisfl.spec.protocol import LateUpdates
from metisfl.spec.topology import NOT_SWARM, is_swarm

_SYNCHRONOUS = "self.protocol.synchronous"
NO_OVERLAP = f"(!has({_SYNCHRONOUS}) || !has({_SYNCHRONOUS}.overlap) || !{_SYNCHRONOUS}.overlap)"

_CONTROL_VARIATES = rules_that(lambda rule: rule.control_variates)


def _synchronous(spec: Json) -> Json:
    return spec.get("protocol", {}).get("synchronous") or {}


def has_overlap(spec: Json) -> bool:
    return bool(_synchronous(spec).get("overlap"))


def _requires(what: str, why: str, holds: Callable[[Json], bool], cel: str) -> Constraint:
    return Constraint(
        path=("spec",),
        message=f"protocol.synchronous.overlap requires {what}: {why}",
        holds=lambda spec: not has_overlap(spec) or holds(spec),
        cel=f"{NO_OVERLAP} || {cel}",
    )


CONSTRAINTS: tuple[Constraint, ...] = (
    _requires(
        "selection.type All",
        "a learner must know that it takes part in the next round",
        lambda spec: spec.get("selection", {}).get("type", "All") == "All",
        "self.selection.type == 'All'",
    ),
    _requires(
        "lateUpdates Drop",
        "a learner whose update counts in the next round gets no task for that round",
        lambda spec: _synchronous(spec).get("lateUpdates") != LateUpdates.NEXT_ROUND,
        f"!has({_SYNCHRONOUS}.lateUpdates) || {_SYNCHRONOUS}.lateUpdates != '{LateUpdates.NEXT_ROUND}'",
    ),
    _requires(
        f"another aggregation.rule than {' or '.join(_CONTROL_VARIATES)}",
        "a training needs the control variates of its own round",
        lambda spec: not properties_of(spec.get("aggregation", {})).control_variates,
        f"!(self.aggregation.rule in {list(_CONTROL_VARIATES)})",
    ),
    _requires(
        "aggregation.serverOptimizer.type None",
        "learners expect the model to move by the mean of their updates",
        lambda spec: spec.get("aggregation", {}).get("serverOptimizer", {}).get("type", "None") == "None",
        "self.aggregation.serverOptimizer.type == 'None'",
    ),
    _requires(
        "topology Central",
        "a swarm only merges updates that were trained from the same model",
        lambda spec: not is_swarm(spec),
        NOT_SWARM,
    ),
    _requires(
        "a federation without parent",
        "a group does not know its parent's next round",
        lambda spec: "parent" not in spec,
        "!has(self.parent)",
    ),
)
