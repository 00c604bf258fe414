"""The result of a run."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path

from metisfl.api import BestVersion, MetricValue, PrivacyDocument, TrainedOn, WarningDocument
from metisfl.api.analyses import AnalysesDocument
from metisfl.api.changes import TrivialBaseline
from metisfl.api.warnings import WarningReason
from metisfl.display.formatting import best_text, duration, evaluators_name, number
from metisfl.display.rows import rows_facts
from metisfl.display.warnings import closing_lines
from metisfl.result import UNIMPROVED, UNTRAINED
from metisfl.spec.status import RowsStatus
from metisfl.spec.termination import MetricSource
from metisfl.text import plural
from metisfl.wire.model_files import PERSONAL_FILE, PUBLISHED_FOLDER
from metisfl_driver.display.analyses import analyses_lines
from metisfl_driver.local.folder.run_folder import RunFolder

_SHOWN_FILES = 5

INTERRUPTED_EXIT = 130
SCRIPT_UNFINISHED = "ScriptUnfinished"
"""The reason of a run whose federation is complete, and whose script has not run to its end."""


@dataclass(frozen=True)
class FailedProcess:
    """The process whose failure ended the run, and the last lines of its log."""

    name: str
    log: Path
    lines: tuple[str, ...]


@dataclass(frozen=True)
class Outcome:
    """How a run has ended, and what it has produced."""

    complete: bool
    final: bool
    """Whether the federation itself has ended, and not only its processes."""

    reason: str
    message: str
    rounds: int
    seconds: float
    """The duration of the whole command."""

    unit: str = field(default="round", kw_only=True)
    """What the protocol calls a round."""

    metrics: dict[str, float] = field(default_factory=dict)
    evaluator_metrics: dict[str, float] = field(default_factory=dict)
    metric_versions: dict[str, int] = field(default_factory=dict)
    """The version that each metric belongs to, by the name that `result_lines` shows."""

    pooled: dict[str, bool] = field(default_factory=dict)
    """Whether each metric is pooled, by the same names."""

    training_seconds: float | None = None
    """See `training_time`. None if no round has begun."""

    model: Path | None = None
    model_version: int | None = None
    trained_on: TrainedOn | None = None
    rows: RowsStatus | None = field(default=None, kw_only=True)
    best: BestVersion | None = None
    best_model: Path | None = None
    best_metrics: Mapping[str, MetricValue] = field(default_factory=dict)
    """The best version's metrics, by their shown names."""

    result_version: int | None = field(default=None, kw_only=True)
    is_untrained: bool = field(default=False, kw_only=True)
    has_external_sites: bool = field(default=False, kw_only=True)
    result_metrics: Mapping[str, MetricValue] = field(default_factory=dict, kw_only=True)
    """The metrics of the run's result, by their shown names."""

    partial_coverage: Mapping[str, str] = field(default_factory=dict, kw_only=True)
    """How many held-out examples each shown metric covers, in words, unless it covers all."""

    baseline: TrivialBaseline | None = None
    better_alone: str = ""
    has_personal_tensors: bool = False
    analyses: AnalysesDocument | None = None
    results: Path | None = None
    report: Path | None = None
    output: str | None = None
    """Folder at spec.output that contains the model."""

    interrupted: bool = False
    failed_process: FailedProcess | None = None
    refused_by: FailedProcess | None = None
    """A learner whose site's policy has refused something, whether or not that has ended the run."""

    warnings: Sequence[WarningDocument] = ()
    shown_warnings: Sequence[WarningDocument] = ()
    """The warnings that were printed during the run."""

    privacy: PrivacyDocument | None = None
    errors: Mapping[str, float] = field(default_factory=dict)
    """The standard errors of private metrics."""

    @property
    def exit_code(self) -> int:
        if self.interrupted:
            return INTERRUPTED_EXIT
        return 0 if self.complete else 1

    def as_json(self) -> dict[str, object]:
        """The summary that `--json` prints."""
        summary: dict[str, object] = {
            "complete": self.complete,
            "rounds": self.rounds,
            "metrics": self.metrics,
            "evaluatorMetrics": self.evaluator_metrics,
            "seconds": round(self.seconds, 3),
            "model": str(self.model) if self.model else None,
            "trainingSeconds": None if self.training_seconds is None else round(self.training_seconds, 3),
            "pooledMetrics": [name for name in self.metrics if self.pooled.get(name)],
            "best": self._best_as_json(),
            "reason": self.reason,
            "message": self.message,
            "report": str(self.report) if self.report else None,
        }
        if self.result_version is not None:
            summary["result"] = self._result_as_json()
        if self.trained_on:
            summary["trainedOn"] = self.trained_on.model_dump()
        if self.rows:
            summary["rows"] = self.rows.model_dump(by_alias=True)
        if self.results:
            summary["results"] = str(self.results)
        if self.errors:
            summary["metricErrors"] = dict(self.errors)
        if self.privacy:
            summary["privacy"] = self.privacy.model_dump(by_alias=True)
        summary["warnings"] = [warning.model_dump(by_alias=True) for warning in self.warnings]
        return summary

    @property
    def has_earlier_result(self) -> bool:
        """Whether the run's result is another version than the last one."""
        return self.result_version not in (None, self.model_version)

    def _result_as_json(self) -> dict[str, object]:
        model = self.best_model if self.has_earlier_result else self.model
        metrics = {name: metric.value for name, metric in self.result_metrics.items()}
        result: dict[str, object] = {
            "version": self.result_version,
            "model": str(model) if model else None,
            "metrics": metrics,
        }
        return {**result, "untrained": True} if self.is_untrained else result

    def _best_as_json(self) -> dict[str, object] | None:
        if self.best is None:
            return None
        model = str(self.best_model) if self.best_model else None
        metrics = {name: metric.value for name, metric in self.best_metrics.items()}
        return {**self.best.model_dump(), "model": model, "metrics": metrics}


def result_lines(outcome: Outcome, folder: RunFolder, resume_command: str) -> list[str]:
    """The result, and where the files are, as lines for a terminal."""
    lines = list(analyses_lines(outcome.analyses.root)) if outcome.analyses else []
    lines.append(_ending_line(outcome))
    if outcome.failed_process:
        lines.append(f"the last lines of {shown_path(outcome.failed_process.log)}:")
        lines += [f"  {line}" for line in outcome.failed_process.lines] or ["  (empty)"]
    lines += _metric_lines(outcome)
    lines += [f"  note     {verdict}" for verdict in _verdicts(outcome)]
    if outcome.trained_on:
        lines.append(f"  data     {outcome.trained_on}")
    lines += [f"  {label:<8} {text}" for label, text in rows_facts(outcome.rows)]
    if outcome.privacy:
        lines.append(f"  privacy  {outcome.privacy}")
        if outcome.privacy.noise:
            lines.append(f"           {outcome.privacy.noise}")
        if outcome.privacy.scope:
            lines.append(f"           {outcome.privacy.scope}")
    lines += _file_lines(outcome, folder)
    lines += closing_lines(outcome.warnings, outcome.shown_warnings)
    lines += _next_steps(outcome, folder, resume_command)
    return lines


def _verdicts(outcome: Outcome) -> list[str]:
    """Return what a user must know before relying on the result."""
    if outcome.is_untrained:
        return [UNTRAINED]
    verdicts = []
    if outcome.result_version == 0 and outcome.rounds:
        verdicts.append(UNIMPROVED)
    elif outcome.has_earlier_result and outcome.trained_on and outcome.rows:
        examples_now = sum(source.train_examples for source in outcome.rows.sources)
        if outcome.trained_on.examples < examples_now:
            verdicts.append(
                f"the result was trained on {outcome.trained_on.examples:,} of today's {examples_now:,} training "
                "examples, and no later version has beaten it; a new run with it as initialModel may do better"
            )
    if outcome.baseline and outcome.baseline.verdict:
        verdicts.append(outcome.baseline.verdict)
    return verdicts


def _ending_line(outcome: Outcome) -> str:
    line = _ending_word(outcome)
    if outcome.rounds:
        line += f" after {plural(outcome.rounds, outcome.unit)}"
    seconds = outcome.seconds if outcome.training_seconds is None else outcome.training_seconds
    line += f" in {duration(timedelta(seconds=seconds))}"
    if explanation := ": ".join(filter(None, [outcome.reason, outcome.message])):
        line += f" ({explanation})"
    return line


def _ending_word(outcome: Outcome) -> str:
    if not outcome.complete:
        return "interrupted" if outcome.interrupted else "failed"
    if outcome.analyses and outcome.analyses.without_estimates():
        return "finished with missing results"
    return "complete"


def _file_lines(outcome: Outcome, folder: RunFolder) -> list[str]:
    """Return the lines that say where the run's files are."""
    files = {
        **_model_files(outcome),
        "results": (outcome.results, ""),
        "report": (outcome.report, ""),
        "logs": (folder.logs, "" if outcome.analyses else " (with what the learners print)"),
        "history": (folder.history, ""),
    }
    lines = []
    for label, (path, remark) in files.items():
        if path and path.exists():
            lines.append(f"  {label:<8} {shown_path(path)}{remark}")
    if outcome.output:
        lines.append(f"  output   {outcome.output}")
    if outcome.has_personal_tensors and outcome.model:
        lines += _personal_lines(folder)
    is_study = outcome.has_external_sites or outcome.model_version is None
    if is_study and outcome.report and folder.publication.exists():
        lines.append(_publication_line(outcome, folder))
    return lines


def _publication_line(outcome: Outcome, folder: RunFolder) -> str:
    """Say where the rounded results are. For a model, these are only the statistics of the table."""
    if outcome.privacy and "statistics" in outcome.privacy.covers:
        noisy = f"the table's statistics have noise, within the study's ε of {outcome.privacy.budget:g}"
        return f"{noisy}; a copy to pass on is in {shown_path(folder.publication)}"
    exact = "the report's exact statistics of the table" if outcome.model_version is not None else "these results"
    return f"{exact} are for the study's team; review {shown_path(folder.publication)} before you share it"


def _next_steps(outcome: Outcome, folder: RunFolder, resume_command: str) -> list[str]:
    """Return lines with the commands that complete what the run has left undone."""
    lines = []
    if outcome.final and any(warning.reason == WarningReason.TRACKING_FAILED for warning in outcome.warnings):
        lines.append(f"send the missing metrics with: metisfl track {shlex.quote(shown_path(folder.root))}")
    if not outcome.complete:
        # Most failures are caused by the learner's code or by an option, and would happen again without a change.
        condition = "" if outcome.interrupted else "after fixing this, "
        lines.append(f"{condition}continue with: {resume_command}")
    return lines


def _metric_lines(outcome: Outcome) -> list[str]:
    """Return a line for each metric of the run's result, and one for the trivial baseline."""
    texts = {}
    for name, metric in outcome.result_metrics.items():
        texts[name] = _metric_text(metric.value, metric.error, metric.version, metric.pooled)
    for name, value in _last_metrics(outcome).items():
        version = outcome.metric_versions.get(name)
        if not outcome.has_earlier_result:
            texts.setdefault(name, _metric_text(value, outcome.errors.get(name), version, outcome.pooled.get(name)))
        else:
            texts.setdefault(name, f"not measured for version {outcome.result_version}")
    for name, coverage in outcome.partial_coverage.items():
        texts[name] += f", {coverage}"

    rows = list(texts.items())
    if baseline := outcome.baseline:
        rows.append(("baseline", f"{baseline.metric} {number(baseline.value)} by {baseline.method}"))
    if outcome.better_alone:
        rows.append(("alone", outcome.better_alone))
    width = max([8, *map(len, texts)])
    return [f"  {name:<{width}} {text}" for name, text in rows]


def _last_metrics(outcome: Outcome) -> dict[str, float]:
    return outcome.metrics | {evaluators_name(name): value for name, value in outcome.evaluator_metrics.items()}


def _metric_text(value: float, error: float | None, version: int | None, pooled: bool | None) -> str:
    text = number(value)
    if error is not None:
        text += f" ± {error:.2g}"
    if version is not None:
        text += f" (version {version})"
    if pooled is not None:
        kind = "pooled" if pooled else "mean over sites"
        text += f", {kind}"
    return text


def _model_files(outcome: Outcome) -> dict[str, tuple[Path | None, str]]:
    """Return the last and the best model file, each with a remark, by label. The run's result comes first."""
    best = outcome.best
    if best is None:
        return {"model": (outcome.model, "")}
    best_remark = best_text(best)
    if outcome.has_personal_tensors:
        return {
            "model": (outcome.model, f" (version {outcome.model_version})"),
            "best": (outcome.best_model, f" ({best_remark})"),
        }

    metric = evaluators_name(best.metric) if best.source == MetricSource.EVALUATORS else best.metric
    if coverage := outcome.partial_coverage.get(metric):
        best_remark += f", {coverage}"
    last_remark = f"version {outcome.model_version}, the last one"
    if outcome.metric_versions.get(metric) == outcome.model_version:
        last_remark += f", {metric} {number(_last_metrics(outcome)[metric])}"
    return {"result": (outcome.best_model, f" ({best_remark})"), "model": (outcome.model, f" ({last_remark})")}


def _personal_lines(folder: RunFolder) -> list[str]:
    """Return lines that say where the sites' complete models are, which include their personal tensors."""
    lines = ["the global model lacks the sites' personal tensors; the metrics are those of their complete models:"]
    files = folder.personal_models()
    lines += [f"  {shown_path(file)}" for file in files[:_SHOWN_FILES]]
    if len(files) > _SHOWN_FILES:
        lines.append(f"  and {len(files) - _SHOWN_FILES} more")
    if not files:
        lines.append(
            f"  {PERSONAL_FILE} at each site that has received the final model, in the folder of `metisfl join "
            f"--output` or in STATE_DIR/{PUBLISHED_FOLDER}"
        )
    return lines


def shown_path(path: Path) -> str:
    """Return a path relative to the current folder if it is inside that folder, and otherwise unchanged."""
    try:
        return str(path.relative_to(Path.cwd()))
    except ValueError:
        return str(path)


def folder_argument(path: Path) -> str:
    """Return a folder as the argument of a command, with a slash so that it is not taken for a Federation's name."""
    shown = shown_path(path)
    return shown if "/" in shown else f"./{shown}"
