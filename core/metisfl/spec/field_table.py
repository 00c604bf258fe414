"""One row for each field of a Federation's spec, without defaults: whether it is fixed, and what it means in the group
behind an aggregator and in a simulation.

A row covers the fields below its path. tests/unit/spec/test_field_table.py names missing rows.
"""

from enum import Enum, auto
from typing import NamedTuple

from pydantic.alias_generators import to_camel

from metisfl.spec.aggregation_rules import PROPERTIES
from metisfl.spec.aggregators import PARENT_SHAPE
from metisfl.spec.constraint import Fixed
from metisfl.spec.groups import AGGREGATOR_SHAPE
from metisfl.spec.pods import PodOptions
from metisfl.spec.privacy import ONLY_TYPE_NONE_DIFFERS


class Fix(Enum):
    """What must not change while a federation runs. Other changes take effect in the next round."""

    NOTHING = auto()
    VALUE = auto()
    SECTION = auto()  # The whole member of `spec` that contains the field.
    PRESENCE = auto()  # Once the field is set, it cannot be removed.
    SHAPE = auto()  # Whether the object is set, and its members in _SHAPES.


class InGroups(Enum):
    INHERITED = auto()
    """Every group has the parent's value. The controller sends it to the aggregators of external sites."""

    INHERITED_WHOLE = auto()
    """The field is inherited as part of the object that contains it. Sites know the setting by that object's path."""

    NOT_AT_SITES = auto()
    """Groups in the spec have the parent's value. An external site decides for itself, and never receives it."""

    OWN = auto()
    """The group has its own value, or the default. The parent's applies to the group as one learner, or arrives with
    the parent's tasks."""

    REFUSED = auto()
    """Only some values can be right with aggregators, and `spec.aggregators.CONSTRAINTS` refuses the others. The group
    has the default."""


class InSimulations(Enum):
    SIMULATED = auto()
    IGNORED = auto()  # It describes pods or connections, and changes no model or metric.


class Row(NamedTuple):
    path: str
    fixed: Fix
    in_groups: InGroups
    in_simulations: InSimulations | str  # A string is the reason why a simulation refuses the field.


def _rows(parent: str, names: str, fixed: Fix, in_groups: InGroups, in_simulations: InSimulations | str) -> list[Row]:
    """Return a row with the same properties for each field of `parent` in `names`, which are separated by spaces."""
    return [Row(f"{parent}.{name}", fixed, in_groups, in_simulations) for name in names.split()]


# Short names, so that each row fits on a line.
NOTHING = Fix.NOTHING
VALUE = Fix.VALUE
SECTION = Fix.SECTION
INHERITED = InGroups.INHERITED
INHERITED_WHOLE = InGroups.INHERITED_WHOLE
NOT_AT_SITES = InGroups.NOT_AT_SITES
OWN = InGroups.OWN
REFUSED = InGroups.REFUSED
SIMULATED = InSimulations.SIMULATED
IGNORED = InSimulations.IGNORED

NEEDS_A_RUN = "remove it, or use `metisfl run`"
_NO_SWARM = "clients neither encrypt nor merge; without it, the model is the same up to rounding"
_NO_KEYS = "clients do not encrypt; without it, the model is the same up to rounding"
_NO_RANGE = "clients do not clip single values; remove it, or use `metisfl run`"
_NO_TOTALS = "clients do not mask their metrics; without it, the totals are the same"
_NO_GROUPS = "all clients are connected to one controller"
_NO_PAUSES = "simulated time has no pauses, so set maxDurationSeconds instead"
_SHAPES = {"aggregator": AGGREGATOR_SHAPE, "parent": PARENT_SHAPE}
_POD = " ".join(map(to_camel, PodOptions.model_fields))
_ROUND = "quorumPercent roundDeadlineSeconds"

# The order of the fixed fields is that of their rules in the CRD.
ROWS: tuple[Row, ...] = (
    Row("learner.entrypoint", VALUE, NOT_AT_SITES, SIMULATED),
    Row("learner.command", NOTHING, NOT_AT_SITES, "a script keeps the state of one learner, so use `metisfl run`"),
    Row("learner.preload", NOTHING, NOT_AT_SITES, SIMULATED),
    Row("learner.files", NOTHING, NOT_AT_SITES, SIMULATED),
    Row("learner.sourceRef", NOTHING, NOT_AT_SITES, SIMULATED),
    Row("learner.dataset", NOTHING, OWN, IGNORED),
    Row("learner.environment", NOTHING, OWN, "clients run in this Python, so remove it"),
    Row("learner.parameters", NOTHING, OWN, SIMULATED),
    Row("learner.partitions", VALUE, OWN, SIMULATED),
    *_rows("learner", "sameCode withholdModel", NOTHING, OWN, IGNORED),
    Row("managedBy", VALUE, NOT_AT_SITES, IGNORED),
    Row("accept", NOTHING, INHERITED, SIMULATED),
    Row("suspend", NOTHING, NOT_AT_SITES, IGNORED),
    Row("startDeadlineSeconds", NOTHING, OWN, IGNORED),
    Row("ttlSecondsAfterFinished", NOTHING, NOT_AT_SITES, IGNORED),
    # The operator sets a group's when the parent continues after its end.
    Row("retryRequestedAt", NOTHING, OWN, NEEDS_A_RUN),
    *_rows("initialModel", "from file url sha256 federation version", SECTION, OWN, SIMULATED),
    *_rows("table", "columns target event person scaling statistics minCount", SECTION, INHERITED_WHOLE, SIMULATED),
    *_rows("table", "time copiesTogether text missingIndicators subgroups", SECTION, INHERITED_WHOLE, SIMULATED),
    Row("table.analysedRows", SECTION, INHERITED_WHOLE, "clients answer no queries; use `metisfl run`"),
    Row("derived", VALUE, INHERITED, SIMULATED),
    Row("where", VALUE, INHERITED, SIMULATED),
    Row("analyses", VALUE, INHERITED, "clients answer no queries; use `metisfl run`"),
    *_rows("training", "epochs steps batchSize learningRate", NOTHING, OWN, SIMULATED),
    # Inherited because it determines a capability that learners need to join.
    Row("training.proximalMu", NOTHING, INHERITED, SIMULATED),
    # Fixed because a learner's constructor may hold out random examples.
    Row("training.seed", VALUE, INHERITED, SIMULATED),
    # Fixed because the controller's optimiser and its state depend on it.
    Row("training.gradientSteps", VALUE, OWN, SIMULATED),
    *_rows("evaluation", "everyRounds allLearners evaluatorWaitSeconds best", NOTHING, OWN, SIMULATED),
    Row("evaluation.localBaseline", NOTHING, REFUSED, SIMULATED),
    Row("topology.type", VALUE, REFUSED, _NO_SWARM),
    Row("topology.swarm", NOTHING, REFUSED, _NO_SWARM),
    Row("protocol.type", VALUE, REFUSED, SIMULATED),
    *_rows("protocol.synchronous", _ROUND, NOTHING, INHERITED, SIMULATED),
    *_rows("protocol.synchronous", "overSelect lateUpdates", NOTHING, OWN, SIMULATED),
    Row("protocol.synchronous.overlap", NOTHING, REFUSED, "clients only train in their tasks, so use `metisfl run`"),
    *_rows("protocol.semiSynchronous", f"lambda recomputeEveryRounds {_ROUND}", NOTHING, REFUSED, SIMULATED),
    Row("protocol.asynchronous.bufferSize", VALUE, OWN, SIMULATED),
    *_rows("protocol.asynchronous", "mixing staleness maxStaleness roundDeadlineSeconds", NOTHING, OWN, SIMULATED),
    *_rows("selection", "type minLearners", NOTHING, OWN, SIMULATED),
    *_rows("selection", "random roundRobin powerOfChoice perGroup poisson custom", NOTHING, OWN, SIMULATED),
    *_rows("aggregation", "rule weighting", SECTION, REFUSED, SIMULATED),
    *_rows("aggregation", "clipNorm deterministic", SECTION, INHERITED, SIMULATED),
    *_rows("aggregation", "serverOptimizer keepUpdates", SECTION, OWN, SIMULATED),
    *(
        Row(f"aggregation.{rule.member}", SECTION, OWN if rule.of_means else REFUSED, SIMULATED)
        for rule in PROPERTIES.values()
        if rule.member
    ),
    *_rows("transport", "codec topK", SECTION, OWN, SIMULATED),
    Row("transport.compression", SECTION, OWN, "the time of a transfer is computed from its uncompressed size"),
    Row("privacy.secureAggregation.type", SECTION, INHERITED_WHOLE, _NO_KEYS),
    Row("privacy.secureAggregation.minContributors", SECTION, INHERITED_WHOLE, SIMULATED),
    Row("privacy.secureAggregation.clippingRange", SECTION, INHERITED_WHOLE, _NO_RANGE),
    Row("privacy.secureAggregation.metrics", SECTION, INHERITED_WHOLE, _NO_TOTALS),
    *_rows("privacy.differentialPrivacy", "unit epsilon delta", SECTION, INHERITED_WHOLE, SIMULATED),
    *_rows("privacy.differentialPrivacy", "clipNorm noiseMultiplier", SECTION, INHERITED_WHOLE, SIMULATED),
    *_rows("privacy.differentialPrivacy", "metrics evaluatedVersions", SECTION, INHERITED_WHOLE, SIMULATED),
    Row("privacy.differentialPrivacy.sharedNoise", SECTION, INHERITED_WHOLE, SIMULATED),
    Row("parent", Fix.SHAPE, OWN, _NO_GROUPS),
    *_rows("termination", "maxRounds maxDurationSeconds tooFewLearnersSeconds", NOTHING, OWN, SIMULATED),
    *_rows("termination", "targetMetric plateau", NOTHING, OWN, SIMULATED),
    Row("termination.maxActiveSeconds", NOTHING, OWN, _NO_PAUSES),
    *_rows("controller", "keepVersions threads memoryBudget", NOTHING, NOT_AT_SITES, SIMULATED),
    *_rows("controller", f"image protectFromEviction transferProcesses {_POD}", NOTHING, NOT_AT_SITES, IGNORED),
    Row("controller.sourceRef", NOTHING, OWN, SIMULATED),
    Row("controller.expose", NOTHING, OWN, IGNORED),
    Row("controller.aggregatorResources", NOTHING, OWN, NEEDS_A_RUN),
    *_rows("controller.storage", "size storageClassName", NOTHING, NOT_AT_SITES, IGNORED),
    Row("controller.storage.retain", NOTHING, OWN, IGNORED),
    Row("controller.storage.existingClaim", VALUE, OWN, "to continue from a model, set initialModel"),
    *_rows("learnerGroups", "name role replicas external maxLearners parameters", NOTHING, OWN, SIMULATED),
    *_rows("learnerGroups", f"image {_POD}", NOTHING, OWN, IGNORED),
    Row("learnerGroups.aggregator", Fix.SHAPE, OWN, _NO_GROUPS),
    # Learners would lose their state, including the record of the privacy budget that they have spent.
    Row("learnerGroups.storage", Fix.PRESENCE, OWN, IGNORED),
    *_rows("security", "tls modelKeySecretRef", NOTHING, OWN, IGNORED),
    *_rows("security", "revoked confirmedRestore", NOTHING, OWN, "clients have no certificates"),
    *_rows("output", "url versions", NOTHING, OWN, SIMULATED),
    Row("output.secretRef", NOTHING, OWN, IGNORED),
    Row("tracking", NOTHING, OWN, SIMULATED),
)


def _fixed(row: Row) -> Fixed:
    """Convert a row to the rule that keeps its field, or the whole section that contains it, from changing."""
    keys = row.path.replace("learnerGroups.", "learnerGroups[].").split(".")
    *parents, field = keys[:1] if row.fixed is SECTION else keys
    members = _SHAPES[field] if row.fixed is Fix.SHAPE else ()
    unless = ONLY_TYPE_NONE_DIFFERS if field == "privacy" else ""
    return Fixed(("spec", *parents), field, presence=row.fixed is Fix.PRESENCE, members=members, unless=unless)


FIXED = tuple(dict.fromkeys(_fixed(row) for row in ROWS if row.fixed is not NOTHING))
