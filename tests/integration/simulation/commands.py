"""Runs `metisfl simulate` and `metisfl run` in a folder with the learner of these tests."""

import json
import shutil
import sqlite3
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from tests.support import commands
from tests.support.waiting import HANG_SECONDS

STATEFUL = {
    "aggregation": {"rule": "Scaffold", "deterministic": True, "serverOptimizer": {"type": "Momentum"}},
    "transport": {"codec": "TopK", "topK": {"fraction": "0.5"}},
    "selection": {"type": "Random", "random": {"fraction": "0.6"}, "minLearners": 5},
}
"""A federation with state at the controller and at the clients."""


@dataclass(frozen=True)
class Project:
    folder: Path
    forked: bool
    """See `tests.support.commands`."""

    @classmethod
    def create(
        cls, folder: Path, population: dict[str, Any] | None = None, *, forked: bool = True, **spec: Any
    ) -> Project:
        """Five learners and four rounds, unless `spec` says otherwise."""
        shutil.copy(Path(__file__).with_name("clients.py"), folder)
        spec = {
            "learner": {"entrypoint": "clients:Client", "parameters": spec.pop("parameters", {})},
            "learnerGroups": [{"name": "a", "replicas": 5}],
            "training": {"batchSize": 10},
            "termination": {"maxRounds": 4},
            **spec,
        }
        head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "test"}}
        (folder / "federation.yaml").write_text(yaml.safe_dump(head | {"spec": spec}))
        if population is not None:
            (folder / "population.yaml").write_text(yaml.safe_dump(population))
        return cls(folder, forked)

    def start(self, output: str, *options: str, command: str = "simulate") -> commands.Command:
        """One command runs at a time."""
        if (self.folder / "population.yaml").exists():
            options = (*options, "--population", "population.yaml")
        for file in self._streams:
            file.unlink(missing_ok=True)
        arguments = [command, "federation.yaml", "--output", output, "--json", *options]
        return commands.start(arguments, self.folder, *self._streams, forked=self.forked)

    def finish(self, process: commands.Command, status: int = 0) -> dict[str, Any]:
        """The JSON result, and the other output as "text"."""
        try:
            process.wait(HANG_SECONDS)
        finally:
            process.kill()
            process.wait()
        out, text = (file.read_text() for file in self._streams)
        assert process.returncode == status, out + text
        return json.loads(out or "{}") | {"text": text}

    @property
    def _streams(self) -> tuple[Path, Path]:
        return self.folder / "stdout", self.folder / "stderr"

    def simulate(self, output: str, *options: str, status: int = 0) -> dict[str, Any]:
        return self.finish(self.start(output, *options), status)

    def query(self, output: str, sql: str) -> list[Any]:
        with closing(sqlite3.connect(self.folder / output / "history.sqlite")) as history:
            return history.execute(sql).fetchall()

    def bits(self, output: str) -> Any:
        """All versions, who contributed to them, and the published file."""
        return (
            self.query(output, "SELECT version, sha256 FROM versions ORDER BY version"),
            self.query(output, "SELECT round, learner, standing, examples, batches FROM participants ORDER BY 1, 2"),
            (self.folder / output / "model.safetensors").read_bytes(),
        )
