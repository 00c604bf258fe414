"""Constraints on combinations of settings in different parts of `spec`."""

from metisfl.spec.aggregation_rules import WithoutRounds, rules_that
from metisfl.spec.conditions import above, equals, has, one_of
from metisfl.spec.constraint import Constraint, require
from metisfl.spec.protocol import ASYNCHRONOUS, LATE_UPDATES, SEMI_SYNCHRONOUS
from metisfl.spec.transport import FLOAT32, CodecName
from metisfl.text import alternatives

_WITHOUT_ROUNDS = rules_that(lambda rule: rule.without_rounds is not WithoutRounds.NEVER)
_UNBUFFERED = rules_that(lambda rule: rule.without_rounds is WithoutRounds.UNBUFFERED)
_BY_COORDINATE = rules_that(lambda rule: rule.by_coordinate)
_CONTROL_VARIATES = rules_that(lambda rule: rule.control_variates)

_BUFFERED = above("protocol.asynchronous.bufferSize", 1)


def _with_control_variates(rule: str) -> tuple[Constraint, ...]:
    """Return the constraints for an aggregation rule that uses control variates, such as Scaffold."""
    chosen = equals("aggregation.rule", rule)
    return (
        require(
            ~(chosen & equals("aggregation.weighting", "CompletedBatches")),
            f"aggregation.rule {rule} requires weights that stay the same from round to round: "
            "set aggregation.weighting to TrainingExamples or Participants",
        ),
        require(
            chosen.implies(above("training.learningRate", 0)),
            f"aggregation.rule {rule} divides by training.learningRate, which must be above 0",
        ),
        require(
            ~(chosen & LATE_UPDATES),
            f"aggregation.rule {rule} requires protocol.synchronous.lateUpdates Drop: control variates are "
            "only valid in the round in which they were computed",
        ),
    )


CONSTRAINTS: tuple[Constraint, ...] = (
    require(
        LATE_UPDATES.implies(FLOAT32),
        "protocol.synchronous.lateUpdates NextRound requires transport.codec Float32: with other codecs, "
        "updates are differences to a model that is no longer available in the next round",
    ),
    require(
        (ASYNCHRONOUS & ~_BUFFERED).implies(FLOAT32),
        "protocol Asynchronous with bufferSize 1 requires transport.codec Float32: FedAsync and FedRec need each "
        "learner's whole model, and other codecs send differences; to use another codec, set bufferSize to 2 or more",
    ),
    require(
        ~(ASYNCHRONOUS & equals("aggregation.deterministic", True)),
        "aggregation.deterministic requires a protocol with rounds: with protocol Asynchronous, a version "
        "depends on the order in which updates arrive",
    ),
    require(
        ASYNCHRONOUS.implies(one_of("aggregation.rule", _WITHOUT_ROUNDS)),
        f"protocol Asynchronous requires aggregation.rule {alternatives(_WITHOUT_ROUNDS)}: "
        "other rules need a round of updates that were all trained from the same version",
    ),
    *(
        require(
            ~(ASYNCHRONOUS & equals("aggregation.rule", rule) & _BUFFERED),
            f"aggregation.rule {rule} with protocol Asynchronous requires bufferSize 1: it stores whole "
            "models, and with a larger buffer learners send differences to a version that may no longer be available",
        )
        for rule in _UNBUFFERED
    ),
    require(
        ASYNCHRONOUS.implies(equals("selection.type", "All")),
        "protocol Asynchronous requires selection.type All: there are no rounds to select learners for",
    ),
    require(
        ~(equals("transport.codec", CodecName.TOPK) & one_of("aggregation.rule", _BY_COORDINATE)),
        f"transport.codec TopK cannot be used with aggregation.rule {alternatives(_BY_COORDINATE)}: "
        "values that an update omits count as 0, so these rules hardly change a parameter that fewer than half of the "
        "learners send; use another codec, such as Int8, or a rule that compares whole updates, such as MultiKrum or "
        "GeometricMedian",
    ),
    *(constraint for rule in _CONTROL_VARIATES for constraint in _with_control_variates(rule)),
    require(
        SEMI_SYNCHRONOUS.implies(~has("training.steps") & ~above("training.epochs", 1)),
        "protocol SemiSynchronous sets how much each learner trains: remove training.steps, and either remove "
        "training.epochs or set it to 1",
    ),
)
