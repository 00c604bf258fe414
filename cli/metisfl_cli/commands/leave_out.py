"""`metisfl leave-out`."""

from pathlib import Path
from typing import Any

import click

from metisfl.host.extras import LOCAL
from metisfl_cli.commands.sweep import by_path, sweep_errors
from metisfl_cli.extras import require
from metisfl_cli.options import no_progress_option, overrides_option

_PATH = click.Path(path_type=Path)


@click.command("leave-out", short_help="Leave out each site in turn, and pool the metrics at these sites.")
@click.argument("file", type=_PATH)
@overrides_option
@click.option("--output", metavar="DIR", type=_PATH, help="Folder for all runs.  [default: metisfl-runs/NAME-left-out]")
@click.option("--jobs", metavar="N", type=click.IntRange(1), help="Runs at a time.  [default: one for each processor]")
@no_progress_option
def leave_out(file: Path, overrides: tuple[str, ...], no_progress: bool, **options: Any) -> None:
    """Train the Federation in FILE once without each of its learner groups, and evaluate the result on all rows of that
    group. Then pool these metrics, and write a table and forest plots. From five sites on, they include the range to
    expect at a new site.

    The data must be on this machine. For external sites, see --left-out of `metisfl compare`. Repeat the command to
    continue it. The exit statuses are those of `metisfl sweep`.

    \b
    Example:
      metisfl leave-out federation.yaml
    """
    require("local", *LOCAL)
    from metisfl_simulation.sweeps.leaving_out import leave_out_sites

    with sweep_errors():
        lines, is_complete = leave_out_sites(file, by_path("--set", overrides), progress=not no_progress, **options)
    click.echo("\n".join(lines))
    raise SystemExit(0 if is_complete else 1)
