"""Runs a command in the test's process."""

from click.testing import CliRunner, Result

from metisfl_cli.main import main


def new(*arguments: str) -> Result:
    result = CliRunner().invoke(main, ["new", *arguments])
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result
