"""Converts the learners' evaluations from messages of the wire protocol."""

from collections.abc import Container

from metisfl.metrics.intervals import Interval
from metisfl.metrics.pooled import sums_of
from metisfl.metrics.tokens import UNKNOWN
from metisfl.metrics.validation import parse_shapes, unpacked
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_controller.rounds.values.evaluation import EvaluationReport, LossOffer, OfferedMetrics
from metisfl_controller.rounds.values.validation import ValidationOffer


def evaluation_report(
    evaluation: pb.Evaluation, *, is_masked: bool = False, by_examples: Container[str] = ()
) -> EvaluationReport:
    """Return the report for the state machine. `is_masked` says that all of the learner's metrics are masked.

    `by_examples` has the metrics for which the study uses no numbers of tokens.
    """
    examples_of_metrics = {metric.name: metric.examples for metric in evaluation.metrics if metric.examples}
    examples_of_sums = {sums.name: sums.examples for sums in evaluation.sums if sums.examples}
    losses = evaluation.losses
    offered = None
    if evaluation.HasField("held"):
        message = evaluation.held
        offered = OfferedMetrics(
            sizes=dict(message.sizes),
            first_sites=frozenset(message.first_sites),
            min_count=message.min_count,
            scored_versions=frozenset(message.scored_versions),
            has_tokens={name: has and name not in by_examples for name, has in message.has_tokens.items()},
        )
    return EvaluationReport(
        examples=evaluation.examples,
        metrics={metric.name: metric.value for metric in evaluation.metrics},
        local_baseline={metric.name: metric.value for metric in evaluation.local_baseline},
        only_for_means=evaluation.only_for_means,
        metric_examples=examples_of_metrics | examples_of_sums,
        tokens={name: UNKNOWN if name in by_examples else tokens for name, tokens in evaluation.tokens.items()},
        sums={sums.name: sums_of(sums.name, sums.values) for sums in evaluation.sums},
        undefined=tuple(evaluation.undefined_metrics),
        offered=offered if is_masked else None,
        details=None if is_masked else offered,
        losses=LossOffer(frozenset(losses.names), losses.kept, losses.few_events) if losses.names else None,
        model=evaluation.model,
        validation=_validation_offer(evaluation.validation) if evaluation.HasField("validation") else None,
    )


def _validation_offer(message: pb.Validation) -> ValidationOffer:
    shapes = parse_shapes(message.shapes or "{}")
    return ValidationOffer(
        shapes=shapes,
        sums=unpacked(message.sums, shapes) if message.sums else {},
        own={each.name: Interval(each.value, each.lower, each.upper, each.error) for each in message.own},
        events=message.events,
        min_count=message.min_count,
        has_persons=message.has_persons,
    )
