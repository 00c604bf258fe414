"""Run cases with three seeds each, and print the table's rows."""

from __future__ import annotations

import os
from collections.abc import Sequence
from importlib import import_module
from pathlib import Path
from statistics import mean
from typing import Any

import click

from benchmarks.experiments.runs import run

CASES = (
    "digits_cnn",
    "digits_bfloat16",
    "diabetes",
    "digits_loader",
    "digits_hugging_face",
    "lora",
    "digits_keras",
    "digits_jax",
    "digits_sklearn",
)
IN_OTHER_ENVIRONMENTS = ("digits_flower",)
FEDERATION = Path(__file__).with_name("federation.yaml")


def compare(case: Any, seed: int) -> tuple[float, float]:
    """A case's metric after central and after federated training, in %. Both see each example equally often."""
    settings = {
        "learner.entrypoint": f"{case.__name__}:Site",
        "learner.parameters.seed": str(seed),
        "termination.maxRounds": "12",
        "training.epochs": "5",
        **getattr(case, "SPEC", {}),
    }
    epochs = int(settings["termination.maxRounds"]) * int(settings["training.epochs"])
    trace = run(FEDERATION, settings, getattr(case, "METRIC", "accuracy"))
    return 100 * case.central(seed, epochs), 100 * trace.last


def row(case: Any, central: Sequence[float], federated: Sequence[float]) -> str:
    title = (case.__doc__ or "").partition("\n")[0].removesuffix(".")
    cells = [f"{mean(each):.1f} ({min(each):.1f} … {max(each):.1f})" for each in (central, federated)]
    return f"| {title} | {' | '.join(cells)} |"


@click.command()
@click.argument("cases", nargs=-1, type=click.Choice(CASES + IN_OTHER_ENVIRONMENTS), metavar="[CASE …]")
@click.option("--seed", "seeds", type=int, multiple=True, default=(0, 1, 2), show_default=True)
def main(cases: Sequence[str], seeds: Sequence[int]) -> None:
    # For central training, before its framework is imported: models this small are slower with more threads.
    os.environ["OMP_NUM_THREADS"] = "1"
    click.echo("| | central | federated |\n|---|---|---|")
    for name in cases or CASES:
        case = import_module(f"{__package__}.{name}")
        central = []
        federated = []
        for seed in seeds:
            of_central, of_federated = compare(case, seed)
            central.append(of_central)
            federated.append(of_federated)
            click.echo(f"{name}, seed {seed}: central {of_central:.2f}, federated {of_federated:.2f}", err=True)
        click.echo(row(case, central, federated))


if __name__ == "__main__":
    main()
