"""Groups of commands to which other packages add their own, so that core need not import these packages."""

from __future__ import annotations

from importlib.metadata import EntryPoint, entry_points
from typing import Any

import click

from metisfl.host.extras import how_to_install
from metisfl.host.windows import NEEDS_UNIX, UNIX_MODULES, on_windows


class ExtensibleGroup(click.Group):
    """Also has the commands that are registered as entry points of the group `offered_as`. These are imported on first
    use."""

    def __init__(self, *arguments: Any, offered_as: str, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._offered_as = offered_as

    def list_commands(self, context: click.Context) -> list[str]:
        return sorted({*super().list_commands(context), *self._offered()})

    def get_command(self, context: click.Context, name: str) -> click.Command | None:
        own = super().get_command(context, name)
        if own is not None or name not in self._offered():
            return own
        try:
            command: Any = self._offered()[name].load()
        except ImportError as error:
            if error.name in UNIX_MODULES and on_windows():
                raise click.ClickException(f"`{self._path} {name}` {NEEDS_UNIX}") from error
            raise click.ClickException(
                f"`{self._path} {name}` needs {error.name}, which is not installed; {how_to_install('local')}"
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

    @property
    def _path(self) -> str:
        return "metisfl" if self.name == "main" else f"metisfl {self.name}"

    def _offered(self) -> dict[str, EntryPoint]:
        return {entry.name: entry for entry in entry_points(group=self._offered_as)}
