"""A group that imports a command when it is used, so that no command waits for the imports of the others."""

from collections.abc import Iterable, Iterator, Mapping
from pkgutil import resolve_name
from typing import Any

import click

from metisfl.host.extras import how_to_install
from metisfl.host.windows import NEEDS_UNIX, UNIX_MODULES, on_windows


class LazyGroup(click.Group):
    """A group that imports a command on its first use. `table` names its module in `metisfl_cli.commands`."""

    def __init__(self, *arguments: Any, table: Mapping[str, str], **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._table = table

    def list_commands(self, context: click.Context) -> list[str]:
        return sorted({*super().list_commands(context), *self._table})

    def get_command(self, context: click.Context, name: str) -> click.Command | None:
        registered = super().get_command(context, name)
        if registered is not None or name not in self._table:
            return registered
        try:
            command: click.Command = resolve_name(f"metisfl_cli.commands.{self._table[name]}:{name.replace('-', '_')}")
        except ImportError as error:
            if error.name in UNIX_MODULES and on_windows():
                raise click.ClickException(f"`{self._command_path} {name}` {NEEDS_UNIX}") from error
            raise click.ClickException(
                f"`{self._command_path} {name}` needs {error.name}, which is not installed; {how_to_install('local')}"
            ) from error
        return command

    def sections(self, context: click.Context) -> Mapping[str, Iterable[str]]:
        """Return the headings of the help text, each with the names of its commands."""
        return {"Commands": self.list_commands(context)}

    def format_commands(self, context: click.Context, formatter: click.HelpFormatter) -> None:
        for heading, names in self.sections(context).items():
            if rows := list(self._help_rows(context, names)):
                with formatter.section(heading):
                    formatter.write_dl(rows)

    def _help_rows(self, context: click.Context, names: Iterable[str]) -> Iterator[tuple[str, str]]:
        """Yield the name and the short help of each command, except those whose packages are not installed."""
        for name in names:
            try:
                command = self.get_command(context, name)
            except click.ClickException:
                continue
            if command is not None and not command.hidden:
                yield name, command.get_short_help_str(60)

    @property
    def _command_path(self) -> str:
        return "metisfl" if self.name == "main" else f"metisfl {self.name}"
