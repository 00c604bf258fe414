"""Members of `spec.aggregation` for robust rules, and the number of learners that these rules need."""

from typing import Annotated

from pydantic import Field

from metisfl.spec import participants
from metisfl.spec.aggregation_rules import PROPERTIES, properties_of, rules_that
from metisfl.spec.conditions import Json, equals, one_of
from metisfl.spec.constraint import Constraint, require
from metisfl.spec.fields import DecimalBelowHalf, PositiveDecimalString, SpecModel
from metisfl.spec.server_optimizer import PLAIN_STEP

_Byzantine = Annotated[int, Field(ge=0, le=10_000)]
_Iterations = Annotated[int, Field(ge=1, le=1000)]


class TrimmedMeanSpec(SpecModel):
    """What TrimmedMean leaves out."""

    fraction: DecimalBelowHalf = "0.2"
    """Fraction of each parameter's values to discard at each end, rounded up. Set it to the fraction of malicious
    learners to tolerate. Must be below 0.5."""


class KrumSpec(SpecModel):
    """How many attackers Krum withstands."""

    byzantine: _Byzantine = 1
    """Number of malicious learners per round to tolerate, f. A round needs 2·f + 3 updates."""


class MultiKrumSpec(SpecModel):
    """How many attackers MultiKrum withstands, and how many updates it averages."""

    byzantine: _Byzantine = 1
    """Number of malicious learners per round to tolerate, f. A round needs 2·f + 3 updates."""

    select: Annotated[int, Field(ge=1, le=100_000)] | None = None
    """Number of updates to choose. The maximum, and the default, is all but f."""


class BulyanSpec(SpecModel):
    """How many attackers Bulyan withstands."""

    byzantine: _Byzantine = 1
    """Number of malicious learners per round to tolerate, f. A round needs 4·f + 3 updates."""


class GeometricMedianSpec(SpecModel):
    """How the geometric median is approximated. The iterations do not read the updates again."""

    iterations: _Iterations = 32
    """Number of iterations of Weiszfeld's algorithm."""

    smoothing: PositiveDecimalString = "0.000001"
    """Minimum distance used for the weights. Smaller distances are replaced by it, so that no update gets an infinite
    weight."""


class CenteredClipSpec(SpecModel):
    """How CenteredClip moves its centre. The iterations do not read the updates again."""

    radius: PositiveDecimalString | None = None
    """Maximum L2 distance of an update from the centre. Updates that are farther away are clipped to it. By default,
    the median distance, recomputed in each iteration."""

    iterations: _Iterations = 10
    """Number of times that the centre is recomputed."""


_UNWEIGHTED = rules_that(lambda rule: not rule.weighted)
_ROBUST = tuple(sorted(rules_that(lambda rule: rule.robust), key=lambda name: name not in _UNWEIGHTED))
"""The names of the robust rules, with those that ignore weights first."""

_PER_ATTACKER = {
    rule: (properties.member, properties.updates_per_attacker)
    for rule, properties in PROPERTIES.items()
    if properties.updates_per_attacker is not None
}
"""Rules with a configurable number of attackers: the member that contains it, and the number of updates needed for each
attacker."""


def updates_needed(aggregation: Json) -> int:
    """Minimum number of updates in a round: 2f + 3 for Krum, 4f + 3 for Bulyan, else 1."""
    properties = properties_of(aggregation)
    if properties.updates_per_attacker is None:
        return 1
    assert properties.member is not None, "the number of attackers is in the rule's member"
    byzantine: int = aggregation.get(properties.member, {}).get("byzantine", 1)
    return properties.updates_per_attacker * byzantine + 3


def _participants_suffice(spec: Json) -> bool:
    needed = updates_needed(spec.get("aggregation", {}))
    return needed == 1 or participants.suffice(spec, needed)


def _learners_needed() -> str:
    """Return the sentence that says how many learners the robust rules need in each round, for an error message."""
    rules_by_factor: dict[int, list[str]] = {}
    for rule, (_, factor) in _PER_ATTACKER.items():
        rules_by_factor.setdefault(factor, []).append(rule)

    # Only the first part is a full clause.
    (first_factor, first_rules), *others = rules_by_factor.items()
    parts = [f"{' and '.join(first_rules)} need {first_factor}·byzantine + 3 learners in each round"]
    parts += [f"{' and '.join(rules)} {factor}·byzantine + 3" for factor, rules in others]
    return ", and ".join(parts)


_NEEDED = "".join(
    f"self.aggregation.rule == '{rule}' ? "
    f"{factor} * (has(self.aggregation.{member}) ? self.aggregation.{member}.byzantine : 1) + 3 : "
    for rule, (member, factor) in _PER_ATTACKER.items()
)
CONSTRAINTS: tuple[Constraint, ...] = (
    require(
        one_of("rule", _ROBUST).implies(PLAIN_STEP),
        "serverOptimizer and clipNorm are for rules that use the mean of all updates, and not for "
        + ", ".join(_ROBUST),
        ("spec", "aggregation"),
    ),
    require(
        ~(one_of("rule", _UNWEIGHTED) & equals("weighting", "CompletedBatches")),
        "weighting CompletedBatches is not allowed for "
        + ", ".join(_UNWEIGHTED)
        + ": these rules give all updates the same weight, because attackers could claim any weight",
        ("spec", "aggregation"),
    ),
    Constraint(
        path=("spec",),
        message=f"{_learners_needed()}: add learners, select more of them, or reduce byzantine",
        holds=_participants_suffice,
        cel=f"[{_NEEDED}1].all(needed, needed == 1 || {participants.SUFFICE})",
    ),
)
