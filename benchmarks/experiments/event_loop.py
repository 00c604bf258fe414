"""How much of the controller's CPU time its event loop takes: python -m benchmarks.experiments.event_loop

That thread limits the rate on any number of cores. The runs have the default set-up, with mutual TLS and stored
versions, and learners that do not train. gRPC encrypts in its own threads in one run, and on the loop in the next.

The controller's threads also share the interpreter's lock, so the time for which they hold it is a second limit.
"""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import click
import numpy as np
import psutil

from benchmarks.experiments.runs import LIMIT_SECONDS, ROOT
from metisfl_bench.memory import peak_bytes
from metisfl_learner import Evaluation, Learner, LearnerContext, TrainingResult, TrainingTask, Weights

WARM_UP_ROUNDS = 3
SAMPLES_PER_SECOND = 200
SETTINGS = {"encryption in gRPC's threads": {}, "encryption on the loop": {"GRPC_EXPERIMENTS": ""}}


class Idle(Learner):
    """Sends back nearly what it gets."""

    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context)
        self.train_examples = 100
        self.test_examples = 0

    def initial_weights(self) -> Weights:
        return {"w": np.random.default_rng(0).standard_normal(int(self.context.parameters["size"]), np.float32)}

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        return TrainingResult({"w": weights["w"] * np.float32(0.99)}, examples=100)

    def evaluate(self, weights: Weights) -> Evaluation:
        return Evaluation(0, {})


def measure(learners: int, parameters: int, rounds: int, variables: dict[str, str]) -> list[float]:
    """For each round: seconds, and CPU seconds of the controller and of its event loop. Then its peak memory in MB."""
    with _running(learners, parameters, rounds, variables) as (run, folder):
        before = _clocks(_controller_after(run, folder, WARM_UP_ROUNDS))
        controller = _controller_after(run, folder, WARM_UP_ROUNDS + rounds)
        each = [(now - then) / rounds for now, then in zip(_clocks(controller), before, strict=True)]
        return [*each, peak_bytes(controller.pid) / 1e6]


def measure_lock(learners: int, parameters: int, rounds: int, py_spy: str) -> float:
    """Seconds of a round in which a thread of the controller holds the interpreter's lock.

    A thread that is preempted keeps the lock, which would not happen with enough cores. So the controller's threads get
    a real-time priority, at which only the sampler preempts them. That needs root.
    """
    with _running(learners, parameters, rounds, {}) as (run, folder):
        controller = _controller_after(run, folder, WARM_UP_ROUNDS)
        for thread in controller.threads():
            os.sched_setscheduler(thread.id, os.SCHED_FIFO, os.sched_param(1))
        options = ["--gil", "--idle", "--nonblocking", "--format", "raw", "--output", "samples"]
        command = [py_spy, "record", *options, "--rate", str(SAMPLES_PER_SECOND), "--pid", str(controller.pid)]
        command = ["chrt", "--fifo", "2", *command]
        with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as sampler:
            try:
                _controller_after(run, folder, WARM_UP_ROUNDS + rounds)
            finally:
                sampler.send_signal(signal.SIGINT)
            output = sampler.communicate(timeout=LIMIT_SECONDS)[0]
    if (counts := re.search(r"Samples: (\d+) Errors: (\d+)", output)) is None:
        raise click.ClickException(f"py-spy has taken no samples: {output}")
    # A sample fails if a stack changes while it is read, and then a thread holds the lock, too.
    return sum(map(int, counts.groups())) / SAMPLES_PER_SECOND / rounds


@contextmanager
def _running(
    learners: int, parameters: int, rounds: int, variables: dict[str, str]
) -> Iterator[tuple[psutil.Popen, Path]]:
    spec = {
        "learner": {"entrypoint": f"{__package__}.event_loop:Idle", "parameters": {"size": str(parameters)}},
        "learnerGroups": [{"name": "sites", "replicas": learners}],
        "termination": {"maxRounds": WARM_UP_ROUNDS + rounds + 100},
    }
    federation = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "a"}, "spec": spec}
    with TemporaryDirectory() as folder:
        Path(folder, "federation.yaml").write_text(json.dumps(federation))
        command = [sys.executable, "-m", "metisfl", "run", "federation.yaml", "--output", "run", "--no-progress"]
        environment = os.environ | variables | {"PYTHONPATH": str(ROOT)}
        run = psutil.Popen(command, cwd=folder, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            yield run, Path(folder)
        finally:
            run.terminate()
            run.wait(LIMIT_SECONDS)


def _controller_after(run: psutil.Popen, folder: Path, version: int) -> psutil.Process:
    deadline = time.monotonic() + LIMIT_SECONDS
    while not (folder / f"run/models/v{version:06}.safetensors").exists():
        if run.poll() is not None or time.monotonic() > deadline:
            raise click.ClickException(f"the run did not reach version {version}")
        time.sleep(0.02)
    return next(child for child in run.children() if "metisfl_controller" in child.cmdline())


def _clocks(controller: psutil.Process) -> tuple[float, float, float]:
    loop = next(thread for thread in controller.threads() if thread.id == controller.pid)
    return time.monotonic(), sum(controller.cpu_times()[:2]), loop.user_time + loop.system_time


@click.command()
@click.option("--learners", default=10, show_default=True)
@click.option("--parameters", default=10_000_000, show_default=True)
@click.option("--rounds", default=10, show_default=True)
@click.option("--runs", default=3, show_default=True, help="Of each setting, in turn. The median is shown.")
@click.option("--py-spy", metavar="PROGRAM", help="Also sample the interpreter's lock with it, in further runs.")
def main(learners: int, parameters: int, rounds: int, runs: int, py_spy: str | None) -> None:
    """Measure the controller's threads. Linux only."""
    found: dict[str, list[list[float]]] = {name: [] for name in SETTINGS}
    for run in range(1, runs + 1):
        for name, variables in SETTINGS.items():
            found[name].append(measure(learners, parameters, rounds, variables))
            click.echo(f"run {run} of {runs}, {name}: {found[name][-1][0]:.2f} s for a round", err=True)
    gigabits = 2 * 32 * learners * parameters / 1e9
    for name, figures in found.items():
        seconds, whole, loop, memory = np.median(figures, axis=0)
        click.echo(
            f"{name}: round {seconds:.2f} s, controller {whole:.2f} CPU s and {memory:.0f} MB; "
            f"the event loop takes {1000 * loop / learners:.2f} ms for each learner, "
            f"has a share of {loop / whole:.2f}, and allows {gigabits / loop:.1f} Gbit/s"
        )
    if py_spy:
        held = np.median([measure_lock(learners, parameters, rounds, py_spy) for _ in range(runs)])
        click.echo(f"the interpreter's lock is held for {held:.2f} s a round, and allows {gigabits / held:.1f} Gbit/s")


if __name__ == "__main__":
    main()
