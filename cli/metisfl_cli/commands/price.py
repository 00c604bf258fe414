"""`metisfl price`."""

import io
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import click

from metisfl.host.extras import LOCAL
from metisfl_cli.commands.new import new
from metisfl_cli.commands.sweep import sweep_errors
from metisfl_cli.extras import require

_RUNS = {"ε = 1": 1, "ε = 3": 3, "ε = 8": 8, "no privacy": None}
_METRICS = ("rmse", "r2", "auc", "accuracy")
_NOT_FOR_DATA = ("folder", "framework", "epsilon", "app_folder", "sites", "own_aggregation")
_EXACT_METRICS = {"privacy.differentialPrivacy.metrics": "Exact", "evaluation.everyRounds": 1000}
_ENOUGH = 0.75
"""There are too few rows if a private model keeps less than this share of the other's gain over ignoring the inputs."""


@click.command(
    short_help="Show what differential privacy would cost in accuracy.",
    params=[option for option in new.params if option.name not in _NOT_FOR_DATA],
)
@click.pass_context
def price(context: click.Context, /, public: bool, **options: Any) -> None:
    """Simulate the projects of `metisfl new` with ε = 1, 3 and 8 and without privacy, and print their held-out metrics.

    Use public or invented data with as many sites and rows as you expect, and confirm that with --public. The metrics
    are exact, so a choice that you base on real data would spend privacy that no ε counts. Nothing is kept.

    \b
    Example:
      metisfl price --data invented.csv --target disease --public
    """
    if not (public and options["data"]):
        raise click.UsageError("name public or invented data with --data, and confirm that with --public")
    require("local", *LOCAL)
    require("privacy", "opacus")
    from metisfl import simulate
    from metisfl_driver.local.results.baseline import trivial_baseline
    from metisfl_driver.local.results.record import read_record
    from metisfl_simulation.sweeps.shared_imports import shared_imports

    metrics = {}
    with TemporaryDirectory(prefix="metisfl-price-") as scratch, sweep_errors():
        projects = {label: Path(scratch, str(number), "project") for number, label in enumerate(_RUNS)}
        for label, epsilon in _RUNS.items():
            with _silenced():
                context.invoke(new, folder=projects[label], epsilon=epsilon, public=bool(epsilon), **options)

        with shared_imports(next(iter(projects.values()))):
            for label, project in projects.items():
                click.echo(f"training with {label}", err=True)
                output = project.with_name("output")
                with _silenced():
                    simulate(project, overrides=_EXACT_METRICS if _RUNS[label] else {}, output=output, progress=False)
                record = read_record(output / "summary.json")
                metrics[label] = {metric.name: metric.value for metric in record.result.metrics}

    baseline = trivial_baseline(record)
    trivial = {"r2": 0.0, "auc": 0.5} | ({baseline.metric: baseline.value} if baseline else {})
    learners = record.document.learners
    click.echo(f"{sum(each.train_examples for each in learners):,} training examples at {len(learners)} sites")
    click.echo("\n".join(price_lines(metrics, trivial)))


@contextmanager
def _silenced() -> Iterator[None]:
    """Drop what the block prints. The user cannot act on advice about a project that is thrown away."""
    with redirect_stdout(io.StringIO()), redirect_stderr(io.StringIO()):
        yield


def price_lines(metrics: Mapping[str, Mapping[str, float]], trivial: Mapping[str, float]) -> list[str]:
    """Return the table of the runs' metrics by their labels, and what follows from it.

    The last run has no privacy. `trivial` has the metrics of a model that ignores its inputs.
    """
    names = [name for name in _METRICS if all(name in each for each in metrics.values())]
    lines = [" " * 12 + "".join(f"{name:>10}" for name in names)]
    for label, values in {**metrics, "no inputs": trivial}.items():
        cells = (f"{values[name]:>10.4g}" if name in values else " " * 10 for name in names)
        lines.append(f"{label:12}{''.join(cells)}".rstrip())
    lines.append("Each row is one run on the same held-out examples. The noise differs from run to run.")

    if (name := next((name for name in names if name != "rmse"), None)) is None:
        return lines
    gains = {label: values[name] - trivial.get(name, 0) for label, values in metrics.items()}
    _, whole_gain = gains.popitem()
    if whole_gain < 0.05:
        lines.append("Even without privacy, the inputs hardly predict the target, so these rows cannot show the price.")
    elif poor := [label for label, gain in gains.items() if gain < _ENOUGH * whole_gain]:
        lines.append(
            f"Too few rows for {', '.join(poor)}: the model keeps less than {_ENOUGH:.0%} of the gain in {name} over "
            "no inputs. More rows, fewer columns or shared noise help."
        )
    return lines
