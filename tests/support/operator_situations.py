"""Situations of a federation, of every kind that a status may have to tell of."""

import copy
from datetime import UTC, datetime
from typing import Any

from hypothesis import strategies as st

from metisfl.api import (
    EvaluatorDocument,
    FederationDocument,
    FederationState,
    GlobalModel,
    LearnerDocument,
    MetricValue,
    OutputDocument,
    RoundProgress,
    WarningDocument,
)
from metisfl.spec import Federation, parse_federation
from metisfl.spec.status import FederationStatus
from metisfl.wire.limits import MAX_METRIC_NAME, MAX_METRICS, METRIC_NAME
from metisfl_operator.reconcile.lifecycle import Lifecycle
from metisfl_operator.reconcile.observe import Observed
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.resources.metadata import Owner
from tests.unit.operator.conftest import DOCUMENT

NOW = datetime(2024, 5, 1, 10, 0, 0, 123456, tzinfo=UTC)
SPECS: list[dict[str, Any]] = [
    {},
    {"termination": {"targetMetric": {"name": "accuracy", "atLeast": "0.9"}}},
    {"output": {"url": "s3://bucket/models"}, "ttlSecondsAfterFinished": 60},
    {"learnerGroups": [{"name": "a"}, {"name": "judge", "role": "Evaluator", "replicas": 2}]},
    {"learnerGroups": [{"name": "hospital", "external": True, "maxLearners": 4}], "protocol": {"type": "Asynchronous"}},
    {"controller": {"expose": {"type": "Ingress", "host": f"{'a' * 249}.org", "port": 65535}}},
    {"security": {"tls": {"mode": "Disabled"}}, "suspend": True},
]

_times = st.datetimes(datetime(2020, 1, 1), datetime(2100, 1, 1), timezones=st.just(UTC))
_counts = st.integers(0, 1_000_000)
_words = st.text(st.characters(codec="utf-8"), max_size=300)
_metrics = st.lists(
    st.builds(
        MetricValue,
        name=st.from_regex(METRIC_NAME, fullmatch=True).map(lambda name: name[:MAX_METRIC_NAME]) | st.just("accuracy"),
        value=st.floats(allow_nan=False, allow_infinity=False),
        version=_counts,
        examples=_counts,
    ),
    max_size=MAX_METRICS,
)
_learner: dict[str, Any] = {
    "id": st.sampled_from(["a-0", "a-1", "hospital-3", "judge-0"]),
    "group": st.sampled_from(["a", "hospital", "judge"]),
    "connected": st.booleans(),
    "activity": st.just("Idle"),
    "message": _words,
}
_documents = st.builds(
    FederationDocument,
    name=st.just("demo"),
    uid=st.just("u-1"),
    incarnation=st.just(1),
    state=st.sampled_from(FederationState),
    reason=st.text(max_size=80) | st.just("QuorumNotReached"),
    message=_words,
    current_round=_counts,
    max_rounds=_counts,
    round=st.none() | st.builds(RoundProgress, number=_counts, participants=_counts, started_at=_times),
    learners=st.lists(st.builds(LearnerDocument, **_learner), max_size=4),
    evaluators=st.lists(st.builds(EvaluatorDocument, missed=_counts, **_learner), max_size=3),
    metrics=_metrics,
    evaluator_metrics=_metrics,
    global_model=st.none()
    | st.builds(GlobalModel, version=_counts, sha256=st.just("ab" * 32), location=st.just("m"), bytes=_counts),
    output=st.none()
    | st.builds(
        OutputDocument, url=st.just("s3://b/m"), delivered=st.none() | _counts, pending=_counts, message=_words
    ),
    warnings=st.lists(st.builds(WarningDocument, reason=st.just("TaskFailed"), message=_words), max_size=2),
    start_time=st.none() | _times,
    completion_time=st.none() | _times,
)
_troubles = st.builds(Problem, st.sampled_from(Reason), st.just("StatefulSet demo-a"), _words)


def federation(spec: dict[str, Any]) -> Federation:
    document = copy.deepcopy(DOCUMENT)
    document["spec"].update(spec)
    return parse_federation(document)


@st.composite
def situations(draw: st.DrawFn, previous: FederationStatus | None = None) -> Situation:
    """What a look may find, after it has found `previous`."""
    document = draw(st.none() | _documents)
    return Situation(
        Owner("demo", "lab", "u-1"),
        federation(draw(st.sampled_from(SPECS))),
        draw(st.sampled_from(Lifecycle)),
        Observed({}, document=document, no_answer="" if document else draw(_words)),
        draw(_counts),
        previous or FederationStatus(),
        NOW,
        draw(st.lists(_troubles, max_size=2)),
        draw(st.sampled_from([{}, {"a": 1}])),
    )
