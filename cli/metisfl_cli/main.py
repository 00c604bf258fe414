"""The `metisfl` command: one group, one file for each command."""

from collections.abc import Iterable, Mapping
from typing import Any

import click

from metisfl import __version__
from metisfl.host.library_defaults import set_library_defaults
from metisfl_cli.lazy_group import LazyGroup
from metisfl_cli.terminal import replace_unsupported_characters

_SECTIONS = {
    "Commands for your first model": {"new": "new", "run": "run", "predict": "predict", "evaluate": "predict"},
    "Further commands for model developers": {
        "table": "table",
        "validate": "validate",
        "check": "check",
        "partitions": "partitions",
        "simulate": "simulate",
        "sweep": "sweep",
        "leave-out": "leave_out",
        "price": "price",
        "data": "data",
        "submit": "submit",
        "compare": "compare",
        "track": "track",
    },
    "Commands for anyone with a run's folder or a federation in a cluster": {
        "status": "status",
        "watch": "watch",
        "ui": "ui",
        "describe": "status",
        "logs": "pods",
        "suspend": "pods",
        "resume": "pods",
        "retry": "pods",
        "model": "model",
        "report": "report",
        "results": "results",
        "statistics": "statistics",
        "export": "archives",
    },
    "Commands for coordinators of studies": {
        "coordinator": "coordinator",
        "offer": "offer",
        "bundle": "bundle",
        "key": "key",
    },
    "Commands for sites and their data stewards": {"site": "site", "join": "join", "ledger": "ledger"},
    "Commands for cluster administrators": {
        "install": "install",
        "crd": "crd",
        "restore": "archives",
        "bench": "bench",
    },
}
"""The sections of --help, with the module of each command."""

_COMMANDS = {name: module for section in _SECTIONS.values() for name, module in section.items()}


class _Commands(LazyGroup):
    def sections(self, context: click.Context) -> Mapping[str, Iterable[str]]:
        return _SECTIONS

    def main(self, *arguments: Any, **options: Any) -> Any:
        set_library_defaults()
        replace_unsupported_characters()
        return super().main(*arguments, **options)


@click.group(
    cls=_Commands,
    table=_COMMANDS,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)
@click.version_option(__version__, prog_name="metisfl")
def main() -> None:
    """Federated learning from one YAML file: on this machine, or in Kubernetes.

    \b
    Example with your own table:
      metisfl new heart --data heart.csv --target disease  # write a project
      metisfl run heart --output trained                   # train on this machine
      metisfl predict trained new.csv -o predictions.csv   # apply the model
      metisfl evaluate trained test.csv                    # score it

    \b
    The same project in a cluster:
      metisfl submit heart --watch                         # train in pods
      metisfl describe heart                               # explain a problem
      metisfl model get heart                              # fetch the model
    """
