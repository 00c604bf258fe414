"""`metisfl track`."""

from pathlib import Path

import click

from metisfl_cli.extras import require


@click.command(short_help="Send a run that has ended to MLflow or TensorBoard.")
@click.argument("run", type=click.Path(path_type=Path))
@click.option("--mlflow", metavar="URL", help="MLflow server.  [default: the trackers of the run's spec.tracking]")
def track(run: Path, mlflow: str | None) -> None:
    """Send the metrics of RUN, an output folder of `metisfl run`, to its trackers. Only the points that a tracker lacks
    are sent, so the command can be repeated.

    \b
    Examples:
      metisfl track trained
      metisfl track trained --mlflow http://localhost:5000
    """
    require("local", "numba")
    from pydantic import ValidationError

    from metisfl.spec.tracking import MlflowSpec, TrackingSpec
    from metisfl_cli.ended_run import send_run
    from metisfl_controller.tracking.tracker import TrackingError
    from metisfl_driver.local.folder.run_folder import RunFolder
    from metisfl_driver.local.results.record import SummaryError, read_record

    try:
        record = read_record(RunFolder(run).summary)
    except SummaryError as error:
        raise click.UsageError(str(error)) from error
    if not record.final:
        raise click.UsageError(f"the run in {run} has not ended; continue it with `metisfl run --resume`")

    tracking = record.federation.spec.tracking or TrackingSpec()
    try:
        experiment = tracking.mlflow.experiment if tracking.mlflow else None
        trackers = [MlflowSpec(url=mlflow, experiment=experiment)] if mlflow else tracking.trackers
    except ValidationError as error:
        raise click.UsageError("--mlflow needs a URL such as http://localhost:5000, without credentials") from error
    if not trackers:
        raise click.UsageError(f"the run in {run} has no spec.tracking; name a server with --mlflow")

    problems = []
    for tracker in trackers:
        name = "MLflow" if isinstance(tracker, MlflowSpec) else "TensorBoard"
        click.echo(f"sending to {name}", err=True)
        try:
            added_points = send_run(run, record, tracker)
            click.echo(f"{name}: points added: {added_points}")
        except TrackingError as error:
            problems.append(f"{name}: {error}")
    if problems:
        raise click.ClickException("; ".join(problems))
