"""Tables of each learner's own data, and of how one model version performs on it. Pure."""

from collections.abc import Sequence

from metisfl.api import EvaluationDocument, FederationDocument
from metisfl.api.documents import LearnerState, ValidationRow
from metisfl.display.formatting import state_name
from metisfl.display.intervals import interval_text
from metisfl.metrics.intervals import OF_COUNTS
from metisfl.text import listed, number
from metisfl.wire.limits import GLOBAL_MODEL
from metisfl_driver.display.columns import in_columns

NOTHING = (
    "no learner's own metrics are known yet: none has evaluated a version, or all keep their metrics to themselves"
)
_COUNTS = {"usable_rows", "train_examples", "test_examples", "partitions"}
_DECISIONS = (LearnerState.PAUSED, LearnerState.DECLINED, LearnerState.LEFT)


def site_results(document: FederationDocument, evaluations: Sequence[EvaluationDocument]) -> list[str]:
    """Return the lines of a table with each learner's metrics, and with their mean, lowest and highest values.

    All `evaluations` must be of the same model version.
    """
    if not evaluations:
        return [NOTHING]
    version = evaluations[0].version
    metrics_by_learner = [_columns(evaluation) for evaluation in evaluations]
    names = list(dict.fromkeys(name for metrics in metrics_by_learner for name in metrics))
    means = {metric.name: metric.value for metric in document.of_result().metrics if metric.version == version}
    lowest = {name: min(_values_of(name, metrics_by_learner)) for name in names}
    highest = {name: max(_values_of(name, metrics_by_learner)) for name in names}

    sites = _validated_sites(document)
    rows = [["LEARNER", "EXAMPLES", *names]]
    for evaluation, learner_metrics in zip(evaluations, metrics_by_learner, strict=True):
        cells = [_site_cell(sites.get(evaluation.learner), learner_metrics, name) for name in names]
        rows.append([evaluation.learner, str(evaluation.examples), *cells])
    rows.append(["(mean)", "", *_cells(means, names)])
    rows.append(["(lowest)", "", *_cells(lowest, names)])
    rows.append(["(highest)", "", *_cells(highest, names)])
    if document.named_models or any(evaluation.model for evaluation in evaluations):
        models = ["MODEL", *(evaluation.model or GLOBAL_MODEL for evaluation in evaluations), "", "", ""]
        rows = [[row[0], model, *row[1:]] for row, model in zip(rows, models, strict=True)]
    lines = [f"version {version}", *in_columns(rows)]
    if any(cell.startswith("≈") for row in rows for cell in row):
        lines.append("≈: no interval; the site's policy withholds it, or the site has too few events or errors")
    if rounds := [f"{each.best_baseline_round} at {each.learner}" for each in evaluations if each.best_baseline]:
        lines.append(f"each local baseline is shown at its own best round: {listed(rounds)}")
    return lines


def site_rows(document: FederationDocument) -> list[str]:
    """Return an empty line and a table of the rows that each learner holds and uses; nothing if none reports them."""
    learners = [*document.learners, *document.evaluators]
    if not any(learner.usable_rows or learner.partitions for learner in learners):
        return []
    rows = [["LEARNER", "USABLE ROWS", "TRAINING", "HELD OUT", "PARTITIONS"]]
    for learner in learners:
        if learner.train_examples or learner.test_examples:
            counts = [learner.usable_rows, learner.train_examples, learner.test_examples, learner.partitions]
            rows.append([learner.id, *("-" if count is None else str(count) for count in counts)])
    return ["", *in_columns(rows)]


def sites_as_json(document: FederationDocument, evaluations: Sequence[EvaluationDocument]) -> list[dict[str, object]]:
    """Return the evaluations, each with the counts of rows and the intervals that its learner reports."""
    counts = {
        learner.id: learner.model_dump(by_alias=True, include=_COUNTS)
        for learner in (*document.learners, *document.evaluators)
        if learner.usable_rows or learner.partitions
    }
    for name, site in _validated_sites(document).items():
        counts[name] = counts.get(name, {}) | {"events": site.events, "intervals": site.model_dump()["metrics"]}
    return [each.model_dump(mode="json", by_alias=True) | counts.get(each.learner, {}) for each in evaluations]


def absences(document: FederationDocument) -> str:
    """Name the sites that are away, each with its time, and those that have not joined; empty if there are none."""
    learners = (*document.learners, *document.evaluators)
    why = {each.id: f" ({state_name(each)})" for each in learners if each.state in _DECISIONS}
    away = [
        f"{name} since {since:%Y-%m-%d %H:%M} UTC{why.get(name, '')}"
        for name, since in sorted(document.absent_since.items())
    ]
    not_joined = () if document.state.final else document.not_joined
    return ", ".join([*away, *(f"{group} (not yet joined)" for group in not_joined)])


def site_states(document: FederationDocument) -> list[str]:
    """A line for each learner and external group that does not take part now; none once the federation has ended."""
    if document.state.final:
        return []
    lines = [f"{group}: not yet joined" for group in document.not_joined]
    for learner in (*document.learners, *document.evaluators):
        if learner.message or not (learner.connected or learner.work):
            message = "".join(map(_printable_or_space, learner.message))
            lines.append(": ".join(filter(None, [learner.id, state_name(learner), message])))
            if since := document.absent_since.get(learner.id):
                lines[-1] += f" (since {since:%Y-%m-%d %H:%M} UTC)"
    return lines


def _validated_sites(document: FederationDocument) -> dict[str, ValidationRow]:
    return {row.label: row for each in (document.result.validations if document.result else ()) for row in each.sites}


def _site_cell(site: ValidationRow | None, metrics: dict[str, float], name: str) -> str:
    if site is None or name not in metrics:
        return _cell(metrics, name)
    estimate = site.metrics.get(name)
    if not site.metrics or (estimate is None and name in OF_COUNTS | {"auc"}):
        return f"≈{number(metrics[name], 2)}"
    # Both are rounded. If they differ by more, the learner's code means something else by that name.
    if estimate and abs(estimate.value - metrics[name]) <= max((estimate.upper - estimate.lower) / 5, 0.005):
        return interval_text(*estimate.numbers)
    return _cell(metrics, name)


def _columns(evaluation: EvaluationDocument) -> dict[str, float]:
    """Return a learner's metrics by column, each followed by its local baseline if there is one.

    The baseline is the same metric of a model that was trained on this learner's data only.
    """
    baseline = evaluation.best_baseline or evaluation.local_baseline  # A stored one may have no best round.
    columns = {}
    for name, value in evaluation.metrics.items():
        columns[name] = value
        if name in baseline:
            columns[f"{name} (local baseline)"] = baseline[name]
    return columns


def _values_of(name: str, learners: Sequence[dict[str, float]]) -> list[float]:
    return [metrics[name] for metrics in learners if name in metrics]


def _cells(metrics: dict[str, float], names: Sequence[str]) -> list[str]:
    return [_cell(metrics, name) for name in names]


def _cell(metrics: dict[str, float], name: str) -> str:
    return number(metrics[name]) if name in metrics else "-"


def _printable_or_space(character: str) -> str:
    return character if character.isprintable() else " "
