"""Runs an experiment's federation with several seeds, and formats the results."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from functools import reduce
from pathlib import Path
from statistics import mean
from tempfile import TemporaryDirectory
from typing import Any

import httpx

from metisfl.api import RoundDocument
from metisfl_learner import Learner
from metisfl_learner.user_code.worker import Worker
from tests.support import in_process

ROOT = Path(__file__).parents[2]
LIMIT_SECONDS = 600.0

Settings = Mapping[str, Any]
"""Values in the spec of a Federation, by their paths."""

Rounds = Sequence[RoundDocument]


def _federation(sites: int, rounds: int, settings: Settings) -> dict[str, Any]:
    document = in_process.federation(sites, rounds)
    for path, value in settings.items():
        *parents, name = path.split(".")
        reduce(lambda parent, key: parent.setdefault(key, {}), parents, document["spec"])[name] = value
    return document


def run(
    learner: type[Learner], sites: int, rounds: int, settings: Settings, seeds: Sequence[int] = (1, 2, 3)
) -> list[Rounds]:
    """Run a federation once for each seed, and return the rounds of each run.

    The real controller and real learners talk over loopback. They share this process, because starting their own
    processes would take longer than the training.
    """
    runs = []
    for seed in seeds:
        # Experiments also measure methods that diverge.
        document = _federation(sites, rounds, {"training.seed": seed, "accept": ["ModelDiverged"], **settings})
        with TemporaryDirectory(prefix="metisfl-experiment-") as folder:
            runs.append(asyncio.run(_serve(document, learner, sites, Path(folder))))
    return runs


async def _serve(document: Mapping[str, Any], learner: type[Learner], sites: int, folder: Path) -> Rounds:
    # The sites take turns in one thread, because random generators belong to the process.
    worker = Worker()
    async with in_process.controller(folder, document) as addresses:
        async with asyncio.TaskGroup() as sessions:
            for site in range(sites):
                sessions.create_task(in_process.learn(addresses["grpc"], site, learner, folder, worker=worker))
        async with httpx.AsyncClient(base_url=f"http://{addresses['http']}/v1", trust_env=False) as client:
            status = (await client.get("federation")).json()
            listed = (await client.get("rounds")).json()
    if status["state"] != "Complete":
        raise RuntimeError(f"the federation has not completed: {status['message']}")
    return [RoundDocument.model_validate(each) for each in listed]


def _accuracies(rounds: Rounds) -> dict[int, float]:
    """Return the accuracy in percent of each version that was evaluated."""
    return {each.version: 100 * found.value for each in rounds for found in each.metrics if found.name == "accuracy"}


def accuracy_cell(runs: Sequence[Rounds], version: int) -> str:
    """Format the mean accuracy of a version over the runs, and its range if there are several runs."""
    values = [_accuracies(rounds)[version] for rounds in runs]
    if len(values) == 1:
        return f"{values[0]:.1f}"
    return f"{mean(values):.1f} ({min(values):.1f}–{max(values):.1f})"


def print_head(titles: Sequence[str]) -> None:
    print_row(titles)
    print("|---" * len(titles) + "|")


def print_row(cells: Iterable[str]) -> None:
    print(f"| {' | '.join(cells)} |", flush=True)
