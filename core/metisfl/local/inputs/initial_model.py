"""`spec.initialModel` on one machine: files next to the Federation file, and models of earlier runs."""

from __future__ import annotations

from pathlib import Path

from metisfl.local.folder.marker import RunIdentity
from metisfl.spec import Federation, SpecError
from metisfl.spec.initial_model import InitialModelSource, InitialModelSpec


def with_initial_model(federation: Federation, folder: Path, runs: Path) -> Federation:
    """`federation` with the absolute path of its initial model, if it names a file or an earlier run.

    `folder`: the folder of the Federation file. `runs`: the folder with the folders of earlier runs, NAME-TIME. Raises
    SpecError.
    """
    initial = federation.spec.initial_model
    if initial.file is not None:
        found = _beside(Path(initial.file), folder)
    elif initial.federation is not None:
        found = _last_model(initial.federation, runs)
    else:
        return federation
    located = InitialModelSpec(from_=InitialModelSource.FILE, file=str(found), sha256=initial.sha256)
    return federation.model_copy(update={"spec": federation.spec.model_copy(update={"initial_model": located})})


def _beside(file: Path, folder: Path) -> Path:
    for found in (folder / file, file.absolute()):
        if found.is_file():
            return found
    raise SpecError([f"spec.initialModel.file: there is no file {folder / file}"])


def _last_model(federation: str, runs: Path) -> Path:
    """The model of the federation's latest run that has one."""
    models = [
        folder / "model.safetensors"
        for folder in runs.glob(f"{federation}-[0-9]*")
        if (folder / "model.safetensors").is_file() and _is_run_of(federation, folder)
    ]
    if not models:
        raise SpecError(
            [f"spec.initialModel.federation: {runs.absolute()} has no finished run of federation '{federation}'"]
        )
    return max(models, key=lambda model: model.stat().st_mtime).absolute()


def _is_run_of(federation: str, folder: Path) -> bool:
    run = RunIdentity.of(folder)
    return run is not None and run.federation == federation
