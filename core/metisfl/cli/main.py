"""The `metisfl` command: one group, one file for each command."""

from __future__ import annotations

from importlib.metadata import EntryPoint, entry_points
from typing import Any

import click

from metisfl import __version__
from metisfl.cli.archives import export, restore
from metisfl.cli.bundle import bundle
from metisfl.cli.compare import compare
from metisfl.cli.crd import crd
from metisfl.cli.install import install
from metisfl.cli.join import join
from metisfl.cli.ledger import ledger
from metisfl.cli.model import model
from metisfl.cli.pods import logs, resume, suspend
from metisfl.cli.run import run
from metisfl.cli.status import describe, status
from metisfl.cli.terminal import replace_unsupported_characters
from metisfl.cli.ui import ui
from metisfl.cli.validate import validate
from metisfl.cli.watch import watch
from metisfl.host.extras import how_to_install


class _Commands(click.Group):
    """Commands of this package, and commands that other packages register as entry points `metisfl.commands`. The
    latter are imported on first use."""

    def main(self, *arguments: Any, **options: Any) -> Any:
        replace_unsupported_characters()
        return super().main(*arguments, **options)

    def list_commands(self, context: click.Context) -> list[str]:
        return sorted({*super().list_commands(context), *_offered()})

    def get_command(self, context: click.Context, name: str) -> click.Command | None:
        own = super().get_command(context, name)
        if own is not None or name not in _offered():
            return own
        try:
            command: Any = _offered()[name].load()
        except ImportError as error:
            raise click.ClickException(
                f"`metisfl {name}` needs {error.name}, which is not installed; {how_to_install('local')}"
            ) from error
        return command if isinstance(command, click.Command) else None

    def format_commands(self, context: click.Context, formatter: click.HelpFormatter) -> None:
        """As in click, but without importing commands of packages that are not installed."""
        rows = []
        for name in self.list_commands(context):
            try:
                command = self.get_command(context, name)
            except click.ClickException:
                continue
            if command is not None and not command.hidden:
                rows.append((name, command.get_short_help_str(60)))
        with formatter.section("Commands"):
            formatter.write_dl(rows)


def _offered() -> dict[str, EntryPoint]:
    return {entry.name: entry for entry in entry_points(group="metisfl.commands")}


@click.group(cls=_Commands, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100})
@click.version_option(__version__, prog_name="metisfl")
def main() -> None:
    """Federated learning from one YAML file: on this machine, or in Kubernetes.

    \b
    Examples:
      metisfl validate federation.yaml      check the file
      metisfl run federation.yaml           train on this machine
      kubectl apply -f federation.yaml      train in a cluster
      metisfl watch digits                  follow the progress
      metisfl describe digits               find out why it does not run
      metisfl model get digits              fetch the trained model
    """


for _command in (
    validate,
    run,
    compare,
    install,
    status,
    watch,
    ui,
    describe,
    logs,
    model,
    export,
    restore,
    suspend,
    resume,
    bundle,
    join,
    ledger,
    crd,
):
    main.add_command(_command)
