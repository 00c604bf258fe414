"""Continues a local run with the settings that its folder has stored."""

from collections.abc import Sequence
from contextlib import chdir
from pathlib import Path

import click
from rich.console import Console

from metisfl.faults import Fault
from metisfl.host.disks import DiskError
from metisfl.host.extras import LOCAL
from metisfl.spec import FederationFile, SpecError
from metisfl.text import listed
from metisfl_cli.extras import require
from metisfl_cli.options import DiskFailed
from metisfl_driver.display.choice import display_for
from metisfl_driver.local.definition import Definition, DefinitionError
from metisfl_driver.local.folder.origin import Origin
from metisfl_driver.local.folder.run_folder import RunFolderError
from metisfl_driver.local.results.outcome import result_lines
from metisfl_driver.runs.folder import FolderRun


def resume_run(run: FolderRun, overrides: Sequence[str] = ()) -> int:
    """Continue a run, and return the exit status that `metisfl run` would.

    Raises click.ClickException and RunAccessError.
    """
    _ = run.identity  # A folder with only the results of a run cannot continue it.
    if run.is_running:
        if overrides:
            raise click.UsageError(f"the run in {run} is in progress; to change it, first stop it with Ctrl-C")
        with run.controller() as controller:
            controller.pause(False)
        click.echo(f"{run}: continues in the process that has started it")
        return 0
    require("local", *LOCAL)
    try:
        origin = _read_origin(run)
        with chdir(origin.directory):
            definition = _definition(run, origin, overrides)
            outcome = definition.run(
                definition.freeze(origin.import_paths),
                run.folder,
                display_for(Console()),
                resume=True,
                startup_timeout=origin.startup_timeout,
                key_file=origin.key_file,
            )
    except (DefinitionError, RunFolderError) as error:
        raise click.UsageError(str(error)) from error
    except DiskError as error:
        raise DiskFailed(f"{error}; after fixing this, continue with: metisfl resume {run}") from error
    except OSError as error:
        raise click.ClickException(f"the run cannot continue: {error}") from error
    click.echo("\n".join(result_lines(outcome, run.folder, f"metisfl resume {run}")))
    return outcome.exit_code


def _definition(run: FolderRun, origin: Origin, overrides: Sequence[str]) -> Definition:
    """Return the run's stored settings, with the faults that the user has since accepted in its Federation file.

    The message of a fault asks for that edit. Raises DefinitionError and OSError.
    """
    stored = Definition.stored_in(run.folder, origin.project, overrides)
    file = origin.file
    if not (file and file.exists() and file.stat().st_mtime > run.folder.origin.stat().st_mtime):
        return stored

    accepted = stored.federation.spec.accept or []
    added = [fault for fault in _accepted_in(file) if fault not in accepted]
    taken = f"takes only {listed(added)} from its spec.accept" if added else "keeps its stored settings"
    click.echo(
        f"note: {file} was edited, but the run {taken}; to apply the whole file, use "
        f"`metisfl run FILE --output {run} --resume`",
        err=True,
    )
    if not added:
        return stored
    return Definition.stored_in(run.folder, origin.project, [*overrides, f"accept=[{', '.join([*accepted, *added])}]"])


def _accepted_in(file: Path) -> Sequence[Fault]:
    """Return `spec.accept` of a Federation file. An invalid file has none, because the run does not need it."""
    try:
        return FederationFile.read(file).federation(()).spec.accept or ()
    except SpecError as error:
        click.echo(f"warning: the spec.accept of {file} cannot be read: {'; '.join(error.problems)}", err=True)
        return ()


def _read_origin(run: FolderRun) -> Origin:
    """Return how the run was started. Raises RunFolderError."""
    resume_options = f"--output {run} --resume"
    if run.folder.simulation.exists():
        raise RunFolderError(
            f"{run} contains a simulation; repeat its `metisfl simulate` command with {resume_options}"
        )
    if (origin := Origin.read(run.folder)) is None:
        click.echo("note: the run has not stored where its code is, so the current folder is used", err=True)
        return Origin(directory=Path.cwd(), project=Path.cwd())
    for path in (origin.directory, origin.project):
        if not path.is_dir():
            raise RunFolderError(
                f"the run has used {path}, which no longer exists; run `metisfl run FILE {resume_options}`"
            )
    return origin
