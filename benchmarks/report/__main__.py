"""`python -m benchmarks.report`, from the repository's root."""

from pathlib import Path

import click

from benchmarks.report import page
from benchmarks.suite.records import RESULTS

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs" / "measurements" / "benchmarks.md"
README = ROOT / "README.md"
_PATH = click.Path(path_type=Path)


@click.command()
@click.option("--results", type=_PATH, default=RESULTS, help="Folder of results.  [default: benchmarks/results]")
@click.option("--page", "target", type=_PATH, help="Write only this page and its plot, and leave the README alone.")
def main(results: Path, target: Path | None) -> None:
    """Write docs/measurements/benchmarks.md, its plot, and the README's figures from the files of results."""
    written = target or PAGE
    page.write(results, written)
    click.echo(f"wrote {written.name} and the plot in {written.parent.name}/images")
    if target is None:
        README.write_text(page.with_figures(README.read_text(encoding="utf-8"), results), encoding="utf-8")
        click.echo(f"wrote the figures in {README.name}")


if __name__ == "__main__":
    main(prog_name="python -m benchmarks.report")
