"""`spec.initialModel` on one machine: files next to the Federation file, and models of earlier runs."""

from contextlib import suppress
from enum import IntEnum
from pathlib import Path

from metisfl.api import FederationState
from metisfl.api.reasons import RunReason
from metisfl.spec import Federation, FederationSpec, SpecError
from metisfl.spec.initial_model import InitialModelSource, InitialModelSpec, InitialVersion
from metisfl.text import listed
from metisfl.wire.shards import entry_file, shard_files
from metisfl_driver.local.folder.ending import RunEnding
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_driver.local.folder.run_folder import RunFolder


def with_initial_model(federation: Federation, folder: Path, runs: Path) -> Federation:
    """Return `federation` with the absolute path of its initial model, if it names a file or an earlier run, and with
    that model's `table.copiesTogether`.

    `folder` is the folder of the Federation file. `runs` contains the folders of earlier runs, which are named
    NAME-TIME. Raises SpecError.
    """
    initial = federation.spec.initial_model
    if initial.file is not None:
        model_file = _find_file(Path(initial.file), folder)
    elif initial.federation is not None:
        model_file = _version_of(_last_model(initial.federation, runs).parent, initial.version)
        _require_single_model(model_file)
    else:
        return federation
    from_file = InitialModelSpec(from_=InitialModelSource.FILE, file=str(model_file), sha256=initial.sha256)
    spec = federation.spec.model_copy(update={"initial_model": from_file})
    return federation.model_copy(update={"spec": _with_split_of(model_file, spec)})


def _with_split_of(model: Path, spec: FederationSpec) -> FederationSpec:
    """Return the spec with the model's rule for copies. Another rule would hold out rows that have trained it."""
    if spec.table is None:
        return spec
    # NumPy would delay the start of other runs.
    from metisfl.tables.preparation import splits_copies_otherwise
    from metisfl.wire.model_files import read_preparation

    with suppress(OSError, ValueError):  # The controller reports a broken file.
        if splits_copies_otherwise(read_preparation(entry_file(model)), spec):
            table = spec.table.model_copy(update={"copies_together": None if spec.table.copies_together else True})
            return spec.model_copy(update={"table": table})
    return spec


def _find_file(file: Path, folder: Path) -> Path:
    """Return the path of a model's file or folder in `folder`, or else in the working folder. Raises SpecError if
    neither has it, or if it is incomplete."""
    for candidate in (folder / file, file.absolute()):
        if candidate.is_file() or candidate.is_dir():
            try:
                shard_files(entry_file(candidate))
            except (OSError, ValueError) as error:
                raise SpecError([f"spec.initialModel.file: {error}"]) from error
            return candidate
    raise SpecError([f"spec.initialModel.file: there is no file or folder {folder / file}"])


def _last_model(federation: str, runs: Path) -> Path:
    """The model of the federation's latest complete run, or else of the latest one that has committed a round."""
    models = [
        folder / "model.safetensors"
        for folder in runs.glob(f"{federation}-[0-9]*")
        if (folder / "model.safetensors").is_file() and _is_run_of(federation, folder)
    ]
    if not models:
        raise SpecError(
            [f"spec.initialModel.federation: {runs.absolute()} has no finished run of federation '{federation}'"]
        )

    model = max(models, key=lambda file: (_progress(file.parent), file.stat().st_mtime))
    if _progress(model.parent) is _Progress.UNTRAINED:
        raise SpecError(
            [
                f"spec.initialModel.federation: no run of federation '{federation}' has trained a model: "
                f"{model.parent} ended before its first round was complete, or its model diverged"
            ]
        )
    return model.absolute()


def _version_of(run: Path, version: InitialVersion | None) -> Path:
    """Return the file of a run's final version, or by default of its result. Raises SpecError if that is untrained."""
    # NumPy would delay the start of other runs.
    from metisfl.wire.model_files import final_file, find_version, is_untrained_model

    if version is InitialVersion.FINAL:
        return final_file(run)
    result = find_version(run)
    try:
        # Only the best version of a release up to 0.10.0 can be untrained.
        is_untrained = result == RunFolder(run).best and is_untrained_model(result)
    except (OSError, ValueError) as error:
        raise SpecError([f"spec.initialModel.federation: {error}"]) from error
    if is_untrained:
        advice = "remove initialModel, or set its version to Final"
        raise SpecError([f"spec.initialModel.federation: the result of {run} is untrained; {advice}"])
    return result


def _require_single_model(file: Path) -> None:
    """Raise SpecError if the version in a run's `file` has named models."""
    from metisfl.wire.model_files import named_files

    if named := named_files(file):
        files = listed([str(each) for each in named.values()])
        raise SpecError([f"spec.initialModel.federation: it has named models; use from: File with one of {files}"])


class _Progress(IntEnum):
    UNTRAINED = 0
    TRAINED = 1
    COMPLETE = 2


def _progress(run: Path) -> _Progress:
    """Return how far the run in a folder has come, according to its summary."""
    try:
        document = RunEnding.read(RunFolder(run).summary).document
    except OSError, ValueError, KeyError:
        return _Progress.TRAINED  # Only its model is known.
    if document.state is FederationState.COMPLETE:
        return _Progress.COMPLETE
    is_useless = document.reason in (RunReason.MODEL_DIVERGED, RunReason.MODEL_NEVER_CHANGED)
    is_trained = document.committed_rounds and not is_useless
    return _Progress.TRAINED if is_trained else _Progress.UNTRAINED


def _is_run_of(federation: str, folder: Path) -> bool:
    run = RunIdentity.of(folder)
    return run is not None and run.federation == federation
