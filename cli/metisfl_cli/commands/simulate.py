"""`metisfl simulate`."""

import json
import shlex
from pathlib import Path

import click

from metisfl.host.extras import LOCAL
from metisfl.host.garbage import rare_collections
from metisfl_cli.extras import require
from metisfl_cli.options import DiskFailed, json_option, no_progress_option, output_option, overrides_option


@click.command(short_help="Simulate a federation with up to millions of clients.")
@click.argument("file", type=click.Path(path_type=Path))
@click.option(
    "--population",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="Number, speed, availability and losses of the clients.  [default: the learners of FILE, all equally fast]",
)
@click.option(
    "--workers",
    metavar="N",
    type=click.IntRange(1, 1024),
    help="Number of processes that train.  [default: one for each processor, or as many as fit on the GPUs]",
)
@click.option(
    "--ray", metavar="ADDRESS", help="Train on a Ray cluster: HOST:PORT of its head, or `auto` on one of its nodes."
)
@click.option("--no-training", is_flag=True, help="Only simulate selection, time and traffic. There are no metrics.")
@overrides_option
@output_option
@click.option(
    "--resume",
    is_flag=True,
    help="Continue the simulation in --output that was interrupted or failed, or a complete one with more rounds.",
)
@json_option
@no_progress_option
@click.pass_context
def simulate(
    context: click.Context,
    file: Path,
    population: Path | None,
    workers: int | None,
    ray: str | None,
    no_training: bool,
    overrides: tuple[str, ...],
    output: Path | None,
    resume: bool,
    as_json: bool,
    no_progress: bool,
) -> None:
    """Simulate the Federation in FILE with the real controller and your learner class.

    A few workers do the tasks of all clients, and time is simulated. The result is that of `metisfl run`, with the
    simulated time, the wasted work, the traffic, and the clients that were never chosen.

    \b
    Exit status:
      0    the federation is complete
      1    the federation failed
      2    a file or an option is invalid, or cannot be simulated
      3    the disk that contains --output is full or fails
      130  interrupted

    \b
    Examples:
      metisfl simulate federation.yaml
      metisfl simulate federation.yaml --population phones.yaml --no-training
      metisfl simulate federation.yaml --population phones.yaml --ray auto
    """
    require("local", *LOCAL)
    if ray is not None:
        require("ray", "ray")
    if resume and output is None:
        raise click.UsageError("--resume requires --output DIR, the folder of the simulation to continue")
    with rare_collections():
        from rich.console import Console

        from metisfl.host.disks import DiskError
        from metisfl_driver.local.definition import Definition, DefinitionError
        from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError
        from metisfl_driver.local.results.outcome import shown_path
        from metisfl_simulation.errors import InputError
        from metisfl_simulation.launch import ending_lines, launch, scenario_of
        from metisfl_simulation.progress import SimulationProgress

    progress = SimulationProgress(Console(stderr=as_json), quiet=no_progress)
    try:
        definition = Definition.read(file, overrides)
        scenario = scenario_of(definition, population, training=not no_training, resumed=output if resume else None)
        folder = RunFolder((output or definition.new_output()).absolute(), given=definition.file)
        ended = launch(definition.freeze(), scenario, folder, progress, resume=resume, workers=workers, ray=ray)
    except (DefinitionError, InputError, RunFolderError) as error:
        raise click.UsageError(str(error)) from error
    except DiskError as error:
        raise DiskFailed(f"{error}; after fixing this, continue with --resume") from error
    except OSError as error:
        raise click.ClickException(f"the simulation cannot continue: {error}") from error

    resume_command = ["metisfl", "simulate", str(file)]
    for option, value in (("--population", population), ("--workers", workers), ("--ray", ray)):
        if value is not None:
            resume_command += [option, str(value)]
    for override in overrides:
        resume_command += ["--set", override]
    if no_training:
        resume_command.append("--no-training")
    resume_command += ["--output", shown_path(folder.root), "--resume"]
    for line in ending_lines(ended, folder, shlex.join(resume_command)):
        progress.note(line)
    if as_json:
        summary = ended.summary.model_dump() if ended.summary else None
        click.echo(json.dumps(ended.outcome.as_json() | {"simulation": summary}))
    context.exit(ended.outcome.exit_code)
