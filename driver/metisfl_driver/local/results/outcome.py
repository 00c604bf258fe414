"""The result of a run."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path

from metisfl.api import BestVersion, PrivacyDocument, WarningDocument
from metisfl.api.analyses import AnalysesDocument
from metisfl.api.warnings import WarningReason
from metisfl.display.formatting import best_text, duration, evaluators_name, number
from metisfl.display.warnings import closing_lines
from metisfl.text import plural
from metisfl_driver.display.analyses import analyses_lines
from metisfl_driver.local.folder.run_folder import RunFolder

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
    """`final`: the federation itself has ended, and not only its processes."""

    complete: bool
    final: bool
    reason: str
    message: str
    rounds: int
    seconds: float
    """The duration of the whole command."""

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
    best: BestVersion | None = None
    best_model: Path | None = None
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
    """Those that were printed during the run."""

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
        return {
            "complete": self.complete,
            "rounds": self.rounds,
            "metrics": self.metrics,
            "evaluatorMetrics": self.evaluator_metrics,
            "seconds": round(self.seconds, 3),
            "model": str(self.model) if self.model else None,
            "trainingSeconds": None if self.training_seconds is None else round(self.training_seconds, 3),
            "pooledMetrics": [name for name in self.metrics if self.pooled.get(name)],
            "best": self.best and {**self.best.model_dump(), "model": self.best_model and str(self.best_model)},
            "reason": self.reason,
            "message": self.message,
            "report": str(self.report) if self.report else None,
            **({"results": str(self.results)} if self.results else {}),
            **({"metricErrors": dict(self.errors)} if self.errors else {}),
            **({"privacy": self.privacy.model_dump(by_alias=True)} if self.privacy else {}),
            "warnings": [warning.model_dump(by_alias=True) for warning in self.warnings],
        }


def result_lines(outcome: Outcome, folder: RunFolder, resume_command: str) -> list[str]:
    """The result, and where the files are, as lines for a terminal."""
    why = ": ".join(filter(None, [outcome.reason, outcome.message]))
    word = "complete" if outcome.complete else "interrupted" if outcome.interrupted else "failed"
    if outcome.complete and outcome.analyses and outcome.analyses.without_estimates():
        word = "finished with missing results"
    spent = duration(
        timedelta(seconds=outcome.seconds if outcome.training_seconds is None else outcome.training_seconds)
    )
    rounds = f" after {plural(outcome.rounds, 'round')}" if outcome.rounds else ""
    lines = list(analyses_lines(outcome.analyses.root)) if outcome.analyses else []
    lines.append(f"{word}{rounds} in {spent}{f' ({why})' if why else ''}")
    if outcome.failed_process:
        lines.append(f"the last lines of {shown_path(outcome.failed_process.log)}:")
        lines += [f"  {line}" for line in outcome.failed_process.lines] or ["  (empty)"]
    by_evaluators = {evaluators_name(name): value for name, value in outcome.evaluator_metrics.items()}
    metrics = outcome.metrics | by_evaluators
    width = max(map(len, metrics), default=0)
    for name, value in metrics.items():
        version = outcome.metric_versions.get(name)
        of_version = "" if version is None else f" (version {version})"
        kind = {True: ", pooled", False: ", mean over sites", None: ""}[outcome.pooled.get(name)]
        error = f" ± {outcome.errors[name]:.2g}" if name in outcome.errors else ""
        lines.append(f"  {name:<{max(width, 8)}} {number(value)}{error}{of_version}{kind}")
    lines += [f"  privacy  {outcome.privacy}"] if outcome.privacy else []
    lines += [f"           {outcome.privacy.scope}"] if outcome.privacy and outcome.privacy.scope else []
    paths = {
        "model": (outcome.model, f" (version {outcome.model_version})" if outcome.best else ""),
        "best": (outcome.best_model, f" ({best_text(outcome.best)})" if outcome.best else ""),
        "results": (outcome.results, ""),
        "report": (outcome.report, ""),
        "logs": (folder.logs, "" if outcome.analyses else " (with what the learners print)"),
        "history": (folder.history, ""),
    }
    lines += [f"  {name:<8} {shown_path(path)}{text}" for name, (path, text) in paths.items() if path and path.exists()]
    lines += [f"  output   {outcome.output}"] if outcome.output else []
    if outcome.report and folder.publication.exists():
        lines.append(f"these results are for the study's team; rounded ones are in {shown_path(folder.publication)}")
    lines += closing_lines(outcome.warnings, outcome.shown_warnings)
    if outcome.final and any(warning.reason == WarningReason.TRACKING_FAILED for warning in outcome.warnings):
        lines.append(f"send the missing metrics with: metisfl track {shlex.quote(shown_path(folder.root))}")
    if not outcome.complete:
        # Most failures are caused by the learner's code or by an option, and would happen again without a change.
        first = "" if outcome.interrupted else "after fixing this, "
        lines.append(f"{first}continue with: {resume_command}")
    return lines


def shown_path(path: Path) -> str:
    """Relative to the current folder if that is shorter."""
    try:
        return str(path.relative_to(Path.cwd()))
    except ValueError:
        return str(path)


def folder_argument(path: Path) -> str:
    """A folder as the argument of a command. The slash keeps it from being taken for a Federation in a cluster."""
    shown = shown_path(path)
    return shown if "/" in shown else f"./{shown}"
