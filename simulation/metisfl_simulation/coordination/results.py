"""Writes the files of a simulation that has ended: those of a run, and the summary."""

from functools import partial
from pathlib import Path

import numpy as np

from metisfl.api.changes import evaluated_version
from metisfl.api.reasons import RunReason
from metisfl.host.files import replacing, write_text
from metisfl.host.progress import Progress, reported
from metisfl.wire.model_choice import ModelId
from metisfl.wire.tensor_files import PIECE_BYTES
from metisfl_controller.conductor.view import ConductorView
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.folder.saved_models import save_from_folder
from metisfl_driver.local.results.record import RunRecord
from metisfl_driver.local.results.report import write_report
from metisfl_driver.local.run import Failure, conclude
from metisfl_simulation.coordination.clock import SimulatedClock
from metisfl_simulation.coordination.tally import Tally
from metisfl_simulation.messages import Ended
from metisfl_simulation.scenario import Scenario
from metisfl_simulation.summary import NEVER_CHOSEN_FILE, SUMMARY_FILE, Summary

MAX_LISTED = 1000
"""Number of learners in summary.json and in the report. The history has all participants."""


async def write_results(
    scenario: Scenario,
    view: ConductorView,
    folder: RunFolder,
    clock: SimulatedClock,
    tally: Tally,
    seconds: float,
    failure: Failure | None,
    progress: Progress,
) -> Ended:
    """Write the results of a simulation that took `seconds` of real time. Raises OSError and StateError."""
    record = await _record(view, scenario, folder)
    versions = folder.models_to_save(record.document, record.models) if scenario.training else {}
    saved: dict[Path, ModelId] = {}
    for model_file, model in versions.items():
        if not save_from_folder(folder, model_file, model, saved, record.models, progress):
            await _save_version(view, model, model_file, progress)
        saved[model_file] = model

    never_chosen = {
        name: np.flatnonzero(~tally.chosen[rows.start : rows.stop]) for name, rows in scenario.clients.ranges.items()
    }
    summary = Summary(
        **dict(tally.counts),
        clients=len(scenario.clients),
        simulated_seconds=clock.now,
        seconds_to_target=_seconds_to_target(record, clock.epoch),
        wasted_seconds=max(0.0, tally.counts.work_seconds - tally.counts.used_seconds),
        never_chosen={name: len(ordinals) for name, ordinals in never_chosen.items()},
    )

    write_text(folder.root / SUMMARY_FILE, summary.model_dump_json(indent=2))
    with replacing(folder.root / NEVER_CHOSEN_FILE) as file:
        for name, ordinals in never_chosen.items():
            file.writelines(f"{name}-{ordinal}\n".encode() for ordinal in ordinals.tolist())

    def write_marked_report(record: RunRecord, target: Path) -> None:
        ending = "; ".join([record.ending, *summary.lines()])
        write_report(record.model_copy(update={"ending": ending}), target)

    return Ended(conclude(folder, record, versions, failure, {}, seconds, write_marked_report), summary)


async def _record(view: ConductorView, scenario: Scenario, folder: RunFolder) -> RunRecord:
    """Return the controller's documents, with only the learners that are listed."""
    document = await view.status(MAX_LISTED)
    document = document.model_copy(update={"inactive_seconds": None})  # The simulated clock stops with the run.
    listed = {learner.id for learner in (*document.learners, *document.evaluators)}
    evaluations = await view.evaluations(evaluated_version(document), 1)
    return RunRecord.of(
        folder.federation.read_text(encoding="utf-8"),
        document,
        rounds=await view.rounds(),
        models=await view.models(),
        activities=[entry for entry in view.activities() if entry.learner in listed],
        evaluations=[entry for entry in evaluations if entry.learner in listed],
        statistics=view.statistics,
        simulated_clients=len(scenario.clients),
        population=scenario.population.model_dump(mode="json", by_alias=True, exclude_none=True),
    )


async def _save_version(view: ConductorView, model: ModelId, file: Path, progress: Progress) -> None:
    """Write the published file of a model to `file`."""
    version = await view.read(lambda history: history.version(model.version))
    assert version is not None
    stored = view.models_of(version)[model.name]
    content = view.model_file(stored)
    source = content.open("rb") if isinstance(content, Path) else content
    with source, replacing(file) as target:
        pieces = iter(partial(source.read, PIECE_BYTES), b"")
        target.writelines(reported(pieces, f"saving {file.name}", stored.published.bytes, progress))


def _seconds_to_target(record: RunRecord, epoch: float) -> float | None:
    """Return the simulated time at which the target metric was reached, or None if the run ended otherwise."""
    model = record.document.global_model
    if record.document.reason != RunReason.TARGET_METRIC_REACHED or model is None:
        return None
    for round_document in record.rounds:
        if round_document.version == model.version:
            return round_document.ended_at.timestamp() - epoch
    return 0.0  # The initial version has no round.
