"""`metisfl table`."""

from pathlib import Path

import click

from metisfl_cli.parameters import parameters_option
from metisfl_cli.projects.tables import category_option, draft_table, table_yaml


@click.group()
def table() -> None:
    """Work with a site's table."""


@table.command(short_help="Draft spec.table from a file.")
@click.argument("file", metavar="FILE", type=click.Path(path_type=Path))
@click.option("--target", metavar="COLUMN", help="The column to predict.")
@category_option
@parameters_option
def schema(file: Path, target: str | None, categories: tuple[str, ...], parameters: dict[str, str]) -> None:
    """Print a draft of spec.table for the table in FILE, to paste into a Federation.

    Add the values of categories that only other sites have, and read the notes. Nothing is sent anywhere.

    \b
    Examples:
      metisfl table schema patients.xlsx --target relapse
      metisfl table schema export.csv -p table.decimal=, -p table.missing.chol=0
      metisfl table schema no-headings.data -p table.names=age,sex,chol
    """
    click.echo(table_yaml(draft_table(file, target, parameters, categories)))
