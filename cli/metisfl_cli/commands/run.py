"""`metisfl run`."""

import gc
import json
import os
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click

from metisfl_cli.commands.key import key_option
from metisfl_cli.options import (
    DiskFailed,
    SectionedCommand,
    json_option,
    no_progress_option,
    output_option,
    overrides_option,
    trust_option,
)

if TYPE_CHECKING:
    from rich.console import Console

    from metisfl.spec import Federation
    from metisfl_driver.local.folder.run_folder import RunFolder
    from metisfl_driver.local.results.outcome import Outcome


@click.command(
    cls=SectionedCommand,
    sections={
        "Options for studies with other sites": ["--listen", "--endpoint", "--mock", "--key", "--startup-timeout"],
        "Options for archives": ["--from", "--trust"],
    },
    short_help="Run a federation on this machine.",
)
@click.argument("file", type=click.Path(path_type=Path))
@overrides_option
@output_option
@click.option(
    "--resume",
    is_flag=True,
    help="Continue the run in --output: one that was interrupted or failed, or a complete one with more rounds.",
)
@json_option
@click.option("opens", "--open", is_flag=True, help="Open the web page of the run in a browser.")
@no_progress_option
@click.option(
    "--listen",
    metavar="HOST:PORT",
    help="Admit sites from other machines at this address, such as 0.0.0.0:50051. Only gRPC listens there, with mutual "
    "TLS. --resume keeps it.  [default: a free port of this machine only]",
)
@click.option(
    "--endpoint", metavar="HOST:PORT", help="The address that sites connect to, for their bundles.  [default: --listen]"
)
@click.option(
    "--mock",
    is_flag=True,
    help="Run all learners here, also those of sites, on invented rows that fit spec.table. The outputs say so.",
)
@key_option("The model key, if the federation encrypts its models.  [default: a new one, kept as DIR-model.key]")
@click.option(
    "--startup-timeout",
    metavar="SECONDS",
    type=click.FloatRange(min=1),
    help="How long to wait until the controller and the learners, including external ones, are ready.  "
    "[default: 300 for the controller and a day for the learners; 30 days if sites on other machines are admitted]",
)
@click.option(
    "archive",
    "--from",
    metavar="ARCHIVE",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Start a new run that continues from an archive saved by `metisfl export`.",
)
@trust_option
@click.pass_context
def run(
    context: click.Context,
    file: Path,
    overrides: tuple[str, ...],
    output: Path | None,
    resume: bool,
    archive: Path | None,
    trust: bool,
    listen: str | None,
    endpoint: str | None,
    mock: bool,
    key_file: Path | None,
    as_json: bool,
    opens: bool,
    no_progress: bool,
    startup_timeout: float | None,
) -> None:
    """Run the Federation in FILE on this machine. The controller and every learner run as processes.

    FILE can also be a folder with federation.yaml. Learners import Python code from the folder of that file, and what
    they print goes to their logs. Fields that describe pods, such as images and volumes, are ignored, except for the
    values in a group's env. To stop the run, press Ctrl-C. To continue it later, use `metisfl resume`.

    For external learner groups, this command does not start learners. Instead, it writes a bundle for each of these
    groups to the output folder and prints the `metisfl join` command for it.

    \b
    Exit status:
      0    the federation is complete
      1    the federation failed, or its model could not be saved
      2    the file or an option is invalid
      3    the disk that contains --output is full or fails
      130  interrupted

    \b
    Examples:
      metisfl run .
      metisfl run federation.yaml --set termination.maxRounds=3 --set training.learningRate=0.1
      metisfl run federation.yaml --output out --json | tail -1 | jq .metrics
      metisfl run federation.yaml --output out --resume
      metisfl run federation.yaml --mock
      metisfl run federation.yaml --listen 0.0.0.0:50051 --endpoint fl.example.org:50051
      metisfl run federation.yaml --from digits.tar
    """
    from metisfl.host.extras import LOCAL
    from metisfl_cli.extras import require

    require("local", *LOCAL)
    if resume and output is None:
        raise click.UsageError("--resume requires --output DIR, the folder of the run to continue")
    if resume and archive is not None:
        raise click.UsageError(
            "--resume continues the run in --output, and --from continues from an archive: choose one"
        )
    if mock and (listen or endpoint or archive):
        raise click.UsageError("--mock admits no sites and continues no real run; omit --listen, --endpoint and --from")
    from rich.console import Console

    from metisfl.host.disks import DiskError

    with _without_pydantic_plugins(), _without_garbage_collection():
        from metisfl_driver.display.choice import display_for
        from metisfl_driver.local.definition import Definition, DefinitionError
    from metisfl_driver.local.folder.address import SiteAddress
    from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError

    console = Console(stderr=as_json)
    try:
        definition = Definition.read(file, overrides).with_masks(RunFolder(output) if resume and output else None)
        for problem in definition.objections:
            click.echo(f"{file}: warning, this does not work as intended in a cluster: {problem}", err=True)

        definition_for_folder = definition.as_mock(Path.cwd()) if mock else definition
        folder = RunFolder((output or definition_for_folder.new_output()).absolute(), given=definition.file)
        resume_command = _resume_command(file, overrides, folder, key_file, mock=mock)
        if mock:
            environment = definition.federation.spec.learner.environment
            definition = definition.as_mock(folder.root)
            _announce_mock(definition.federation, environment)

        outcome = definition.run(
            definition.freeze(),
            folder,
            display_for(console, quiet=no_progress),
            resume=resume,
            archive=archive,
            trust=trust,
            startup_timeout=startup_timeout,
            opens=opens,
            key_file=key_file,
            address=SiteAddress(listen, endpoint),
        )
    except (DefinitionError, RunFolderError) as error:
        raise click.UsageError(str(error)) from error
    except DiskError as error:
        hint = f"; after fixing this, continue with: {resume_command}" if folder.federation.exists() else ""
        raise DiskFailed(f"{error}{hint}") from error
    except OSError as error:
        raise click.ClickException(f"the run cannot continue: {error}") from error

    # A console that Ctrl-C has interrupted while it printed can hold back all later output.
    _print_result(Console(stderr=as_json), folder, outcome, resume_command)
    if as_json:
        click.echo(json.dumps(outcome.as_json()))
    context.exit(outcome.exit_code)


def _announce_mock(federation: Federation, environment: str | None) -> None:
    from metisfl_driver.local.inputs.mock import NOTICE, named_files

    click.echo(NOTICE, err=True)
    if environment:
        click.echo(f"sites use the environment {environment}; a mock run uses this Python", err=True)
    if names := named_files(federation):
        click.echo(
            f"warning: only the parameter data is replaced, and these name files too: {', '.join(names)}", err=True
        )


@contextmanager
def _without_pydantic_plugins() -> Iterator[None]:
    """Keep Pydantic from searching for plugins, which takes a tenth of the time until the controller starts.

    The environment is restored afterwards, because the learners' code may use plugins.
    """
    variable = "PYDANTIC_DISABLE_PLUGINS"
    previous_value = os.environ.get(variable)
    os.environ[variable] = "__all__"
    try:
        yield
    finally:
        del os.environ[variable]
        if previous_value is not None:
            os.environ[variable] = previous_value


@contextmanager
def _without_garbage_collection() -> Iterator[None]:
    """Suspend garbage collection in the block, and exclude all objects that exist at its end from later collections.

    This speeds up imports, which create many objects but hardly any garbage.
    """
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


def _resume_command(
    file: Path, overrides: tuple[str, ...], folder: RunFolder, key_file: Path | None, *, mock: bool
) -> str:
    """Return the `metisfl run --resume` command line that continues this run with the same options."""
    from metisfl_driver.local.results.outcome import shown_path

    command = ["metisfl", "run", str(file)]
    for override in overrides:
        command += ["--set", override]
    if key_file is not None:
        command += ["--key", str(key_file)]
    command += ["--output", shown_path(folder.root), "--resume"]
    if mock:
        command.append("--mock")
    return shlex.join(command)


def _print_result(console: Console, folder: RunFolder, outcome: Outcome, resume_command: str) -> None:
    from metisfl_driver.local.folder.origin import continuing_command
    from metisfl_driver.local.results.outcome import folder_argument, result_lines

    # After a failure, the user may edit the Federation file, which `metisfl resume` would not read.
    if outcome.interrupted:
        resume_command = shlex.join(["metisfl", "resume", folder_argument(folder.root)])
    for line in result_lines(outcome, folder, continuing_command(folder, resume_command)):
        console.print(line, highlight=False, markup=False, soft_wrap=True)
