"""Checks whether a run may start or continue in a folder. Nothing here changes the folder."""

import shlex

from metisfl.api import FederationState
from metisfl.api.reasons import RunReason
from metisfl.federation.fixed_fields import FixedFieldsError, check_resumed
from metisfl.spec import Federation
from metisfl_driver.local.folder import budget, stored_fields
from metisfl_driver.local.folder.ending import RunEnding
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_driver.local.folder.run_folder import CHOOSE_ANOTHER, RunFolder, RunFolderError

ENDING_SECONDS = 10.0
"""The time that the controller of a killed command gets to end."""


def check_not_running(folder: RunFolder) -> None:
    """Raise RunFolderError if the folder's run is in progress, and so still needs the files that a start replaces."""
    from metisfl_controller.state.opening import is_in_use  # New runs start faster without it.

    if is_in_use(folder.root, ENDING_SECONDS):
        raise RunFolderError(f"the run in {folder.root} is still in progress; stop it first, or wait for its end")


def check_unused(folder: RunFolder) -> None:
    """Raise RunFolderError unless the folder is empty or does not exist."""
    root = folder.root
    if root.exists() and not root.is_dir():
        raise RunFolderError(f"{root} is not a folder; choose another with --output")
    if not root.is_dir() or not any(root.iterdir()):
        return
    if RunIdentity.of(root) is None:
        raise RunFolderError(f"{root} is not empty; choose an empty or new folder with --output")
    if folder.has_ended():
        raise RunFolderError(f"{root} contains a run that has ended; {CHOOSE_ANOTHER}")
    raise RunFolderError(f"{root} contains a run that has not ended; continue it with --resume, or {CHOOSE_ANOTHER}")


def resumable_run(folder: RunFolder, federation: Federation, controlled: Federation) -> RunIdentity:
    """Return the identity of the run in the folder. Raises RunFolderError unless `federation` can continue that run.

    `controlled` is the federation that the controller gets, whose fixed fields must be as before.
    """
    run = RunIdentity.of(folder.root)
    if run is None:
        raise RunFolderError(f"{folder.root} contains no run to resume; omit --resume to start a new one")
    if run.federation != federation.metadata.name:
        raise RunFolderError(
            f"{folder.root} contains a run of federation '{run.federation}', not of '{federation.metadata.name}'"
        )
    if folder.has_ended():
        _check_more_to_do(folder, federation)
    _check_fixed_fields(folder, controlled, run.uid)
    return run


def _check_more_to_do(folder: RunFolder, federation: Federation) -> None:
    """Raise RunFolderError unless the termination criteria of `federation` let the ended run continue."""
    prefix = f"{folder.root} contains a run that has ended"
    try:
        ending = RunEnding.read(folder.summary)
    except (OSError, ValueError, KeyError) as error:
        raise RunFolderError(f"{prefix}, and {folder.summary.name} does not say how; {CHOOSE_ANOTHER}") from error
    privacy = ending.document.privacy
    needs_rounds = ending.document.state is FederationState.COMPLETE and federation.spec.parent is None
    if needs_rounds and privacy and budget.is_spent(folder.history, privacy, federation.spec.termination.max_rounds):
        raise RunFolderError(
            f"{prefix} and has spent its privacy budget ({privacy}), so it cannot train another round; the budget is "
            "fixed, and a new run on the same rows would add to the ε that they have spent"
        )
    if needed_edit := ending.obstacle(federation):
        is_plateau = ending.document.reason == RunReason.PLATEAU
        if is_plateau and (plateau := ending.termination.plateau):
            needed_edit += f"; --set termination.plateau.rounds={2 * plateau.rounds} waits longer for an improvement"
        if is_plateau and folder.best.is_file():
            needed_edit += (
                ". With more data, it is better to start a run in another folder from this result: "
                f"--set initialModel.from=File --set {shlex.quote(f'initialModel.file={folder.best}')}"
            )
        raise RunFolderError(
            f"{prefix} ({ending.document.message}), so there is nothing to resume; to continue it, {needed_edit}"
        )


def _check_fixed_fields(folder: RunFolder, federation: Federation, uid: str) -> None:
    """Raise RunFolderError if `federation` changes a field that must stay the same when a run is resumed."""
    stored = stored_fields.in_history(folder.history, uid) or stored_fields.in_files(*folder.federation_files)
    try:
        check_resumed(stored, federation, has_model=folder.has_model())
    except FixedFieldsError as error:
        if federation.spec.parent is None:
            advice = f"use the file and the overrides (--set) that it was started with, or {CHOOSE_ANOTHER}"
        else:
            advice = "start the group as before, or delete this folder to let it continue without masks"
        raise RunFolderError(f"the run in {folder.root} cannot be resumed: {error}; {advice}") from error
