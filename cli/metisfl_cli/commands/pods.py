"""`metisfl logs`, `metisfl suspend`, `metisfl resume`, `metisfl retry`."""

from typing import TYPE_CHECKING

import click

from metisfl_cli.options import cluster_options, opened_run, overrides_option, target_argument

if TYPE_CHECKING:
    from metisfl_driver.cluster.access import Cluster


@click.command(short_help="Print the log of a controller or learner.")
@target_argument
@cluster_options
@click.option(
    "--learner",
    metavar="GROUP-N",
    help="A learner, such as silo-a-0, or a-0/learners-1 behind an aggregator.  [default: the controller's log]",
)
@click.option("--controller", is_flag=True, help="Print the controller's log.")
@click.option("-f", "--follow", is_flag=True, help="Keep printing new lines as they are written.")
@click.option("--tail", metavar="LINES", type=click.IntRange(min=0), default=200, show_default=True,
              help="Number of most recent lines to print.")  # fmt: skip
@click.option("--previous", is_flag=True, help="Print the log of the previous container, for example after a crash.")
@click.option("--raw", is_flag=True, help="Print lines as they were written, for example as JSON.")
def logs(
    name: str,
    namespace: str | None,
    kube_context: str | None,
    learner: str | None,
    controller: bool,
    follow: bool,
    tail: int,
    previous: bool,
    raw: bool,
) -> None:
    """Print the log of the controller or of one learner, for the run in FOLDER or for Federation NAME.

    A learner's log includes what its code prints. In a cluster, only its last 200 lines are kept after the end, and
    while the federation is suspended. In a folder, each log includes all earlier starts of its process.

    \b
    Examples:
      metisfl logs ./trained --learner site-0
      metisfl logs digits -f
      metisfl logs digits --learner silo-a-0 --previous
    """
    if learner and controller:
        raise click.UsageError("choose one of --learner and --controller")
    with opened_run(name, namespace, kube_context) as run:
        for text in run.log(learner, follow=follow, tail=tail, previous=previous, raw=raw):
            click.echo(text, nl=False)


@click.command(short_help="Pause a federation.")
@target_argument
@cluster_options
def suspend(name: str, namespace: str | None, kube_context: str | None) -> None:
    """Stop all pods of Federation NAME and keep its volume.

    The run in FOLDER finishes its round and then waits. To continue at the same round, run `metisfl resume`.

    \b
    Example:
      metisfl suspend digits
    """
    from metisfl_driver.runs.folder import FolderRun

    with opened_run(name, namespace, kube_context) as run:
        if isinstance(run, FolderRun):
            with run.controller() as controller:
                controller.pause(True)
            click.echo(f"{run}: pauses after the current round")
        else:
            _set_suspended(run.cluster, name, suspended=True)


@click.command(short_help="Continue an interrupted run or a suspended federation.")
@target_argument
@cluster_options
@overrides_option
def resume(name: str, namespace: str | None, kube_context: str | None, overrides: tuple[str, ...]) -> None:
    """Continue the run in FOLDER, or continue Federation NAME after `metisfl suspend`.

    A run continues with your current code and with the settings that it has stored, including earlier --set options.
    From its Federation file, it takes only the faults that you have added to spec.accept. The exit status is that of
    `metisfl run`.

    \b
    Examples:
      metisfl resume ./trained
      metisfl resume ./trained --set termination.maxRounds=30
      metisfl resume digits
    """
    from metisfl_driver.runs.folder import FolderRun

    with opened_run(name, namespace, kube_context) as run:
        if isinstance(run, FolderRun):
            from metisfl_cli.run_folders.resuming import resume_run

            click.get_current_context().exit(resume_run(run, overrides))
        if overrides:
            raise click.UsageError("--set is for the folder of a run; in a cluster, use `metisfl submit --set`")
        _set_suspended(run.cluster, name, suspended=False)


@click.command(short_help="Continue a federation that has failed.")
@target_argument
@cluster_options
def retry(name: str, namespace: str | None, kube_context: str | None) -> None:
    """Continue Federation NAME from its last version, after it has failed or has lost its volume.

    Fix the cause first, for example by editing the Federation or by submitting corrected code. All pods start again.
    To continue a complete federation, raise its termination.maxRounds instead. For the run in FOLDER, this is the same
    as `metisfl resume`.

    \b
    Example:
      metisfl retry digits
    """
    from metisfl_driver.runs.folder import FolderRun

    with opened_run(name, namespace, kube_context) as run:
        if isinstance(run, FolderRun):
            from metisfl_cli.run_folders.resuming import resume_run

            click.get_current_context().exit(resume_run(run))
        cluster = run.cluster
        from metisfl_driver.cluster.federations import retry as request_retry
        from metisfl_driver.cluster.formatting import state_loss

        before_retry = request_retry(cluster, name)
    if state_loss(before_retry):
        click.echo(f"{name}: continues with what its volume claim holds, or else from the beginning")
    else:
        click.echo(f"{name}: continues from its last version")


def _set_suspended(cluster: Cluster, name: str, *, suspended: bool) -> None:
    from metisfl.federation.continuation import DURATION_GOES_ON
    from metisfl_driver.cluster.federations import federation
    from metisfl_driver.cluster.federations import suspend as set_suspended

    if suspended and "maxDurationSeconds" in federation(cluster, name)["spec"].get("termination", {}):
        click.echo(f"warning: {DURATION_GOES_ON}", err=True)
    changed = set_suspended(cluster, name, suspended)
    if suspended:
        click.echo(f"{name}: suspended" if changed else f"{name}: already suspended")
    else:
        click.echo(f"{name}: resumed" if changed else f"{name}: was not suspended")
