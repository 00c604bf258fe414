"""Creates and trains the project of `metisfl new` in an experiment's folder."""

import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

import pandas as pd
from click.testing import CliRunner

from metisfl_cli.commands.new import new


def save_sites(folder: Path, tables: Iterable[pd.DataFrame]) -> list[str]:
    """Save each site's table, and return the options of `metisfl new` that name the files."""
    options = []
    for number, rows in enumerate(tables):
        file = folder / f"site{number}.csv"
        rows.to_csv(file, index=False)
        options.append(f"--data={file}")
    return options


def create_project(folder: Path, *options: str) -> str:
    """Create `project` in the folder, and return what `metisfl new` has printed. Raises RuntimeError if it fails."""
    created = CliRunner().invoke(new, [str(folder / "project"), *options], catch_exceptions=False)
    if created.exit_code:
        raise RuntimeError(created.output)
    return created.output


def train_project(folder: Path, *settings: str) -> Path:
    """Run the folder's project with `settings` for `--set`, and return the run. Raises RuntimeError if it fails."""
    command = [sys.executable, "-m", "metisfl", "run", "project", "--output", "trained"]
    command += [f"--set={setting}" for setting in settings]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(done.stdout + done.stderr)
    return folder / "trained"
