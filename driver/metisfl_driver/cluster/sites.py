"""A table of how one model version performs on each learner's own data. Pure."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from metisfl.api import EvaluationDocument, FederationDocument
from metisfl.display.formatting import number, state_name
from metisfl_driver.display.columns import in_columns

NOTHING = (
    "no learner's own metrics are known yet: none has evaluated a version, or all keep their metrics to themselves"
)


def site_results(document: FederationDocument, evaluations: Sequence[EvaluationDocument]) -> list[str]:
    """One line for each learner, then the mean over all learners, the lowest and the highest value of each metric.

    `evaluations` are of one version.
    """
    if not evaluations:
        return [NOTHING]
    values = [_columns(evaluation) for evaluation in evaluations]
    names = list(dict.fromkeys(name for each in values for name in each))
    means = {metric.name: metric.value for metric in document.metrics if metric.version == evaluations[0].version}

    def over_learners(choose: Callable[[list[float]], float]) -> list[str]:
        return [number(choose([each[name] for each in values if name in each])) for name in names]

    rows = [
        ["LEARNER", "EXAMPLES", *names],
        *(
            [each.learner, str(each.examples), *(_value(own, name) for name in names)]
            for each, own in zip(evaluations, values, strict=True)
        ),
        ["(mean)", "", *(_value(means, name) for name in names)],
        ["(lowest)", "", *over_learners(min)],
        ["(highest)", "", *over_learners(max)],
    ]
    return [f"version {evaluations[0].version}", *in_columns(rows)]


def site_states(document: FederationDocument) -> list[str]:
    """A line for each learner and external group that does not take part now; none once the federation has ended."""
    if document.state.final:
        return []
    lines = [f"{group}: not yet joined" for group in document.not_joined]
    for learner in (*document.learners, *document.evaluators):
        if learner.message or not learner.connected:
            message = "".join(each if each.isprintable() else " " for each in learner.message)
            lines.append(": ".join(filter(None, [learner.id, state_name(learner), message])))
    return lines


def _columns(evaluation: EvaluationDocument) -> dict[str, float]:
    """Each metric, followed by the same metric of the model that was trained on this learner's data only."""
    columns = {}
    for name, value in evaluation.metrics.items():
        columns[name] = value
        if name in evaluation.local_baseline:
            columns[f"{name} (local baseline)"] = evaluation.local_baseline[name]
    return columns


def _value(metrics: dict[str, float], name: str) -> str:
    return number(metrics[name]) if name in metrics else "-"
