"""`metisfl ledger`."""

import json
from pathlib import Path

import click

from metisfl_cli.commands.join import SITES


@click.command(short_help="Show what your site has sent, when, and with which settings.")
@click.argument("state_dir", required=False, type=click.Path(path_type=Path))
@click.option("--json", "as_json", is_flag=True, help="Print all fields, as one JSON object on each line.")
@click.option("--left", "only_left", is_flag=True, help="Print only what is left of the limits of your policy.")
def ledger(state_dir: Path | None, as_json: bool, only_left: bool) -> None:
    """Show the ledger of a learner at your site, and check that no entry has been changed.

    STATE_DIR is the --state-dir of `metisfl join`. By default, all ledgers in ./metisfl-sites are shown. If the
    learner had a policy, each ends with what is left of its limits, over all federations.

    \b
    Exit status:
      0  the ledger is intact
      1  it is damaged or cannot be read
      2  invalid options, or there is no ledger

    \b
    Examples:
      metisfl ledger
      metisfl ledger --left
      metisfl ledger /var/lib/metisfl/learner --json
    """
    from metisfl.sites.budget_file import RecordError
    from metisfl.sites.ledger import FILE, LedgerError, file_of

    if state_dir is None:
        files = sorted(SITES.glob(f"*/{FILE}"))
    else:
        files = [file for file in (file_of(state_dir), state_dir) if file.is_file()]
    if not files:
        raise click.UsageError(
            f"there is no ledger in {state_dir or SITES}: name the --state-dir of `metisfl join`, "
            "or studies/STUDY/state in the folder of `metisfl site`"
        )
    try:
        for file in files:
            if not as_json:
                click.echo(file)
            if not only_left:
                _show_entries(file, as_json=as_json)
            if only_left or not as_json:
                folder = state_dir if state_dir is not None and state_dir.is_dir() else file.parent
                _show_remaining_limits(folder, as_json=as_json, asked=only_left)
    except BrokenPipeError:
        raise
    except (LedgerError, RecordError, OSError) as error:
        raise click.ClickException(str(error)) from error


def _show_entries(file: Path, *, as_json: bool) -> None:
    from metisfl.sites.ledger import read_ledger
    from metisfl_cli.ledger_text import ledger_lines

    entries = read_ledger(file)
    lines = map(json.dumps, entries) if as_json else ledger_lines(entries)
    for line in lines:
        click.echo(line)


def _show_remaining_limits(state_dir: Path, *, as_json: bool, asked: bool) -> None:
    """Print what is left of a policy's limits. A missing record is only mentioned if the user has `asked` for it."""
    from metisfl.sites.record import Link
    from metisfl.sites.row_history import notice_lines
    from metisfl_site.record_text import left_lines, left_of

    if (link := Link.read(state_dir)) is None:
        if asked:
            click.echo(f"  {state_dir} has no record: no learner of this release has used it with a policy", err=True)
    elif not link.record.folder.is_dir():
        click.echo(f"  what is left is unknown: its record was in {link.record.folder}, which is not here", err=True)
    elif as_json:
        click.echo(json.dumps({"stateDir": str(state_dir), **left_of(link)}))
    else:
        similar_rows_lines = [f"    {'similar rows':<12} {line}" for line in notice_lines(link.record)]
        click.echo("\n".join([*left_lines(left_of(link)), *similar_rows_lines]))
