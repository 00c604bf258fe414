"""Runs a project's commands in new interpreters, because a fork cannot choose its GPUs."""

import json
import sqlite3
from contextlib import closing
from pathlib import Path

import numpy as np
import yaml

import metisfl
from tests.support import commands

ROOT = Path(__file__).parents[2]


class Project:
    """The project `project` in a folder, which also gets the outputs of its commands."""

    def __init__(self, folder):
        self.folder = folder
        self.file = folder / "project" / "federation.yaml"

    def metisfl(self, *arguments, gpu=True):
        environment = {} if gpu else {"CUDA_VISIBLE_DEVICES": ""}
        done = commands.run(arguments, self.folder, seconds=300, forked=False, environment=environment)
        output = done.stdout + done.stderr
        print("$ metisfl", *arguments, f"\n{output}")
        assert done.returncode == 0, self.logs()
        return output

    def logs(self, run="*"):
        return "\n".join(f"--- {log}\n{log.read_text()[-3000:]}" for log in self.folder.glob(f"{run}/logs/*.log"))

    def edit(self, change):
        document = yaml.safe_load(self.file.read_text())
        change(document["spec"])
        self.file.write_text(yaml.safe_dump(document))

    def run(self, output, rounds, *, command="run", gpu=True):
        self.metisfl(command, self.file, "--output", output, *_until(rounds), gpu=gpu)

    def resume(self, output, rounds):
        self.metisfl("resume", f"./{output}", *_until(rounds))

    def warnings(self, run):
        return json.loads((self.folder / run / "summary.json").read_text())["warnings"]

    def model(self, run, version):
        """All values of a version, as one vector."""
        with closing(sqlite3.connect(self.folder / run / "history.sqlite")) as history:
            (file,) = history.execute("SELECT file FROM versions WHERE version = ?", [version]).fetchone()
        weights = metisfl.read_model(self.folder / run / "models" / Path(file).name)
        return np.concatenate([weights[name].astype(np.float64).ravel() for name in sorted(weights)])

    def deviation(self, run, reference, version):
        """The distance between two runs' models, as a share of the way that the reference has come."""
        expected = self.model(reference, version)
        found = np.linalg.norm(self.model(run, version) - expected) / np.linalg.norm(
            expected - self.model(reference, 0)
        )
        print(f"{run} deviates from {reference} by {found:.2g}")
        return found


def _until(rounds):
    return "--set", f"termination.maxRounds={rounds}", "--set", "controller.keepVersions=100"
