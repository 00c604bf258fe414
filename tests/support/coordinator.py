"""A study with external sites, which a coordinator runs on this machine."""

import json
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support import commands
from tests.support.no_masks import declining_masks
from tests.support.waiting import HANG_SECONDS, eventually

LEARNER = """\
import time

import numpy as np

from metisfl_learner import Evaluation, Learner, TrainingResult

SCALE = 1.0


class Mean(Learner):
    def __init__(self, context):
        super().__init__(context)
        self.train_examples = self.test_examples = 100

    def initial_weights(self):
        return {"mean": np.zeros(300_000, np.float32)}

    def train(self, weights, task):
        time.sleep(self.context.number("seconds", 0))
        return TrainingResult({"mean": weights["mean"] + np.float32(1.37 * SCALE)}, examples=100)

    def evaluate(self, weights):
        return Evaluation(100, {"loss": float(abs(weights["mean"][0] - 2.74))})
"""


class Study:
    def __init__(self, root: Path) -> None:
        self.root, self.output = root, root / "out"
        self.processes: list[commands.Command] = []

    def _start(self, folder: Path, *arguments: str) -> commands.Command:
        environment = {"XDG_STATE_HOME": str(self.root / "xdg"), "no_proxy": "127.0.0.1,localhost"}
        self.processes.append(commands.start(arguments, folder, folder / "log", environment=environment))
        return self.processes[-1]

    def run(self, sites: str, *options: str, code: str = LEARNER, **spec: Any) -> commands.Command:
        (self.root / "learner.py").write_text(code)
        spec["learner"] = {"entrypoint": "learner:Mean", **spec.get("learner", {})}
        groups = [{"name": site, "external": True, "maxLearners": 1} for site in sites]
        spec = declining_masks({"termination": {"maxRounds": 2}, "learnerGroups": groups, **spec})
        document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "s"}, "spec": spec}
        (self.root / "federation.yaml").write_text(json.dumps(document))
        (self.root / "log").write_text("")
        self.coordinator = self._start(self.root, "run", "federation.yaml", "--output", "out", *options)
        self.until(lambda: f"group {sites[-1]} runs elsewhere" in self.log())
        return self.coordinator

    def join(self, site: str, *options: str, code: str | None = LEARNER, consents: bool = True) -> commands.Command:
        folder = self.root / site
        folder.mkdir(exist_ok=True)
        if code is not None:
            (folder / "learner.py").write_text(code)
        bundle = self.output / "bundles" / f"{site}.yaml"
        own = ("--state-dir", "state", "--output", "results", *(["--allow-plain-updates"] if consents else []))
        return self._start(folder, "join", str(bundle), *own, *options)

    def until(self, condition: Callable[[], object]) -> None:
        """Fails at once, with the coordinator's log, if the coordinator ends first."""
        eventually(condition, "the study gets to the next step", pause=0.1, needs=[self.coordinator], state=self.log)

    def log(self, site: str = "") -> str:
        return (self.root / site / "log").read_text()

    def document(self) -> dict[str, Any]:
        address = json.loads((self.output / "endpoints.json").read_text())["http"]
        assert address.startswith("127.0.0.1:")
        headers = {"Authorization": f"Bearer {(self.output / 'api-token').read_text()}"}
        request = urllib.request.Request(f"http://{address}/v1/federation", headers=headers)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
            request, timeout=HANG_SECONDS
        ) as response:
            return json.load(response)

    def states(self) -> dict[str, str]:
        return {learner["group"]: learner["state"] for learner in self.document()["learners"]}

    def warnings(self) -> dict[str, str]:
        return {each["reason"]: each["message"] for each in self.read("out/summary.json")["warnings"]}

    def read(self, file: str) -> Any:
        return json.loads((self.root / file).read_text())

    def ledger(self, site: str, kind: str) -> list[dict[str, Any]]:
        lines = (self.root / site / "state" / "ledger.jsonl").read_text().splitlines()
        return [entry for entry in map(json.loads, lines) if entry["kind"] == kind]


@pytest.fixture
def study(tmp_path: Path) -> Iterator[Study]:
    study = Study(tmp_path)
    yield study
    for process in study.processes:
        process.terminate()
    for process in study.processes:
        process.wait(HANG_SECONDS)
