"""Runs `metisfl new` on tables."""

from pathlib import Path

from click.testing import CliRunner

from metisfl.spec import FederationFile
from metisfl_cli.main import main


def new(frames, *options, exit_code=0):
    """Return what the command prints, and the spec that it writes."""
    arguments = ["new", "project", "--target", "y", *options]
    for name, frame in zip("abc", frames, strict=False):
        frame.to_csv(f"{name}.csv", index=False)
        arguments += ["--data", f"{name}.csv"]
    result = CliRunner().invoke(main, arguments, catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result.output, None if exit_code else FederationFile.read(Path("project/federation.yaml")).checked().spec


def names(spec):
    return [column.name for column in spec.table.columns]
