"""The result of a run."""

import shlex
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

from metisfl.api import (
    FederationDocument,
    ModelDocument,
    WarningDocument,
)
from metisfl.api.warnings import WarningReason
from metisfl.display.caveats import NAMED_MODELS, PERSONAL_TENSORS
from metisfl.display.formatting import best_text, duration, evaluators_name
from metisfl.display.held_out import held_out_text
from metisfl.display.intervals import written_like
from metisfl.display.rows import partial_coverage, rows_facts, rows_status
from metisfl.display.warnings import closing_lines
from metisfl.faults import Fault, next_step
from metisfl.metrics.bounds import metric_of
from metisfl.spec import SpecError
from metisfl.spec.protocol import ProtocolType
from metisfl.spec.termination import MetricSource
from metisfl.text import listed, number, plural, with_reason
from metisfl.wire.model_files import NAMED_FOLDER, PERSONAL_FILE, PUBLISHED_FOLDER
from metisfl_driver.display.analyses import analyses_lines
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.results.baseline import trivial_baseline
from metisfl_driver.local.results.gains import better_alone
from metisfl_driver.local.results.metrics import by_shown_name, metric_texts, validation_texts
from metisfl_driver.local.results.record import RunRecord
from metisfl_reports.publication.leaving_out import revealing_results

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

    training_seconds: float | None = None
    """See `training_time`. None if no round has begun."""

    document: FederationDocument | None = None
    """The controller's last status, if the run has seen one."""

    record: RunRecord | None = None
    """All documents, unless the run was interrupted or its controller did not answer at the end."""

    model: Path | None = None
    """The file of the run's result."""
    best_model: Path | None = None
    final_model: Path | None = None
    """The file of the final version, if the run keeps a best one."""
    results: Path | None = None
    report: Path | None = None

    interrupted: bool = False
    fault: Fault | None = None
    """The fault that has stopped the run, if one has."""
    failed_process: FailedProcess | None = None
    refused_by: FailedProcess | None = None
    """A learner whose site's policy has refused something, whether or not that has ended the run."""

    warnings: Sequence[WarningDocument] = ()
    shown_warnings: Sequence[WarningDocument] = ()
    """The warnings that were printed during the run."""

    @property
    def exit_code(self) -> int:
        if self.interrupted:
            return INTERRUPTED_EXIT
        return 0 if self.complete else 1

    def as_json(self) -> dict[str, object]:
        """The summary that `--json` prints. Its metrics and its model are those of the run's result."""
        document = self.document.of_result() if self.document else None
        metrics = document.metrics if document else []
        evaluator_metrics = document.evaluator_metrics if document else []
        summary: dict[str, object] = {
            "complete": self.complete,
            "rounds": self.rounds,
            "metrics": {metric.name: metric.value for metric in metrics},
            "evaluatorMetrics": {metric.name: metric.value for metric in evaluator_metrics},
            "seconds": round(self.seconds, 3),
            "model": str(self.model) if self.model else None,
            "trainingSeconds": None if self.training_seconds is None else round(self.training_seconds, 3),
            "pooledMetrics": [metric.name for metric in metrics if metric.pooled],
            "best": self._best_as_json(),
            "reason": self.reason,
            "message": self.message,
            "fault": self.fault,
            "report": str(self.report) if self.report else None,
        }
        if self.record and self.record.document.result_version is not None:
            summary["result"] = self._result_as_json(self.record)
        if self.document and self.document.global_model and self.final_model:
            final = {"version": self.document.global_model.version, "model": str(self.final_model)}
            summary["final"] = final | {"metrics": _values(self.document)}
        if document and document.trained_on:
            summary["trainedOn"] = document.trained_on.model_dump()
        if document and (rows := rows_status(document, has_stopped=True)):
            summary["rows"] = rows.model_dump(by_alias=True)
        if self.results:
            summary["results"] = str(self.results)
        if errors := {metric.name: metric.error for metric in metrics if metric.error is not None}:
            summary["metricErrors"] = errors
        if document and document.privacy:
            summary["privacy"] = document.privacy.model_dump(by_alias=True)
        summary["warnings"] = [warning.model_dump(by_alias=True) for warning in self.warnings]
        return summary

    def _result_as_json(self, record: RunRecord) -> dict[str, object]:
        model = self.model
        result: dict[str, object] = {
            "version": record.document.result_version,
            "model": str(model) if model else None,
            "metrics": _values(record.result),
        }
        if model and (names := record.document.named_models):
            folder = RunFolder(model.parent)
            result["namedModels"] = {name: str(folder.named_model(name, model)) for name in names}
        metrics = by_shown_name(record.result).items()
        if intervals := {name: [each.lower, each.upper] for name, each in metrics if each.lower is not None}:
            result["intervals"] = intervals
        if before := {name: each.before for name, each in metrics if each.before is not None}:
            result["beforeTraining"] = before
        if record.validations:
            result["validations"] = [each.model_dump(by_alias=True) for each in record.validations]
        if record.is_untrained:
            result["untrained"] = True
        if caveats := record.caveats:
            result["caveats"] = [caveat.model_dump() for caveat in caveats]
        return result

    def _best_as_json(self) -> dict[str, object] | None:
        if self.record is None or (best := self.record.document.best) is None:
            return None
        model = str(self.best_model) if self.best_model else None
        metrics = _values(self.record.best_model) if self.record.best_model else {}
        return {**best.model_dump(), "model": model, "metrics": metrics}


def _values(document: FederationDocument | ModelDocument) -> dict[str, float]:
    return {name: metric.value for name, metric in by_shown_name(document).items()}


def result_lines(outcome: Outcome, folder: RunFolder, resume_command: str) -> list[str]:
    """The result, and where the files are, as lines for a terminal."""
    record = outcome.record
    lines = list(analyses_lines(record.analyses.root)) if record and record.analyses else []
    lines.append(_ending_line(outcome))
    if outcome.failed_process:
        lines.append(f"the last lines of {shown_path(outcome.failed_process.log)}:")
        lines += [f"  {line}" for line in outcome.failed_process.lines] or ["  (empty)"]
    file_lines = _file_lines(outcome, folder)
    if record:
        lines += _result_metric_lines(record)
        lines += [f"  note     {note}" for note in _notes(record, file_lines)]
    elif outcome.document:
        lines += _metric_lines(metric_texts(outcome.document.of_result()).items())
    if outcome.document:
        lines += _data_lines(outcome.document, _held_out(record))
    lines += file_lines
    lines += closing_lines(outcome.warnings, outcome.shown_warnings)
    lines += _next_steps(outcome, folder, resume_command)
    return lines


def _held_out(record: RunRecord | None) -> str | None:
    """Say how the rows behind the result's metrics were held out, if it has any."""
    if record is None or not (record.result.metrics or record.result.evaluator_metrics):
        return None
    try:
        return held_out_text(record.federation.spec)
    except SpecError:
        return None


def _data_lines(document: FederationDocument, held_out: str | None) -> list[str]:
    """Return lines on the data behind the result, and on the privacy that it has cost."""
    lines = [f"  data     {document.trained_on}"] if document.trained_on else []
    lines += [f"  {label:<8} {text}" for label, text in rows_facts(rows_status(document, has_stopped=True))]
    if held_out:
        lines.append(f"  held out {held_out}")
    if privacy := document.privacy:
        lines.append(f"  privacy  {privacy}")
        lines += [f"           {text}" for text in (privacy.noise, privacy.scope) if text]
    return lines


def _notes(record: RunRecord, file_lines: Sequence[str]) -> list[str]:
    """Return what a user must know before relying on the result, unless the lines about its files say it."""
    notes = [caveat.text for caveat in record.caveats]
    if not record.is_untrained and (baseline := trivial_baseline(record)) and baseline.verdict:
        notes.append(baseline.verdict)
    return [note for note in notes if not any(note in line for line in file_lines)]


def _ending_line(outcome: Outcome) -> str:
    line = _ending_word(outcome)
    if outcome.rounds:
        unit = ProtocolType(outcome.document.protocol).unit if outcome.document else "round"
        line += f" after {plural(outcome.rounds, unit)}"
    seconds = outcome.seconds if outcome.training_seconds is None else outcome.training_seconds
    line += f" in {duration(timedelta(seconds=seconds))}"
    if explanation := with_reason(outcome.reason, outcome.message):
        line += f" ({explanation})"
    return line


def _ending_word(outcome: Outcome) -> str:
    if not outcome.complete:
        return "interrupted" if outcome.interrupted else "failed"
    if outcome.record and outcome.record.analyses and outcome.record.analyses.without_estimates():
        return "finished with missing results"
    return "complete"


def _file_lines(outcome: Outcome, folder: RunFolder) -> list[str]:
    """Return the lines that say where the run's files are."""
    record = outcome.record
    files = {
        **(_model_files(outcome, record) if record else {}),
        "results": (outcome.results, ""),
        "paper": (folder.publication if record and record.validations else None, " (review it before you share it)"),
        "report": (outcome.report, ""),
        "logs": (folder.logs, "" if outcome.results else " (with what the learners print)"),
        "history": (folder.history, ""),
    }
    lines = []
    for label, (path, remark) in files.items():
        if path and path.exists():
            lines.append(f"  {label:<8} {shown_path(path)}{remark}")
    if record is None:
        return lines

    document = record.document
    if document.output and document.output.delivered is not None:
        lines.append(f"  output   {document.output.url}")
    if document.named_models and outcome.model:
        lines += _named_lines(record, folder, outcome.model)
    if document.has_personal_tensors and outcome.model:
        lines += _personal_lines(folder)
    has_external_sites = any(group.external for group in record.federation.spec.learner_groups)
    has_exact_results = record.statistics or record.analyses
    if has_exact_results and (has_external_sites or document.global_model is None) and folder.publication.exists():
        lines.append(_publication_line(document, folder))
        if record.analyses and (left_out := revealing_results(record.analyses.root)):
            lines.append(f"the publication leaves out {', '.join(left_out)}, from which a hidden count would follow")
    return lines


def _publication_line(document: FederationDocument, folder: RunFolder) -> str:
    """Say where the rounded results are. For a model, the report has the exact statistics of the table."""
    if document.privacy and "statistics" in document.privacy.covers:
        noisy = f"the table's statistics have noise, within the study's ε of {document.privacy.budget:g}"
        return f"{noisy}; a copy to pass on is in {shown_path(folder.publication)}"
    exact = "the report's exact statistics of the table" if document.global_model else "these results"
    return f"{exact} are for the study's team; review {shown_path(folder.publication)} before you share it"


def _next_steps(outcome: Outcome, folder: RunFolder, resume_command: str) -> list[str]:
    """Return lines with the commands that complete what the run has left undone."""
    lines = []
    if outcome.final and any(warning.reason == WarningReason.TRACKING_FAILED for warning in outcome.warnings):
        lines.append(f"send the missing metrics with: metisfl track {shlex.quote(shown_path(folder.root))}")
    if outcome.interrupted:
        lines.append(f"continue with: {resume_command}")
    elif not outcome.complete:
        lines.append(next_step(outcome.fault, resume_command))
    return lines


def _result_metric_lines(record: RunRecord) -> list[str]:
    """Return a line for each metric of the run's result, and lines on what it can be compared with."""
    texts = metric_texts(record.result)
    unmeasured = f"not measured for version {record.document.result_version}"
    measured = set(map(metric_of, texts))  # One version can have a metric's value, and another its bounds.
    for name, text in metric_texts(record.document).items():
        if metric_of(name) not in measured:
            texts[name] = unmeasured if record.has_earlier_result else text
    rows = [*texts.items(), *validation_texts(record.document)]
    if baseline := trivial_baseline(record):
        value = written_like(baseline.value, by_shown_name(record.result).get(baseline.metric))
        rows.append(("baseline", f"{baseline.metric} {value} by {baseline.method}"))
    if alone := better_alone(record):
        rows.append(("alone", alone))
    return _metric_lines(rows)


def _metric_lines(rows: Collection[tuple[str, str]]) -> list[str]:
    width = max([8, *(len(name) for name, _ in rows)])
    return [f"  {name:<{width}} {text}" for name, text in rows]


def _model_files(outcome: Outcome, record: RunRecord) -> dict[str, tuple[Path | None, str]]:
    """Return the files of the models, each with a remark, by label. The run's result comes first."""
    document = record.document
    best, last = document.best, document.global_model
    if document.named_models:  # The metrics do not describe this file, and `_named_lines` has the result.
        return {"global": (outcome.model, "")}
    if best is None or last is None:
        return {"model": (outcome.model, "")}
    best_remark = best_text(best)
    if document.has_personal_tensors:
        return {
            "model": (outcome.model, f" (version {last.version})"),
            "best": (outcome.best_model, f" ({best_remark})"),
        }

    name = evaluators_name(best.metric) if best.source == MetricSource.EVALUATORS else best.metric
    if coverage := partial_coverage(record.result).get(name):
        best_remark += f", {coverage}"
    files = {"model": (outcome.model, f" ({best_remark})")}
    if not record.has_earlier_result:
        return files

    last_remark = f"version {last.version}"
    if any(model.version == last.version and model.named_models for model in record.models):
        last_remark += f"; its named models are in {NAMED_FOLDER}"
    elif (metric := by_shown_name(document).get(name)) and metric.version == last.version:
        last_remark += f", {name} {number(metric.value)}"
        if coverage := partial_coverage(document).get(name):
            last_remark += f", {coverage}"
    return files | {"final": (outcome.final_model, f" ({last_remark})")}


def _named_lines(record: RunRecord, folder: RunFolder, version_file: Path) -> list[str]:
    """Return lines that say where the named models of the result are, and who has evaluated each."""
    names = record.document.named_models or []
    lines = [f"{NAMED_MODELS.text}:"]
    for name in names[:_SHOWN_FILES]:
        learners = listed([each.learner for each in record.evaluations if each.model == name], _SHOWN_FILES)
        lines.append(f"  {shown_path(folder.named_model(name, version_file))}" + (f" ({learners})" if learners else ""))
    if len(names) > _SHOWN_FILES:
        lines.append(f"  and {len(names) - _SHOWN_FILES} more")
    return lines


def _personal_lines(folder: RunFolder) -> list[str]:
    """Return lines that say where the sites' complete models are, which include their personal tensors."""
    lines = [f"{PERSONAL_TENSORS.text}:"]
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
