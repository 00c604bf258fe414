"""The `bench` command. `metisfl --help` imports this module, so it leaves NumPy and the controller to `commands`."""

from __future__ import annotations

import click

from metisfl.cli.extras import require
from metisfl.host.extras import LOCAL


class _Benchmarks(click.Group):
    """Imports the benchmarks when somebody asks for them."""

    def list_commands(self, context: click.Context) -> list[str]:
        from metisfl_bench.commands import benchmarks

        return benchmarks.list_commands(context)

    def get_command(self, context: click.Context, name: str) -> click.Command | None:
        from metisfl_bench.commands import benchmarks

        return benchmarks.get_command(context, name)


@click.group(cls=_Benchmarks)
def bench() -> None:
    """Measure the performance of the controller on this machine.

    Results are relative to a baseline that is measured on the same machine in the same run, so you can compare them
    between machines. Do not run other programs at the same time.
    """
    require("local", *LOCAL)
