"""Computes `.status`, and decides when to write it."""

from collections.abc import Iterable
from decimal import Decimal
from typing import Any

from metisfl.api import FederationDocument, MetricValue
from metisfl.display.formatting import metric_order
from metisfl.display.rows import partial_coverage, rows_status
from metisfl.federation.default_masks import default_contributors
from metisfl.spec import API_GROUP, API_VERSION, KIND
from metisfl.spec.status import (
    MAX_CAVEATS,
    MAX_DECIMAL_LENGTH,
    MAX_MESSAGE_LENGTH,
    MAX_TEXT_LENGTH,
    CaveatStatus,
    Condition,
    ConditionType,
    DefaultMasksStatus,
    EvaluatorsStatus,
    FederationStatus,
    GlobalModelStatus,
    LearnersStatus,
    MetricStatus,
    PrivacyStatus,
    ResultStatus,
)
from metisfl_operator.reconcile.conditions import conditions, evaluators_message
from metisfl_operator.reconcile.lifecycle import Lifecycle
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.resources.metadata import Manifest, Owner

# Figures change all the time. Writing each change would put load on the API server and on every watcher.
MIN_SECONDS_BETWEEN_WRITES = 5.0
_SIGNIFICANT_DIGITS = 6
_MAX_METRICS = 64


def status_of(situation: Situation) -> FederationStatus:
    """Return the status. If the controller does not respond, its last figures are kept, as its volume still exists."""
    document = situation.document
    previous = situation.previous
    target_metric = situation.federation.spec.termination.target_metric
    target = target_metric.name if target_metric else None
    figures: dict[str, Any] = {
        "current_round": previous.current_round,
        "metrics": previous.metrics,
        "result": previous.result,
        "rows": previous.rows,
        "global_model": previous.global_model,
        "privacy": previous.privacy,
        "start_time": previous.start_time,
        "completion_time": previous.completion_time,
    }
    if document is not None:
        figures = _figures(document, target)
    serving = situation.stage in (Lifecycle.RUNNING, Lifecycle.FINISHED)
    min_contributors = default_contributors(situation.federation)
    return FederationStatus(
        conditions=[*conditions(situation), *_foreign_conditions(previous.conditions)],
        observed_generation=situation.federation.metadata.generation,
        max_rounds=_max_rounds(situation),
        default_masks=DefaultMasksStatus(min_contributors=min_contributors) if min_contributors else None,
        learners=_learners(situation),
        evaluators=_evaluators(situation, target),
        endpoint=situation.endpoint if serving else None,
        **figures,
    )


def due(new: FederationStatus, old: FederationStatus, seconds_since_write: float) -> bool:
    """Whether to write the status now: immediately if a condition changes, otherwise at most every few seconds."""
    if new == old:
        return False
    return (
        _comparable(new.conditions) != _comparable(old.conditions) or seconds_since_write >= MIN_SECONDS_BETWEEN_WRITES
    )


def status_manifest(owner: Owner, status: FederationStatus) -> Manifest:
    """Return the status as a merge patch, in which null removes a field and lists are replaced.

    Server-side apply would keep the old order of lists, and would leave nulls where a whole list or object is removed.
    """
    return {
        "apiVersion": f"{API_GROUP}/{API_VERSION}",
        "kind": KIND,
        "metadata": {"name": owner.name, "namespace": owner.namespace},
        "status": status.model_dump(mode="json", by_alias=True),
    }


def decimal_text(value: float) -> str:
    """Format a number with six significant digits, because Kubernetes objects should not contain floats.

    Scientific notation is only used if the number would be too long for the schema, such as the loss of a model that
    has diverged.
    """
    number = Decimal(f"{value:.{_SIGNIFICANT_DIGITS}g}")
    plain = format(number, "f") if number.is_finite() else str(number)
    return plain if len(plain) <= MAX_DECIMAL_LENGTH else str(number)


def _foreign_conditions(among: Iterable[Condition]) -> list[Condition]:
    """Conditions that the operator did not set. They are kept."""
    return [condition for condition in among if condition.type not in set(ConditionType)]


def _comparable(among: Iterable[Condition]) -> set[tuple[str, str, str, int]]:
    """Return the parts of the conditions whose change must be written at once. Messages are not among them."""
    return {(condition.type, condition.status, condition.reason, condition.observed_generation) for condition in among}


def _figures(document: FederationDocument, target: str | None) -> dict[str, Any]:
    """Return the status fields from the controller's report: round, metrics, result, rows, model, privacy and times."""
    model = None
    if document.global_model is not None:
        reported = document.global_model
        model = GlobalModelStatus(version=reported.version, sha256=reported.sha256, location=reported.location)
    privacy = None
    if document.privacy is not None:
        privacy = PrivacyStatus(
            epsilon=decimal_text(document.privacy.epsilon),
            incomplete=bool(document.privacy.unknown) or None,
            scope=document.privacy.scope[:1000] or None,
        )
    return {
        "current_round": document.current_round,
        "metrics": _learner_metrics(document, target),
        "result": _result(document, target),
        "rows": rows_status(document),
        "global_model": model,
        "privacy": privacy,
        "start_time": document.start_time and document.start_time.replace(microsecond=0),
        "completion_time": document.completion_time and document.completion_time.replace(microsecond=0),
    }


def _result(document: FederationDocument, target: str | None) -> ResultStatus | None:
    """Describe the run's result or, until there is one, the newest evaluated version."""
    result = document.result
    last = document.global_model
    if last is None:
        return None
    caveats = [CaveatStatus(kind=each.kind, text=each.text[:MAX_TEXT_LENGTH]) for each in document.caveats or ()]
    measured = document.of_result()
    evaluated = [metric.version for metric in measured.metrics or measured.evaluator_metrics]
    version = result.version if result else max(evaluated, default=last.version)
    # Without a result, `trained_on` describes the newest version, which may not be evaluated yet.
    trained_on = document.trained_on if result else None
    return ResultStatus(
        version=version,
        sha256=result.sha256 if result else None,
        untrained=True if result and result.untrained else None,
        metrics=_learner_metrics(measured, target),
        evaluator_metrics=_metrics([each for each in measured.evaluator_metrics if each.version == version], target),
        trained_on=str(trained_on)[:MAX_TEXT_LENGTH] if trained_on else None,
        named_models=document.named_models,
        caveats=caveats[:MAX_CAVEATS] or None,
    )


def _learner_metrics(document: FederationDocument, target: str | None) -> list[MetricStatus]:
    """Return the metrics on the learners' held-out examples. Those that lack some of the examples say so."""
    coverage = partial_coverage(document)
    metrics = _metrics(document.metrics, target)
    return [metric.model_copy(update={"coverage": coverage.get(metric.name)}) for metric in metrics]


def _metrics(values: Iterable[MetricValue], target: str | None) -> list[MetricStatus]:
    """Return the metrics in their usual order, except that the target metric comes first."""
    by_name = {value.name: value for value in values}
    ordered = sorted(by_name.values(), key=lambda value: (value.name != target, metric_order(value.name)))
    return [_metric_status(value) for value in ordered[:_MAX_METRICS]]


def _metric_status(metric: MetricValue) -> MetricStatus:
    error = decimal_text(metric.error) if metric.error else None
    lower, upper = (None if limit is None else decimal_text(limit) for limit in (metric.lower, metric.upper))
    return MetricStatus(name=metric.name, value=decimal_text(metric.value), error=error, lower=lower, upper=upper)


def _evaluators(situation: Situation, target: str | None) -> EvaluatorsStatus | None:
    """Return the status of the evaluators, or None if the spec has none.

    Without new metrics, the last ones are kept.
    """
    spec = situation.federation.spec
    document = situation.document
    previous = situation.previous.evaluators
    if not spec.evaluator_groups:
        return None

    desired = spec.awaited_evaluators if situation.stage.learners_run else 0
    evaluators = document.evaluators if document else []
    ready = sum(evaluator.connected for evaluator in evaluators)

    metrics = previous.metrics if previous else []
    version = previous.version if previous else None
    if document is not None and document.evaluator_metrics:
        metrics = _metrics(document.evaluator_metrics, target)
        version = document.evaluator_metrics[0].version
    return EvaluatorsStatus(
        desired=desired,
        ready=min(ready, desired),
        summary=f"{min(ready, desired)}/{desired}",
        version=version,
        metrics=metrics,
        message=evaluators_message(situation)[:MAX_MESSAGE_LENGTH] or None,
    )


def _max_rounds(situation: Situation) -> int | None:
    """Return the limit on rounds, if it applies. The API server fills in the default for every kind of federation."""
    spec = situation.federation.spec
    return spec.termination.max_rounds if spec.kind.facts.has_rounds and spec.parent is None else None


def _learners(situation: Situation) -> LearnersStatus:
    document = situation.document
    participating = document.round.participants if document and document.round else 0
    connected = min(situation.connected, situation.learners)
    return LearnersStatus(
        desired=situation.learners,
        ready=connected,
        participating=participating,
        summary=f"{connected}/{situation.learners}",
    )
