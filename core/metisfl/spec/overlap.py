"""`spec.protocol.synchronous.overlap`: the settings with which learners cannot train ahead.

The controller sees ordinary rounds. A learner assumes that it takes part in the next round, and that the next version
is about the last one plus its own update (`metisfl_learner.session.overlap`).
"""

from metisfl.spec.aggregation_rules import rules_that
from metisfl.spec.conditions import equals, has, one_of
from metisfl.spec.constraint import Constraint, Setting
from metisfl.spec.protocol import LATE_UPDATES
from metisfl.spec.server_optimizer import NO_OPTIMIZER
from metisfl.spec.topology import SWARM

_CONTROL_VARIATES = rules_that(lambda rule: rule.control_variates)

OVERLAP = equals("protocol.synchronous.overlap", True)
_OVERLAP = Setting("protocol.synchronous.overlap", OVERLAP)

CONSTRAINTS: tuple[Constraint, ...] = (
    _OVERLAP.requires(
        "selection.type All",
        "a learner must know that it takes part in the next round",
        equals("selection.type", "All"),
    ),
    _OVERLAP.requires(
        "lateUpdates Drop",
        "each learner trains ahead for the next round, but with NextRound, a late learner gets no task in that round",
        ~LATE_UPDATES,
    ),
    _OVERLAP.requires(
        f"an aggregation.rule other than {' or '.join(_CONTROL_VARIATES)}",
        "learners would start to train for a round before its control variates are known",
        ~one_of("aggregation.rule", _CONTROL_VARIATES),
    ),
    _OVERLAP.requires(
        "aggregation.serverOptimizer.type None",
        "learners expect the model to move by the mean of their updates",
        NO_OPTIMIZER,
    ),
    _OVERLAP.requires("topology Central", "a swarm only merges updates that were trained from the same model", ~SWARM),
    _OVERLAP.requires(
        "a federation without parent",
        "an aggregator does not know the next round of its parent federation in advance",
        ~has("parent"),
    ),
)
