"""Tables of each learner's own data, and of how one model version performs on it. Pure."""

from collections.abc import Sequence
from typing import NamedTuple

from metisfl.api import EvaluationDocument, FederationDocument
from metisfl.api.documents import Estimate, LearnerState, ValidationRow
from metisfl.display.formatting import state_name
from metisfl.display.intervals import needed_for_intervals, supported_digits, written_like
from metisfl.metrics.intervals import OF_COUNTS
from metisfl.text import listed, number
from metisfl.wire.limits import GLOBAL_MODEL
from metisfl_driver.display.columns import in_columns

NOTHING = (
    "no learner's own metrics are known yet: none has evaluated a version, or all keep their metrics to themselves"
)
_COUNTS = {"usable_rows", "train_examples", "test_examples", "partitions"}
_DECISIONS = (LearnerState.PAUSED, LearnerState.DECLINED, LearnerState.LEFT)


class _Cell(NamedTuple):
    value: float
    text: str
    interval: str = ""


def site_results(document: FederationDocument, evaluations: Sequence[EvaluationDocument]) -> list[str]:
    """Return the lines of a table with each learner's metrics, and with their mean, lowest and highest values.

    All `evaluations` must be of the same model version.
    """
    if not evaluations:
        return [NOTHING]
    version = evaluations[0].version
    sites = _validated_sites(document)
    cells_by_learner = [_site_cells(evaluation, sites.get(evaluation.learner)) for evaluation in evaluations]
    names = list(dict.fromkeys(name for cells in cells_by_learner for name in cells))
    columns = [[cells[name] for cells in cells_by_learner if name in cells] for name in names]
    result = document.of_result()
    overall = [metric for metric in result.metrics or result.evaluator_metrics if metric.version == version]
    means = {metric.name: written_like(metric.value, metric) for metric in overall}

    site_names = document.sites
    rows = [["LEARNER", "EXAMPLES", *names]]
    for evaluation, cells in zip(evaluations, cells_by_learner, strict=True):
        texts = [cells[name].text + cells[name].interval if name in cells else "-" for name in names]
        name = _with_site(evaluation.learner, site_names.get(evaluation.learner))
        rows.append([name, str(evaluation.examples), *texts])
    rows.append(["(mean)", "", *(means.get(name, "-") for name in names)])
    rows.append(["(lowest)", "", *(min(column).text for column in columns)])
    rows.append(["(highest)", "", *(max(column).text for column in columns)])
    if document.named_models or any(evaluation.model for evaluation in evaluations):
        models = ["MODEL", *(evaluation.model or GLOBAL_MODEL for evaluation in evaluations), "", "", ""]
        rows = [[row[0], model, *row[1:]] for row, model in zip(rows, models, strict=True)]
    lines = [f"version {version}", *in_columns(rows)]
    if document.result and any(cell.startswith("≈") for row in rows for cell in row):
        lines.append(f"≈: rounded, without an interval; {needed_for_intervals(document.result.validations[0])}")
        if any(site.metrics for site in sites.values()):
            lines.append("   it also withholds those that could reveal a small count")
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
            rows.append(
                [_with_site(learner.id, learner.site), *("-" if count is None else str(count) for count in counts)]
            )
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


def _with_site(learner: str, site: str | None) -> str:
    return f"{learner} ({site})" if site else learner


def _validated_sites(document: FederationDocument) -> dict[str, ValidationRow]:
    return {row.label: row for each in (document.result.validations if document.result else ()) for row in each.sites}


def _site_cells(evaluation: EvaluationDocument, site: ValidationRow | None) -> dict[str, _Cell]:
    """Return a learner's metrics by column, each followed by its local baseline, which is written with the same digits.

    The baseline is the same metric of a model that was trained on this learner's data only.
    """
    baseline = evaluation.best_baseline or evaluation.local_baseline  # A stored one may have no best round.
    cells = {}
    for name, value in evaluation.metrics.items():
        estimate = site.metrics.get(name) if site else None
        is_rough = site is not None and estimate is None and (not site.metrics or name in OF_COUNTS | {"auc"})
        # Both are rounded. If they differ by more, the learner's code means something else by that name.
        if estimate and abs(estimate.value - value) > max((estimate.upper - estimate.lower) / 5, 0.005):
            estimate = None
        interval = " ({1} to {2})".format(*supported_digits(*estimate.numbers)) if estimate else ""
        cells[name] = _Cell(value, _site_text(value, estimate, is_rough=is_rough), interval)
        if (alone := baseline.get(name)) is not None:
            cells[f"{name} (local baseline)"] = _Cell(alone, _site_text(alone, estimate, is_rough=is_rough))
    return cells


def _site_text(value: float, estimate: Estimate | None, *, is_rough: bool) -> str:
    return f"≈{number(value, 2)}" if is_rough else written_like(value, estimate)


def _printable_or_space(character: str) -> str:
    return character if character.isprintable() else " "
