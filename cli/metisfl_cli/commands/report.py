"""`metisfl report`."""

from pathlib import Path

import click

from metisfl_cli.options import cluster_options, opened_run, target_argument


@click.command(short_help="Save the report of a federation.")
@target_argument
@click.option(
    "-o",
    "--output",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    default=Path("report.html"),
    show_default=True,
    help="File to write.",
)
@cluster_options
def report(name: str, output: Path, namespace: str | None, kube_context: str | None) -> None:
    """Save the report of Federation NAME, or of the run in FOLDER, as one HTML file that needs no network.

    The report describes the run's result. A run in a folder must have ended or failed. In a cluster, you get the result
    so far, and need the same permissions as for `metisfl model get`.

    \b
    Example:
      metisfl report digits -n hospital -o digits.html
    """
    from metisfl.host.files import write_text

    with opened_run(name, namespace, kube_context) as run:
        page = run.report()
    try:
        write_text(output, page)
    except OSError as error:
        raise click.ClickException(f"{output} cannot be written: {error.strerror or error}") from error
    click.echo(f"written to {output}")
