"""Times many short runs: python -m benchmarks.experiments.simulators.sweeps [--pfl]

Each run trains the perceptron of `work` with another seed. `metisfl sweep` does all of them, and the others are shell
loops. The runs of a loop are alike and independent, so only the last few are timed, and their time is scaled up. The
sweep's models must equal those of these runs of `simulate`.
"""

import json
import os
import resource
import subprocess
import sys
import time
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

import click

from benchmarks.compare.environments import ROOT, torchrun
from benchmarks.compare.isolation import in_namespace, offline_settings
from benchmarks.compare.output import tell
from benchmarks.experiments.simulators.sizes import BATCH, LEARNING_RATE, Sizes
from metisfl.host.platforms import usable_processors

CLIENTS = 10
ROUNDS = 10
LIMIT_SECONDS = 1200.0
METISFL = str(Path(sys.executable).with_name("metisfl"))

FEDERATION = {
    "apiVersion": "metisfl.dev/v1alpha1",
    "kind": "Federation",
    "metadata": {"name": "short"},
    "spec": {
        "learner": {"entrypoint": f"{__package__}.learners:Client"},
        "learnerGroups": [{"name": "clients", "replicas": CLIENTS}],
        "training": {"batchSize": BATCH, "learningRate": str(LEARNING_RATE)},
        "termination": {"maxRounds": ROUNDS},
    },
}


def timed(commands: list[list[str]], folder: Path, workers: int, settings: dict[str, str]) -> tuple[float, float]:
    """Run the commands in turn, and return their seconds and the CPU seconds of all their processes."""
    sizes = Sizes(CLIENTS, CLIENTS, ROUNDS, workers, parameters=0)
    path = os.pathsep.join(filter(None, [str(ROOT), os.environ.get("PYTHONPATH")]))
    environment = os.environ | sizes.variables(folder / "rounds.json") | settings
    environment |= {"PYTHONPATH": path, "OMP_NUM_THREADS": "1"}
    used_before, began = cpu_seconds(), time.monotonic()
    for command in commands:
        done = subprocess.run(
            command, cwd=folder, env=environment, capture_output=True, text=True, timeout=LIMIT_SECONDS, check=False
        )
        if done.returncode:
            raise click.ClickException(f"{' '.join(command)} has failed:\n{done.stdout}{done.stderr}")
    return time.monotonic() - began, cpu_seconds() - used_before


def cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(runs: int, sample: int, pfl: str | None) -> dict[str, tuple[float, float]]:
    """Return the times of each way to do the runs. The loops only do `sample` of them."""
    seeds = range(1, runs + 1)[-sample:]
    workers = usable_processors()
    with TemporaryDirectory() as name, offline_settings() as offline:
        folder = Path(name)
        (folder / "federation.yaml").write_text(json.dumps(FEDERATION))
        sweep = [METISFL, "sweep", ".", "--seeds", str(runs), "--output", "sweep"]
        loop = [[METISFL, "simulate", ".", "--set", f"training.seed={seed}", "--output", str(seed)] for seed in seeds]
        of_sweep = timed([sweep], folder, workers, {})
        times = {"a loop over `metisfl simulate`": timed(loop, folder, workers, {})}
        for seed in seeds:
            files = (folder / run / "model.safetensors" for run in (str(seed), f"sweep/federated/seed-{seed}"))
            if len({file.read_bytes() for file in files}) > 1:
                raise click.ClickException(f"with seed {seed}, the sweep and the simulation have different models")

        if pfl:
            module = ["-m", f"{__package__}.with_pfl"]
            alone = [in_namespace(pfl, *module)] * len(seeds)
            together = [in_namespace(pfl, *torchrun(workers), *module)] * len(seeds)
            times["a loop over pfl-research, one process"] = timed(alone, folder, 1, offline)
            times["a loop over pfl-research, all cores"] = timed(together, folder, workers, offline)
    scale = runs / len(seeds)
    return {"`metisfl sweep`": of_sweep} | {way: (scale * wall, scale * cpu) for way, (wall, cpu) in times.items()}


@click.command()
@click.option("--pfl", is_flag=True, help="Also time pfl-research, which is installed as for benchmarks.compare.")
@click.option("--pfl-python", metavar="PYTHON", help="Instead, use this interpreter, which has pfl and torch.")
@click.option("--runs", default=24, show_default=True)
@click.option("--sample", default=1, show_default=True, help="The number of runs that each loop really does.")
@click.option("--repeats", default=3, show_default=True, help="Of each way, in turn. The median hides cold caches.")
def main(pfl: bool, pfl_python: str | None, runs: int, sample: int, repeats: int) -> None:
    """Print the times as a table in Markdown."""
    if pfl and not pfl_python:
        from benchmarks.compare.training.systems import Peer, installed

        system = installed("pfl", tell)
        assert isinstance(system, Peer)
        pfl_python = str(system.python)
    repeated = [measure(runs, sample, pfl_python) for _ in range(repeats)]
    click.echo(f"| {runs} runs | time | CPU time |\n|---|--:|--:|")
    for way in repeated[0]:
        seconds, cpu = map(median, zip(*(times[way] for times in repeated), strict=True))
        click.echo(f"| {way} | {seconds:.1f} s | {cpu:.1f} s |")


if __name__ == "__main__":
    main()
