"""`metisfl predict` and `metisfl evaluate`."""

import json
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, redirect_stdout
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from metisfl.display.status_line import status_line
from metisfl.faults import Fault
from metisfl_cli.extras import require
from metisfl_cli.options import accept_diverged_option, model_option
from metisfl_cli.parameters import parameters_option

if TYPE_CHECKING:
    from metisfl_driver.prediction.python_api import WantedRows

_LOADING = "loading the model and its code"


def _model_options[F: Callable[..., Any]](command: F) -> F:
    """Add the arguments and options that both commands have."""
    decorators = [
        click.argument("run", type=click.Path(path_type=Path)),
        click.argument("data", type=click.Path(path_type=Path)),
        parameters_option,
        model_option,
        click.option(
            "--threshold",
            metavar="P",
            type=float,
            help="Predict the second of two classes from this probability on.  [default: the more probable class]",
        ),
        click.option(
            "--held-out",
            is_flag=True,
            help="Use only the rows of DATA that a learner on this machine has held out. DATA is that learner's table.",
        ),
        click.option(
            "--state-dir",
            metavar="DIR",
            type=click.Path(path_type=Path, file_okay=False, exists=True),
            help="With --held-out: the state directory of `metisfl join`.  [default: those in RUN]",
        ),
        click.option("--analysis", metavar="NAME", help="Which boosted trees to use, if the run has several."),
        click.option(
            "--project",
            metavar="DIR",
            type=click.Path(path_type=Path),
            help="Folder with today's code, for a RUN that has no copy.  [default: the run's project, or else .]",
        ),
        click.option(
            "is_current", "--current-code", is_flag=True, help="Use the project's code, even if the run has a copy."
        ),
        click.option(
            "--key",
            metavar="FILE",
            type=click.Path(path_type=Path, dir_okay=False),
            help="The model key, for an archive whose models are encrypted.",
        ),
    ]
    for decorator in reversed(decorators):
        command = decorator(command)
    return command


@click.command(short_help="Predict for new data with the result of a run.")
@click.option(
    "-o",
    "--output",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="CSV file to write. It only replaces earlier predictions.  [default: print a line for each example]",
)
@_model_options
@accept_diverged_option
def predict(run: Path, data: Path, output: Path | None, threshold: float | None, **options: Any) -> None:
    """Predict for the table, the images or the prompts in DATA with the result of RUN.

    RUN is the output folder of a run, an archive of `metisfl export`, or a model's file. The command uses the run's own
    copy of its code and reading options. It executes that code, so only use runs that you trust.

    The CSV file has each row's number, the columns that the model does not read, the prediction, and the probability
    of each class. Text that a spreadsheet would run as a formula gets a leading apostrophe.

    \b
    Examples:
      metisfl predict trained new-patients.xlsx -o predictions.csv
      metisfl predict trained new.csv -o predictions.csv -p table.decimal=,
      metisfl predict studies/relapse /data/patients.csv --held-out -o check.csv
      metisfl predict flowers.tar photos
    """
    destination = output or sys.stdout
    # Predictions on a terminal show their own progress.
    status = nullcontext(lambda text: None) if output is None and sys.stdout.isatty() else status_line()
    with _prediction_errors(), status as show:
        show(_LOADING)
        from metisfl_cli.copy_progress import progress_lines
        from metisfl_driver.prediction.models import opened_request
        from metisfl_driver.prediction.python_api import predict_once

        rows = _wanted_rows(options.pop("held_out"), options.pop("state_dir"))
        request = opened_request(run, **options, progress=progress_lines())
        result = predict_once(request, data, destination, threshold, owns_process=True, progress=show, rows=rows)
    if output is not None:
        click.echo(f"wrote {result.examples} rows to {output}")


@click.command(short_help="Score the result of a run on labelled data.")
@click.option("as_json", "--json", is_flag=True, help="Print the scores as JSON.")
@click.option("--by", metavar="COLUMN", multiple=True, help="Also score each value of this column. Can be repeated.")
@click.option("--importance", is_flag=True, help="Rank the inputs by how much worse the model is if one is shuffled.")
@_model_options
@click.option(
    "--accept",
    type=click.Choice([Fault.MODEL_DIVERGED.value, Fault.HELD_OUT_EXAMPLES_TRAINED.value]),
    multiple=True,
    help="Score a model that has diverged, or on rows that have trained it. Can be repeated.",
)
def evaluate(
    run: Path, data: Path, as_json: bool, by: tuple[str, ...], importance: bool, threshold: float | None, **options: Any
) -> None:
    """Score the result of RUN on DATA, with 95 % intervals, beside a baseline that always gives the same answer.

    DATA is a table with the target column, a folder with a subfolder of images for each class, or a file of
    conversations. It should contain nothing that the run has trained on. Rows that do not meet spec.where, or have no
    target, are left out. A language model gets no intervals, and its baseline is its base model.

    RUN is the output folder of a run, an archive of `metisfl export`, or a model's file. The command uses the run's own
    copy of its code and reading options. It executes that code, so only use runs that you trust.

    \b
    Examples:
      metisfl evaluate trained test.csv
      metisfl evaluate trained test.csv --threshold 0.1
      metisfl evaluate trained test.csv --by sex --importance
      metisfl evaluate trained photos/test --json | jq .metrics
    """
    with _prediction_errors(), status_line() as show:
        show(_LOADING)
        from metisfl_cli.copy_progress import progress_lines
        from metisfl_driver.prediction.models import opened_request
        from metisfl_driver.prediction.python_api import evaluate_once

        rows = _wanted_rows(options.pop("held_out"), options.pop("state_dir"))
        request = opened_request(run, **options, progress=progress_lines())
        scores = evaluate_once(
            request, data, threshold, by, importance=importance, owns_process=True, progress=show, rows=rows
        )
    click.echo(json.dumps(scores.as_json()) if as_json else str(scores))


def _wanted_rows(held_out: bool, state_dir: Path | None) -> WantedRows:
    from metisfl_driver.prediction.python_api import WantedRows

    if state_dir and not held_out:
        raise click.UsageError("--state-dir needs --held-out")
    return WantedRows(held_out, state_dir)


@contextmanager
def _prediction_errors() -> Iterator[None]:
    """Turn PredictionError into click.ClickException, and keep what the learner's code prints out of the results."""
    require("learner", "threadpoolctl")
    from metisfl_driver.prediction import PredictionError

    try:
        with redirect_stdout(sys.stderr):
            yield
    except PredictionError as error:
        raise click.ClickException(str(error)) from error
