"""`metisfl submit`."""

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from metisfl_cli.options import cluster_options, connected_cluster, overrides_option

if TYPE_CHECKING:
    from metisfl_driver.submission.objects import Submission


@click.command(short_help="Run the project in a folder in a cluster.")
@click.argument("path", metavar="[DIR]", type=click.Path(path_type=Path, exists=True), default=Path())
@cluster_options
@overrides_option
@click.option(
    "--include",
    metavar="PATTERN",
    multiple=True,
    help="Also send this file or folder of DIR, or the files that match a pattern such as '*.csv'. Can be repeated.",
)
@click.option("--index-url", metavar="URL", help="Package index from which pods install requirements.txt.")
@click.option("--from-image", metavar="IMAGE", help="Use this image, which contains the project, and send no files.")
@click.option("--queue", metavar="NAME", help="Wait for quota in this LocalQueue of Kueue.")
@click.option("prints_dockerfile", "--dockerfile", is_flag=True, help="Only print the Dockerfile for such an image.")
@click.option("--dry-run", is_flag=True, help="Only print the objects as YAML, without contacting a cluster.")
@click.option("watches", "--watch", is_flag=True, help="Show the progress until the end, like `metisfl watch`.")
@click.pass_context
def submit(
    context: click.Context,
    path: Path,
    namespace: str | None,
    kube_context: str | None,
    overrides: tuple[str, ...],
    include: tuple[str, ...],
    index_url: str | None,
    from_image: str | None,
    queue: str | None,
    prints_dockerfile: bool,
    dry_run: bool,
    watches: bool,
) -> None:
    """Run the project in DIR in a cluster. DIR contains federation.yaml; you can also name the Federation file.

    This command sends the modules that your code imports, and the files of learner.files. It leaves out data, keys, the
    output of runs and what .gitignore names. Pods install requirements.txt at their start, with the versions that are
    installed here, but keep their image's PyTorch if they can. If the Federation exists, the command changes it and
    lists the changes. The file in spec.initialModel is copied to a volume, as by `metisfl data put`.

    \b
    Examples:
      metisfl submit --watch
      metisfl submit clinic --set termination.maxRounds=50 --include vocabulary.csv
      metisfl submit clinic --dry-run > clinic.yaml
    """
    from metisfl.host.extras import CLUSTER
    from metisfl_cli.extras import require

    require("cluster", *CLUSTER)
    if watches and (dry_run or prints_dockerfile):
        raise click.UsageError("--watch cannot be combined with --dry-run or --dockerfile, which start nothing")
    from metisfl.spec.reading.documents import yaml_text
    from metisfl_cli.commands.watch import follow
    from metisfl_cli.copy_progress import copy_progress
    from metisfl_driver.runs import RunAccessError
    from metisfl_driver.runs.cluster import ClusterRun
    from metisfl_driver.submission import SubmissionError
    from metisfl_driver.submission.sending import SubmitArguments, dockerfile, send

    request = SubmitArguments(
        path=path, overrides=overrides, include=include, index_url=index_url, from_image=from_image, queue=queue
    )
    try:
        project = request.project()
        namespace = namespace or project.federation.metadata.namespace
        if prints_dockerfile:
            click.echo(dockerfile(project))
        elif dry_run:
            submission = request.submission(project, namespace, cluster=None)
            _print_listing(submission)
            if project.model_volume:
                click.echo(f"before you apply these objects, run: {project.model_volume.command}", err=True)
            click.echo("---\n".join(map(yaml_text, [*submission.config_maps, submission.federation])), nl=False)
        else:
            with connected_cluster(kube_context, namespace) as cluster:
                submission = request.submission(project, cluster.namespace, cluster)
                _print_listing(submission)
                with copy_progress() as progress:
                    applied, changes = send(cluster, submission, progress)
                click.echo(f"{applied['metadata']['name']}: submitted to {cluster.location}")
                for change in changes:
                    click.echo(f"  {change}")
                click.echo(_next_step(applied, watches), nl=False)
                if watches:
                    context.exit(follow(ClusterRun(cluster, applied["metadata"]["name"])))
    except (SubmissionError, RunAccessError) as error:
        raise click.ClickException(str(error)) from error


def _print_listing(submission: Submission) -> None:
    for line in submission.listing():
        click.echo(line, err=True)


def _next_step(applied: dict[str, Any], watches: bool) -> str:
    """Return a line that says what to do after submitting. It is empty if the command goes on to watch the run."""
    from metisfl.faults import next_step
    from metisfl.federation.names import controller_name
    from metisfl_driver.cluster.formatting import faults, has_rounds, holds

    name_arguments = f"{applied['metadata']['name']} -n {applied['metadata']['namespace']}"
    if holds(applied, "Failed"):
        advice = next_step(faults(applied).stopped_by, f"metisfl retry {name_arguments}")
        return f"it has failed before; {advice}\n"
    if holds(applied, "Complete"):
        advice_with_rounds = ", and only continues if termination now allows more rounds; to train from the beginning"
        advice = advice_with_rounds if has_rounds(applied) else "; to repeat it"
        name, namespace = applied["metadata"]["name"], applied["metadata"]["namespace"]
        command = f"kubectl delete mfed/{name} pvc/{controller_name(name)} -n {namespace} --ignore-not-found"
        return f"it was complete{advice}, first delete it with its models: {command}\n"
    return "" if watches else f"follow it with: metisfl watch {name_arguments}\n"
