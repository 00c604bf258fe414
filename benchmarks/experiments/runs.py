"""Real runs, as a user would start them."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from metisfl_driver.local.results.record import RunRecord

ROOT = Path(__file__).parents[2]
LIMIT_SECONDS = 600.0


@dataclass(frozen=True)
class Trace:
    """How a run went: one metric of every version that was evaluated, and the wall-clock time of the rounds."""

    values: Mapping[int, float]
    seconds: Mapping[int, float]
    """For each version, the seconds from the beginning of the first round to the end of the one that made it."""

    @property
    def last(self) -> float:
        return self.values[max(self.values)]


def run(
    file: Path,
    overrides: Mapping[str, str],
    metric: str = "accuracy",
    *,
    simulate: bool = False,
    population: Path | None = None,
) -> Trace:
    """One metric of a run: see `record_of`."""
    return _trace(record_of(file, overrides, simulate=simulate, population=population), metric)


def record_of(
    file: Path, overrides: Mapping[str, str], *, simulate: bool = False, population: Path | None = None
) -> RunRecord:
    """Run a Federation file to its end, with `--set` for each override. Entrypoints may be modules of this repository.
    With `simulate` or a `population` file, the times are simulated. Raises RuntimeError when it fails."""
    verb = "simulate" if simulate or population else "run"
    search_path = [str(ROOT)]
    if inherited := os.environ.get("PYTHONPATH"):
        search_path.append(inherited)
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(search_path)}
    with tempfile.TemporaryDirectory(prefix="metisfl-experiment-") as name:
        output = Path(name) / "run"
        command = [sys.executable, "-m", "metisfl", verb, str(file), "--output", str(output), "--no-progress"]
        if population:
            command += ["--population", str(population), "--workers", "1"]
        for path, value in overrides.items():
            command += ["--set", f"{path}={value}"]
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=LIMIT_SECONDS, check=False, env=environment
        )
        if done.returncode:
            raise RuntimeError(f"{' '.join(command)} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
        return RunRecord.model_validate_json((output / "summary.json").read_text())


def _trace(record: RunRecord, metric: str) -> Trace:
    values = {each.version: found.value for each in record.rounds for found in each.metrics if found.name == metric}
    began = min((each.started_at for each in record.rounds), default=record.created_at)
    return Trace(values, {each.version: (each.ended_at - began).total_seconds() for each in record.rounds})
