"""Options and error handling that commands share."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from metisfl.faults import Fault, RunFaults

if TYPE_CHECKING:
    from metisfl.host.progress import Progress
    from metisfl_driver.cluster.access import Cluster
    from metisfl_driver.runs.interface import Run


target_argument = click.argument("name", metavar="FOLDER|NAME")
overrides_option = click.option(
    "overrides",
    "--set",
    metavar="PATH=VALUE",
    multiple=True,
    help="Override a field of spec, such as termination.maxRounds=3. Can be repeated.",
)
output_option = click.option(
    "--output",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="Folder for the model, history, logs and report.  [default: metisfl-runs/NAME-TIME]",
)
json_option = click.option(
    "as_json",
    "--json",
    is_flag=True,
    help="Print the result as one JSON object on the last line, and progress to stderr.",
)
no_progress_option = click.option("--no-progress", is_flag=True, help="Show only warnings and the result.")


class SectionedCommand(click.Command):
    """A command whose help lists some options apart. `sections` maps each further heading to its options."""

    def __init__(self, *arguments: Any, sections: Mapping[str, Sequence[str]], **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._headings = {name: heading for heading, names in sections.items() for name in names}

    def help_records(self, context: click.Context) -> dict[str, list[tuple[str, str]]]:
        """Return the names and the help of the options below each heading."""
        records: dict[str, list[tuple[str, str]]] = {}
        for parameter in self.get_params(context):
            if isinstance(parameter, click.Option) and (record := parameter.get_help_record(context)):
                records.setdefault(self._headings.get(parameter.opts[0], "Options"), []).append(record)
        return records

    def format_options(self, context: click.Context, formatter: click.HelpFormatter) -> None:
        for heading, records in self.help_records(context).items():
            with formatter.section(heading):
                formatter.write_dl(records)


class DiskFailed(click.ClickException):
    exit_code = 3


def cluster_options[F: Callable[..., Any]](command: F) -> F:
    """Add the options -n and --context, which the command gets as `namespace` and `kube_context`."""
    context_option = click.option(
        "--context", "kube_context", metavar="NAME", help="Kubeconfig context to use.  [default: the current context]"
    )
    namespace_option = click.option(
        "-n", "--namespace", help="Namespace of the Federation.  [default: the namespace of the context]"
    )
    return namespace_option(context_option(command))


@contextmanager
def connected_cluster(kube_context: str | None, namespace: str | None) -> Iterator[Cluster]:
    """Connect to the cluster. A ClusterError in the block becomes a ClickException."""
    from metisfl_cli.extras import require

    require("cluster", "kubernetes")
    from metisfl_driver.cluster.access import ClusterError, connect

    try:
        yield connect(kube_context, namespace)
    except ClusterError as error:
        raise click.ClickException(str(error)) from error


@contextmanager
def opened_run(
    name: str,
    namespace: str | None,
    kube_context: str | None,
    *,
    prefer_path: bool = False,
    progress: Progress = lambda *_: None,
) -> Iterator[Run]:
    """Open the run that a command's argument names. Its errors in the block become a ClickException."""
    from metisfl_driver.cluster import ClusterError
    from metisfl_driver.runs import RunAccessError
    from metisfl_driver.runs.opening import open_run

    notify = partial(click.echo, err=True)
    try:
        with open_run(name, namespace, kube_context, notify=notify, prefer_path=prefer_path, progress=progress) as run:
            yield run
    except (RunAccessError, ClusterError) as error:
        raise click.ClickException(str(error)) from error


def show_faults(faults: RunFaults) -> None:
    """Print the faults of a run whose result a command hands out."""
    for line in faults.warnings:
        click.echo(line, err=True)


accept_diverged_option = click.option(
    "--accept",
    type=click.Choice([Fault.MODEL_DIVERGED.value]),
    multiple=True,
    help="Use the model although its run has failed with this fault.",
)

trust_option = click.option(
    "--trust",
    is_flag=True,
    help="Accept an archive with the pickled state of a Flower strategy, which can execute any code.",
)

model_option = click.option(
    "--model",
    metavar="NAME",
    help="One of the named models of the run's own rule, or global. Required if the version has named models.",
)
