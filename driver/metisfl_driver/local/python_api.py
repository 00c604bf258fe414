"""`metisfl.run`: the command `metisfl run` as a function, for scripts and notebooks."""

import json
import os
import sqlite3
from collections.abc import Mapping
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from rich.console import Console

from metisfl.api import FederationState
from metisfl.host.disks import DiskError
from metisfl.host.extras import LOCAL, lacking
from metisfl.project.study import Study
from metisfl.spec import FederationFile, SpecError
from metisfl.user_code.kept_code import CodeHistory
from metisfl.variables import ControllerVariable, LearnerVariable
from metisfl.wire.model_files import final_file
from metisfl_driver.display.choice import display_for
from metisfl_driver.local.definition import Definition, DefinitionError
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError
from metisfl_driver.local.inputs.learner_code import LearnerCodeError, code_of, learner_of_program, program_paths
from metisfl_driver.local.inputs.seed import with_seed
from metisfl_driver.local.results.outcome import Outcome, result_lines, shown_path
from metisfl_driver.local.results.record import SummaryError, read_record
from metisfl_driver.local.results.result import BestModel, RunResult, as_data_frame, metrics_table

__all__ = ["RunError", "RunResult", "run"]


class RunError(Exception):
    """Raised if the federation could not be run, or has failed. The message is what `metisfl run` prints."""


def run(
    federation: str | os.PathLike[str] | Mapping[str, Any],
    learner: type | None = None,
    *,
    overrides: Mapping[str, object] | None = None,
    output: str | os.PathLike[str] | None = None,
    resume: bool = False,
    archive: str | os.PathLike[str] | None = None,
    trust: bool = False,
    key: str | os.PathLike[str] | None = None,
    progress: bool = True,
    startup_timeout: float | None = None,
) -> RunResult:
    """Run a federation on this machine and wait for its end.

    `federation` is a Federation file, or the content of such a file as a dictionary. `learner` is a subclass of
    metisfl_learner.Learner, which may be defined in a notebook or script; it is used instead of the class that
    `spec.learner.entrypoint` names. `overrides` changes fields of `spec`, as in `{"termination.maxRounds": 3}`. The
    remaining arguments correspond to the options of `metisfl run`.

    Raises RunError when the federation cannot be run or fails. Ctrl-C, or a notebook's stop button, ends all processes
    and raises KeyboardInterrupt; a later call with the same `output` and `resume=True` continues the run. If that run
    is complete, and had the same settings and the same learner's files, the call returns its result.
    """
    _check_call(resume=resume, has_output=output is not None, has_archive=archive is not None)
    source = federation if isinstance(federation, Mapping) else Path(federation)
    try:
        definition = definition_of(source, learner, overrides or {})
        definition = definition.with_masks(RunFolder(Path(output)) if resume and output else None)
        folder = RunFolder(Path(output or definition.new_output()).absolute(), given=definition.file)
        study = definition.freeze(program_paths())
        earlier = earlier_outcome(definition, study, folder) if resume and not folder.simulation.exists() else None
        outcome = earlier or definition.run(
            study,
            folder,
            display_for(Console(), quiet=not progress),
            resume=resume,
            archive=None if archive is None else Path(archive),
            trust=trust,
            key_file=None if key is None else Path(key),
            startup_timeout=startup_timeout,
        )
    except (DefinitionError, LearnerCodeError, RunFolderError, DiskError) as error:
        raise RunError(str(error)) from error
    except OSError as error:
        raise RunError(f"the run cannot continue: {error}") from error

    # The summary is also read apart from the progress, so it has all warnings.
    outcome = replace(outcome, shown_warnings=())
    resume_call = f"metisfl.run(…, output={shown_path(folder.root)!r}, resume=True)"
    summary = "\n".join(result_lines(outcome, folder, resume_call))
    if outcome.interrupted:
        raise KeyboardInterrupt(summary)
    has_result = (outcome.model or outcome.results) is not None
    if not outcome.complete or not has_result or outcome.report is None:
        raise RunError(summary)
    return result_of(outcome, folder, summary)


def _check_call(*, resume: bool, has_output: bool, has_archive: bool) -> None:
    """Raise RunError if `run` cannot work in this process, or with these arguments."""
    if problem := lacking("local", *LOCAL, "cloudpickle"):
        raise RunError(f"metisfl.run() {problem}")
    if os.environ.get(LearnerVariable.CONTROLLER):
        raise RunError(
            "metisfl.run() was called by the module that holds the learner's class, while a learner imported it; put "
            'the call under `if __name__ == "__main__":`'
        )
    if os.environ.get(ControllerVariable.FEDERATION_FILE):
        raise RunError(
            "metisfl.run() was called by the module that holds your rule or selection, while the controller imported "
            'it; put the call under `if __name__ == "__main__":`'
        )
    if resume and not has_output:
        raise RunError("resume=True requires output, the folder of the run to continue")
    if resume and has_archive:
        raise RunError("resume=True continues the run in output, and archive starts another one: choose one")


def earlier_outcome(definition: Definition, study: Study, folder: RunFolder) -> Outcome | None:
    """Return the outcome of the run in a folder, if it is complete, and had this spec and code. Raises OSError."""
    spec = with_seed(definition.federation, resumed=folder).spec
    with suppress(SummaryError):
        record = read_record(folder.summary)
        document = record.document
        is_complete = record.final and document.state is FederationState.COMPLETE
        # The summaries of earlier releases have another default for the volume, which only exists in a cluster.
        controller = record.federation.spec.controller.model_copy(update={"storage": spec.controller.storage})
        has_same_spec = record.federation.spec.model_copy(update={"controller": controller}) == spec
        if not is_complete or not has_same_spec or definition.source or not folder.history.exists():
            return None
        with closing(sqlite3.connect(folder.history)) as history:
            latest = CodeHistory.read(history).latest
        if latest is None or latest.code.sha256 != study.kept.sha256:
            return None
        if study.kept.settings.items() <= latest.code.settings.items():
            files = {name: getattr(folder, name) for name in ("model", "results", "report")}
            files["best_model"] = folder.best
            if document.best:
                files["final_model"] = final_file(folder.root)
            if record.has_earlier_result and not folder.final.exists():  # Release 0.10.0 has saved these models.
                files["model"] = folder.best
            existing = {name: file for name, file in files.items() if file.exists()}
            ending = (document.reason, document.message, document.committed_rounds, record.seconds)
            return Outcome(True, True, *ending, document=document, record=record, warnings=record.warnings, **existing)
    return None


def result_of(outcome: Outcome, folder: RunFolder, summary: str) -> RunResult:
    """Return the RunResult of a complete federation, from its outcome."""
    record = outcome.record
    assert record is not None
    best = None
    if (chosen := record.document.best) and outcome.best_model:
        best = BestModel(chosen.version, chosen.metric, chosen.value, outcome.best_model)
    return RunResult(
        metrics=as_data_frame(metrics_table(record)),
        rounds=outcome.rounds,
        seconds=outcome.seconds,
        folder=folder.root,
        model_file=outcome.model or folder.model,
        final_model_file=outcome.final_model,
        report=folder.report,
        summary=summary,
        warnings=list(outcome.warnings),
        analyses=record.analyses.root if record.analyses else {},
        best=best,
    )


def definition_of(
    federation: Path | Mapping[str, Any], learner: type | None, overrides: Mapping[str, object]
) -> Definition:
    """Return the definition for the arguments of `run`. Raises DefinitionError and LearnerCodeError."""
    changes = as_changes(overrides)
    if learner is None:
        definition = _read_definition(federation, changes)
        learner = learner_of_program(definition.federation.spec.learner.entrypoint)
        if learner is None:
            return definition
    code = code_of(learner)
    definition = _read_definition(federation, [*changes, f"learner.entrypoint={code.entrypoint}"])
    return replace(definition, source={**definition.source, **code.files})


def _read_definition(federation: Path | Mapping[str, Any], changes: list[str]) -> Definition:
    if isinstance(federation, Path):
        return Definition.read(federation, changes)
    try:
        # JSON is YAML.
        return Definition.of(FederationFile(json.dumps(federation)), Path.cwd(), changes)
    except SpecError as error:
        raise DefinitionError("\n".join(error.problems)) from error
    except TypeError as error:
        raise DefinitionError(f"the federation is no plain dictionary: {error}") from error


def as_changes(overrides: Mapping[str, object]) -> list[str]:
    """Return the overrides as values of the option --set."""
    changes = []
    for path, value in overrides.items():
        text = value if isinstance(value, str) else json.dumps(value)
        changes.append(f"{path}={text}")
    return changes
