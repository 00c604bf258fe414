"""`metisfl ledger`."""

from __future__ import annotations

import json
from pathlib import Path

import click

from metisfl.cli.join import SITES


@click.command(short_help="Show what your site has sent, when, and on which terms.")
@click.argument("state_dir", required=False, type=click.Path(path_type=Path))
@click.option("--json", "as_json", is_flag=True, help="Print all fields, as one JSON object on each line.")
def ledger(state_dir: Path | None, as_json: bool) -> None:
    """Show the ledger of a learner at your site, and check that no entry has been changed.

    STATE_DIR is the --state-dir of `metisfl join`. By default, all ledgers in ./metisfl-sites are shown.

    \b
    Exit status:
      0  the ledger is intact
      1  it is damaged or cannot be read
      2  invalid options, or there is no ledger

    \b
    Examples:
      metisfl ledger
      metisfl ledger /var/lib/metisfl/learner --json
    """
    from metisfl.sites.ledger import FILE, LedgerError, read_ledger
    from metisfl.sites.ledger_text import ledger_lines

    if state_dir is None:
        files = sorted(SITES.glob(f"*/{FILE}"))
    else:
        files = [file for file in (state_dir / FILE, state_dir) if file.is_file()]
    if not files:
        raise click.UsageError(f"there is no ledger in {state_dir or SITES}: name the --state-dir of `metisfl join`")
    try:
        for file in files:
            if not as_json:
                click.echo(file)
            for line in map(json.dumps, read_ledger(file)) if as_json else ledger_lines(read_ledger(file)):
                click.echo(line)
    except BrokenPipeError:
        raise
    except (LedgerError, OSError) as error:
        raise click.ClickException(str(error)) from error
