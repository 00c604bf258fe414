"""A coordinator with `metisfl run --listen`, and sites that join it with `metisfl join`, all on loopback."""

from __future__ import annotations

import hashlib
import json
import socket
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from safetensors.numpy import load_file

from metisfl.code_digest import code_of
from tests import commands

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
FROZEN = """
    def frozen_weights(self):
        return {"base": np.arange(5, dtype=np.float32)}

    def load_frozen_weights(self, weights):
        pass
"""
STALE = LEARNER.replace("SCALE = 1.0", "SCALE = 0.01")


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
        spec = {"termination": {"maxRounds": 2}, "learnerGroups": groups, **spec}
        document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "s"}, "spec": spec}
        (self.root / "federation.yaml").write_text(json.dumps(document))
        (self.root / "log").write_text("")
        process = self._start(self.root, "run", "federation.yaml", "--output", "out", *options)
        self.until(lambda: f"group {sites[-1]} runs elsewhere" in self.log() or process.poll() is not None)
        assert process.poll() is None, self.log()
        return process

    def join(self, site: str, *options: str, code: str | None = LEARNER) -> commands.Command:
        folder = self.root / site
        folder.mkdir(exist_ok=True)
        if code is not None:
            (folder / "learner.py").write_text(code)
        bundle = self.output / "bundles" / f"{site}.yaml"
        return self._start(folder, "join", str(bundle), "--state-dir", "state", "--output", "results", *options)

    def until(self, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + 120
        while not condition():
            assert time.monotonic() < deadline, self.log()
            time.sleep(0.1)

    def log(self, site: str = "") -> str:
        return (self.root / site / "log").read_text()

    def document(self) -> dict[str, Any]:
        address = json.loads((self.output / "endpoints.json").read_text())["http"]
        assert address.startswith("127.0.0.1:")
        headers = {"Authorization": f"Bearer {(self.output / 'api-token').read_text()}"}
        request = urllib.request.Request(f"http://{address}/v1/federation", headers=headers)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as response:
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
        process.wait(60)


def sha256(file: Path) -> str:
    return hashlib.sha256(file.read_bytes()).hexdigest()


LOSSY = {
    "transport": {"codec": "Int8"},
    "selection": {"type": "Random", "random": {"fraction": "0.5"}},
    "termination": {"maxRounds": 9, "targetMetric": {"name": "loss", "atMost": "0.1"}},
}
CKKS = {"privacy": {"secureAggregation": {"type": "Ckks"}}}


@pytest.mark.parametrize(
    ("spec", "code", "options"),
    [
        pytest.param(LOSSY, LEARNER + FROZEN, (), id="frozen-codec-selection-target"),
        pytest.param(
            CKKS, LEARNER.replace("300_000", "30"), ("--key", "../out-model.key"), id="ckks", marks=pytest.mark.slow
        ),
        pytest.param(
            {"learner": {"sameCode": True}}, LEARNER, ("--aggregate", "1"), id="aggregators", marks=pytest.mark.slow
        ),
    ],
)
def test_every_site_stores_the_coordinators_model(study: Study, spec: dict, code: str, options: tuple) -> None:
    if spec is CKKS:
        pytest.importorskip("_sealapi_cpp")  # Importing `tenseal` can abort this process.
    names = "abc" if spec is CKKS else "ab"
    run = study.run(names, code=code, **spec)
    sites = {site: study.join(site, *options, code=code) for site in names}
    assert run.wait(180) == 0, study.log()
    expected = study.output / "model.safetensors"
    assert load_file(expected)["mean"][0] == pytest.approx(2.74, abs=0.05)
    assert ("base" in load_file(expected)) == (spec is LOSSY)
    assert not {"CodeDiffers", "ModelNotReceived"} & study.warnings().keys()
    digests = {learner["codeSha256"] for learner in study.read("out/summary.json")["document"]["learners"]}
    assert digests == {code_of("learner:Mean", [study.root]).sha256}
    for site, process in sites.items():
        assert process.wait(90) == 0, study.log(site)
        assert [sha256(file) for file in (study.root / site / "results").iterdir()] == [sha256(expected)]
        assert study.ledger(site, "published")[0]["sha256"] == sha256(expected)
        assert study.read(f"{site}/state/outcome.json")["outcome"] == "Complete"


def test_other_code_is_a_warning_and_the_model_can_be_withheld(study: Study) -> None:
    run = study.run("ab", learner={"withholdModel": True}, output={"url": f"file://{study.root}/models"})
    sites = [study.join("a"), study.join("b", code=STALE)]
    assert [process.wait(120) for process in (run, *sites)] == [0, 0, 0], study.log()
    digests = {f"{site}-0": study.ledger(site, "code")[0]["sha256"] for site in "ab"}
    for learner, digest in digests.items():
        assert f"{digest[:10]} at {learner}" in study.warnings()["CodeDiffers"]
    (lineage,) = (study.root / "models").glob("*/lineage.json")
    assert {each["learner"]: each["sha256"] for each in json.loads(lineage.read_text())["learnerCode"]} == digests
    assert not list((study.root / "a" / "results").iterdir())
    assert "learner.withholdModel" in study.read("a/state/outcome.json")["message"]


def test_the_coordinator_sees_the_state_of_each_site(study: Study) -> None:
    broken = LEARNER.replace(
        "super().__init__(context)", 'super().__init__(context); {"ok": 0}[context.parameters["key"]]'
    )
    study.run("abcdefg", code=broken, learner={"sameCode": True, "parameters": {"key": "ok"}})
    paused = study.join("a", code=broken)
    (study.root / "policy.yaml").write_text(
        "{apiVersion: metisfl.dev/v1alpha1, kind: SitePolicy, spec: {entrypoints: ['other:Class']}}"
    )
    ending = {
        "b": study.join("b", "--decline", code="raise SystemExit('imported')"),
        "c": study.join("c", code=STALE),
        "d": study.join("d", "-p", "key=record-4711", code=broken),
        "e": study.join("e", "--policy", "../policy.yaml", code=broken),
        "f": study.join("f", code=None),
    }
    assert [process.wait(120) for process in ending.values()] == [0, 5, 3, 8, 3]
    study.until(lambda: study.states().get("a") == "Waiting")
    (study.root / "a" / "state" / "leaving").write_text("Paused\n")
    paused.terminate()
    assert paused.wait(60) == 0

    states = ["Paused", "Declined", "Refused", "Failed", "Refused", "Failed"]
    assert study.states() == dict(zip("abcdef", states, strict=True))
    outcomes = [study.read(f"{site}/state/outcome.json")["outcome"] for site in "abcdef"]
    assert outcomes == ["Stopped", "Stopped", "Refused", "Error", "Refused", "Error"]
    document = study.document()
    messages = {learner["group"]: learner["message"] for learner in document["learners"]}
    assert document["notJoined"] == ["g"]
    assert "a-0 has paused, b-0 has declined; selection.minLearners" in document["message"]
    assert "learner.sameCode" in messages["c"]
    assert messages["d"].endswith("raised in learner.py, line 12")
    assert "record-4711" not in json.dumps(document)
    assert "spec.entrypoints" in messages["e"]
    assert "in the current folder or on PYTHONPATH" in study.log("f")
    assert study.ledger("d", "leave")[-1]["message"] == messages["d"]
    assert [study.ledger(site, "leave")[-1]["reason"] for site in "ab"] == ["Paused", "Declined"]
    study.until(lambda: "a-0: paused" in study.log())
    assert "b-0: declined" in study.log()


def test_a_resumed_run_keeps_its_address_and_notices_changed_code(study: Study) -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    address = ("--listen", f"127.0.0.1:{port}", "--endpoint", f"localhost:{port}")
    spec = {"termination": {"maxRounds": 10_000}}
    run = study.run("a", *address, **spec)
    site = study.join("a", "-p", "seconds=0.2")
    study.until(lambda: study.document()["committedRounds"])
    run.terminate()
    run.wait(60)

    study.run("a", "--resume", **spec)
    assert yaml.safe_load((study.output / "bundles" / "a.yaml").read_text())["spec"]["endpoint"] == f"localhost:{port}"
    before = study.document()["committedRounds"]
    study.until(lambda: study.document()["committedRounds"] > before)
    assert "CodeChanged" not in json.dumps(study.document()["warnings"])
    site.terminate()
    site.wait(60)
    study.join("a", "-p", "seconds=0.2", code=STALE)
    study.until(lambda: "CodeChanged" in json.dumps(study.document()["warnings"]))
