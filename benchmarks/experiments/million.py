"""python -m benchmarks.experiments.million: time and memory of `metisfl simulate` with examples/phones. Linux only."""

from __future__ import annotations

import json
import resource
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import click
import yaml

from benchmarks.experiments.runs import LIMIT_SECONDS, ROOT
from metisfl_bench.memory import peak_bytes

EXAMPLE = ROOT / "examples" / "phones"
POLL_SECONDS = 0.1


def peaks_below(pid: int) -> dict[int, int]:
    """The largest resident memory so far of a process and of its descendants, in bytes by process id."""
    peaks = {}
    with suppress(OSError):  # it has just ended
        peaks[pid] = peak_bytes(pid)
        for children in Path(f"/proc/{pid}/task").glob("*/children"):
            for child in children.read_text().split():
                peaks |= peaks_below(int(child))
    return peaks


def memory_until_end(process: subprocess.Popen[bytes]) -> int:
    """The sum of the peaks of all processes, in bytes. That is at least what they have used at any one time."""
    peaks: dict[int, int] = {}
    deadline = time.monotonic() + LIMIT_SECONDS
    while process.poll() is None:
        if time.monotonic() > deadline:
            process.terminate()
            raise click.ClickException(f"the simulation has not ended after {LIMIT_SECONDS:g} s")
        peaks |= peaks_below(process.pid)
        time.sleep(POLL_SECONDS)
    if process.returncode:
        raise click.ClickException(f"the simulation has ended with status {process.returncode}")
    return sum(peaks.values())


@click.command()
@click.option("--clients", default=1_000_000, show_default=True)
@click.option("--rounds", default=100, show_default=True)
@click.option("--training", is_flag=True, help="Train the example's model.")
def main(clients: int, rounds: int, training: bool) -> None:
    """Measure the whole command, with its start and its report. A round uses 1,000 of 1,300 tasks."""
    population = yaml.safe_load((EXAMPLE / "population.yaml").read_text())
    population["groups"][0]["clients"] = clients
    with TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "population.yaml").write_text(yaml.safe_dump(population))
        command = [sys.executable, "-m", "metisfl", "simulate", str(EXAMPLE / "federation.yaml"), "--json"]
        command += ["--population", "population.yaml", "--output", "out", "--set", f"termination.maxRounds={rounds}"]
        if not training:
            command.append("--no-training")
        began = time.monotonic()
        with (folder / "result.json").open("wb") as file, subprocess.Popen(command, cwd=folder, stdout=file) as process:
            memory = memory_until_end(process)
        seconds = time.monotonic() - began
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        result = json.loads((folder / "result.json").read_text())
    accuracy = f", accuracy {result['metrics']['accuracy']:.3f}" if training else ""
    click.echo(
        f"{clients:,} clients, {result['rounds']} rounds, {result['simulation']['tasks']:,} tasks: {seconds:.1f} s, "
        f"{usage.ru_utime + usage.ru_stime:.1f} CPU seconds, {memory / 2**20:.0f} MiB{accuracy}"
    )


if __name__ == "__main__":
    main()
