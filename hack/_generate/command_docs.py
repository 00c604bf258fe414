"""Write docs/reference/commands.md: every command of `metisfl` with its options, from the texts of `--help`."""

import inspect
import re
import textwrap
from collections.abc import Iterator

import click

from metisfl_cli.lazy_group import LazyGroup
from metisfl_cli.main import main as metisfl
from metisfl_cli.options import SectionedCommand

from . import ROOT

TARGET = ROOT / "docs" / "reference" / "commands.md"
_INTRODUCTION = """\
# Commands

`hack/command-docs` generates this page from the texts that `metisfl COMMAND --help` prints. The commands also work as a
kubectl plugin, as in `kubectl metisfl status`.

Commands such as `status` and `logs` accept a run's folder, or the name of a Federation in a cluster. An argument with a
slash, such as `./digits`, always means a folder. With `-n` or `--context`, the argument always means a Federation. If a
plain name matches both, the commands `results`, `statistics` and `offer` use the folder. All other commands use the
Federation.\
"""
_VERBATIM = "\b\n"
"""How a paragraph of a help text begins if click keeps its lines."""


def page() -> str:
    """The whole page, in the order of `metisfl --help`."""
    assert isinstance(metisfl, LazyGroup)
    root = click.Context(metisfl, info_name="metisfl")
    blocks = [_INTRODUCTION]
    for heading, names in metisfl.sections(root).items():
        contexts = [_context_of(name, root) for name in names]
        blocks += [f"## {heading}", _overview(contexts)]
        for context in contexts:
            blocks += _section(context)
    return "\n\n".join(blocks) + "\n"


def _context_of(name: str, parent: click.Context) -> click.Context:
    assert isinstance(parent.command, click.Group)
    command = parent.command.get_command(parent, name)
    assert command is not None
    return click.Context(command, parent, info_name=name)


def _overview(contexts: list[click.Context]) -> str:
    """A line of links to these commands."""
    return " · ".join(f"[{each.info_name}](#{each.command_path.replace(' ', '-')})" for each in contexts)


def _section(context: click.Context) -> Iterator[str]:
    """The blocks that describe a command, followed by those of its subcommands."""
    command = context.command
    yield f"### {context.command_path}"
    yield _code(" ".join([context.command_path, *command.collect_usage_pieces(context)]))
    for paragraph in inspect.cleandoc(command.help or "").split("\n\n"):
        yield _paragraph(paragraph)
    for heading, records in _help_records(context).items():
        if rows := [_option_row(names, meaning) for names, meaning in records if "--help" not in names]:
            yield "\n".join([f"| {heading.replace('Options', 'option')} | meaning |", "|---|---|", *rows])
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            subcommand = _context_of(name, context)
            if not subcommand.command.hidden:
                yield from _section(subcommand)


def _paragraph(text: str) -> str:
    if not text.startswith(_VERBATIM):
        return _escaped(text)
    caption, _, lines = text.removeprefix(_VERBATIM).partition("\n")
    return f"{caption}\n\n{_code(textwrap.dedent(lines))}"


def _help_records(context: click.Context) -> dict[str, list[tuple[str, str]]]:
    if isinstance(context.command, SectionedCommand):
        return context.command.help_records(context)
    options = [each for each in context.command.params if isinstance(each, click.Option)]
    return {"Options": [record for option in options if (record := option.get_help_record(context))]}


def _option_row(names: str, meaning: str) -> str:
    choices_with_commas = names.replace("|", ", ")  # A bar would end the cell, even in code.
    cell = _escaped(" ".join(meaning.split())).replace("|", "&#124;")
    return f"| `{choices_with_commas}` | {cell} |"


def _code(text: str) -> str:
    return f"```text\n{text}\n```"


def _escaped(text: str) -> str:
    """Plain text as Markdown. Parts in backticks remain code, and options become code, which keeps their dashes."""
    parts = re.split(r"(`[^`]*`)", text)
    for place in range(0, len(parts), 2):
        plain = parts[place].replace("*", r"\*").replace("<", "&lt;")
        parts[place] = re.sub(r"(?<![\w-])--[a-z][a-z-]*", r"`\g<0>`", plain)
    return "".join(parts)


def main() -> None:
    TARGET.write_text(page(), encoding="utf-8")
