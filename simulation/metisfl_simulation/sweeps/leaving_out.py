"""`metisfl leave-out`: a sweep in which each method makes another learner group the evaluator."""

from collections.abc import Mapping
from pathlib import Path

from metisfl.spec import FederationSpec
from metisfl.spec.termination import MetricSource
from metisfl_driver.local.definition import RUNS, DefinitionError
from metisfl_driver.local.python_api import RunError, definition_of
from metisfl_driver.local.results.left_out import left_out_sites, write_left_out
from metisfl_simulation.sweeps.folder import Manifest
from metisfl_simulation.sweeps.plan import Overrides, with_seed
from metisfl_simulation.sweeps.python_api import sweep


def leave_out_sites(
    file: Path, overrides: Overrides, output: Path | None, jobs: int | None, *, progress: bool
) -> tuple[list[str], bool]:
    """Do the runs that are missing, and return what the command prints, and whether all are complete.

    Raises what `sweep` raises.
    """
    try:
        federation = definition_of(file, None, with_seed(overrides)).federation
    except DefinitionError as error:
        raise RunError(str(error)) from error
    root = output or RUNS / f"{federation.metadata.name}-left-out"
    methods = _methods(federation.spec)
    result = sweep(file, methods=methods, overrides=overrides, output=root, jobs=jobs, progress=progress)
    try:
        runs = Manifest.read(root).results(root)
        # Pooling only the others would flatter the model.
        if failures := [f"{run.labels['method']}: {run.failure}" for run in runs if run.failure]:
            return ["nothing is pooled, because not all runs are complete", *failures], False
        records = {run.name: run.record for run in runs if run.record}
        return write_left_out(left_out_sites(records), root / "publication"), not result.failed
    except ValueError as error:
        return [str(error)], False
    except OSError as error:
        raise RunError(str(error)) from error


def _methods(spec: FederationSpec) -> Mapping[str, Overrides]:
    """Return the overrides of each run. Raises RunError if the sites cannot be left out."""
    groups = spec.training_groups
    if any(group.external or group.aggregator for group in spec.learner_groups):
        raise RunError(
            "leave-out needs all data on this machine, without aggregators; with external sites, make each the "
            "evaluator of one run, and use `metisfl compare --left-out`"
        )
    if len(groups) < 3:
        raise RunError("leave-out needs a learner group for each site, with its own data, and at least three of them")
    criteria = (spec.best, spec.termination.plateau, spec.termination.target_metric)
    if any(criterion and criterion.source is MetricSource.EVALUATORS for criterion in criteria):
        raise RunError(
            "a left-out site must not choose the model; give evaluation.best and termination source Learners"
        )

    documents = {group.name: group.model_dump(mode="json", by_alias=True, exclude_unset=True) for group in groups}
    return {
        f"without {site}": {
            "learnerGroups": [
                group | {"role": "Evaluator"} if name == site else group for name, group in documents.items()
            ]
        }
        for site in documents
    }
