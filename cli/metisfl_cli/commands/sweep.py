"""`metisfl sweep`."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click

from metisfl.host.extras import LOCAL
from metisfl_cli.extras import require
from metisfl_cli.options import DiskFailed, no_progress_option, overrides_option

_PATH = click.Path(path_type=Path)
_BASELINE = click.Choice(["central", "alone"])


@click.command(short_help="Run a grid of methods, settings and seeds, and compare them.")
@click.argument("file", type=_PATH)
@click.option("--methods", metavar="FILE", type=_PATH, help="YAML file that maps each method's name to its fields.")
@click.option("--vary", metavar="PATH=A,B", multiple=True, help="Try each value of a field of spec. Can be repeated.")
@click.option("--seeds", metavar="N", type=click.IntRange(1), default=1, help="Number of seeds.  [default: 1]")
@click.option("baselines", "--baseline", type=_BASELINE, multiple=True, help="Train on all data, or sites alone.")
@overrides_option
@click.option("--population", metavar="FILE", type=_PATH, help="The clients, as for `metisfl simulate`.")
@click.option("--output", metavar="DIR", type=_PATH, help="Folder for all runs.  [default: metisfl-runs/NAME-sweep]")
@click.option("--jobs", metavar="N", type=click.IntRange(1), help="Runs at a time.  [default: one for each processor]")
@click.option("--ray", metavar="ADDRESS", help="Divide a Ray cluster among the runs, as for `metisfl simulate`.")
@no_progress_option
def sweep(file: Path, vary: tuple[str, ...], overrides: tuple[str, ...], no_progress: bool, **options: Any) -> None:
    """Simulate the Federation in FILE for each method, each combination of values and each seed. Then print the
    comparison, and write it as a table and a figure. In these values, and in those of --set, {seed} stands for the
    run's seed.

    Repeat the command to continue it, or to add runs. Runs that have failed, or whose code or settings have changed,
    are repeated. The exit status is 1 if a run has failed, 2 if a variant is invalid, 3 if the disk is full or fails,
    and 130 after an interrupt.

    \b
    Examples:
      metisfl sweep federation.yaml --vary training.learningRate=0.03,0.1 --seeds 3
      metisfl sweep federation.yaml --methods methods.yaml --baseline central --baseline alone
    """
    require("local", *LOCAL)
    from metisfl import sweep as run_sweep

    # Commas in brackets belong to a value.
    grid = {path: re.split(r",(?![^\[{]*[\]}])", text) for path, text in by_path("--vary", vary).items()}
    grid = {path: [value.strip() for value in values if value.strip()] for path, values in grid.items()}
    with sweep_errors():
        result = run_sweep(file, vary=grid, overrides=by_path("--set", overrides), progress=not no_progress, **options)
    click.echo(result.summary)
    raise SystemExit(1 if result.failed else 0)


@contextmanager
def sweep_errors() -> Iterator[None]:
    """End the command with the status for what a sweep raises."""
    from metisfl import RunError
    from metisfl.host.disks import DiskError

    try:
        yield
    except RunError as error:
        if isinstance(error.__cause__, DiskError):
            raise DiskFailed(str(error)) from error
        if isinstance(error.__cause__, OSError):
            raise click.ClickException(f"the sweep cannot continue: {error}") from error
        raise click.UsageError(str(error)) from error
    except KeyboardInterrupt as interrupt:
        click.echo(str(interrupt), err=True)
        raise SystemExit(130) from None


def by_path(option: str, changes: tuple[str, ...]) -> dict[str, str]:
    texts = dict(change.split("=", 1) for change in changes if "=" in change)
    if len(texts) < len(changes):
        raise click.UsageError(f"{option} needs PATH=VALUE, and each path only once")
    return texts
