"""`metisfl bench`."""

import click

from metisfl.host.extras import LOCAL
from metisfl_cli.extras import require


def _import_benchmarks() -> click.Group:
    # The container images do not include the benchmarks.
    require("local", "metisfl_bench", *LOCAL)
    from metisfl_bench.commands import benchmarks

    return benchmarks


class _Benchmarks(click.Group):
    """A command group that imports the benchmarks only when one of its commands is listed or run."""

    def list_commands(self, context: click.Context) -> list[str]:
        return _import_benchmarks().list_commands(context)

    def get_command(self, context: click.Context, name: str) -> click.Command | None:
        return _import_benchmarks().get_command(context, name)


@click.group(cls=_Benchmarks)
def bench() -> None:
    """Measure the performance of the controller on this machine.

    Results are relative to a baseline that is measured on the same machine in the same run, so you can compare them
    between machines. Do not run other programs at the same time.
    """
