"""A coordinator with `metisfl run --listen`, and sites that join it with `metisfl join`, all on loopback."""

import hashlib
import json
import re
import shutil
from pathlib import Path

import pytest
import yaml
from safetensors.numpy import load_file

from metisfl.spec.studies import ENTRYPOINT
from metisfl.user_code.code_digest import code_of
from tests.support.coordinator import (
    LEARNER,
    Study,
)
from tests.support.loopback import free_port
from tests.support.waiting import HANG_SECONDS, all_succeed

FROZEN = """
    def frozen_weights(self):
        return {"base": np.arange(5, dtype=np.float32)}

    def load_frozen_weights(self, weights):
        pass
"""
STALE = LEARNER.replace("SCALE = 1.0", "SCALE = 0.01")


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
    assert run.wait(HANG_SECONDS) == 0, study.log()
    expected = study.output / "model.safetensors"
    assert load_file(expected)["mean"][0] == pytest.approx(2.74, abs=0.05)
    assert ("base" in load_file(expected)) == (spec is LOSSY)
    assert not {"CodeDiffers", "ModelNotReceived"} & study.warnings().keys()
    digests = {learner["codeSha256"] for learner in study.read("out/summary.json")["document"]["learners"]}
    assert digests == {code_of("learner:Mean", [study.root]).sha256}
    for site, process in sites.items():
        assert process.wait(HANG_SECONDS) == 0, study.log(site)
        stored = {file.name: sha256(file) for file in (study.root / site / "results").glob("*.safetensors")}
        # A target metric also selects the best version, which is then the last one.
        files = (
            ["model.safetensors", "best.safetensors", "final.safetensors"] if spec is LOSSY else ["model.safetensors"]
        )
        assert stored == dict.fromkeys(files, sha256(expected))
        assert study.ledger(site, "published")[0]["sha256"] == sha256(expected)
        assert study.read(f"{site}/state/outcome.json")["outcome"] == "Complete"


def test_a_site_also_stores_the_best_version(study: Study) -> None:
    # The loss falls, so an early version has its largest value.
    run = study.run("a", evaluation={"best": {"metric": "loss", "goal": "Maximise"}})
    site = study.join("a")
    all_succeed([run, site], study.log)
    stored = {file.name: sha256(file) for file in (study.root / "a" / "results").glob("*.safetensors")}
    assert stored == {file.name: sha256(file) for file in study.output.glob("*.safetensors")}
    assert stored["model.safetensors"] == stored["best.safetensors"] != stored["final.safetensors"]


def test_other_code_is_a_warning_and_the_model_can_be_withheld(study: Study) -> None:
    run = study.run("ab", learner={"withholdModel": True}, output={"url": f"file://{study.root}/models"})
    sites = [study.join("a"), study.join("b", code=STALE)]
    all_succeed([run, *sites], study.log)
    digests = {f"{site}-0": study.ledger(site, "code")[0]["sha256"] for site in "ab"}
    for learner, digest in digests.items():
        assert f"{digest[:10]} at {learner}" in study.warnings()["CodeDiffers"]
    assert "the coordinator" in study.warnings()["CodeDiffers"]
    (lineage,) = (study.root / "models").glob("*/lineage.json")
    assert {each["learner"]: each["sha256"] for each in json.loads(lineage.read_text())["learnerCode"]} == digests
    assert not list((study.root / "a" / "results").glob("*.safetensors"))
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
    assert [process.wait(HANG_SECONDS) for process in ending.values()] == [0, 5, 3, 8, 3]
    study.until(lambda: study.states().get("a") == "Waiting")
    (study.root / "a" / "state" / "leaving").write_text("Paused\n")
    paused.terminate()
    assert paused.wait(HANG_SECONDS) == 0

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
    port = free_port()
    address = ("--listen", f"127.0.0.1:{port}", "--endpoint", f"localhost:{port}")
    spec = {"termination": {"maxRounds": 10_000}}
    run = study.run("a", *address, **spec)
    site = study.join("a", "-p", "seconds=0.2")
    study.until(lambda: study.document()["committedRounds"])
    run.terminate()
    run.wait(HANG_SECONDS)

    study.run("a", "--resume", **spec)
    assert yaml.safe_load((study.output / "bundles" / "a.yaml").read_text())["spec"]["endpoint"] == f"localhost:{port}"
    before = study.document()["committedRounds"]
    study.until(lambda: study.document()["committedRounds"] > before)
    assert "CodeChanged" not in json.dumps(study.document()["warnings"])
    site.terminate()
    site.wait(HANG_SECONDS)
    study.join("a", "-p", "seconds=0.2", code=STALE)
    study.until(lambda: "CodeChanged" in json.dumps(study.document()["warnings"]))


@pytest.mark.slow
def test_a_sites_group_starts_again_when_the_parameters_change(study: Study) -> None:
    code = LEARNER.replace("1.37 * SCALE", 'self.context.number("step", 0)').replace("300_000", "3")
    spec = {"learner": {"parameters": {"step": "0", "seconds": "0.2"}}, "termination": {"maxRounds": 10_000}}
    run = study.run("a", "--listen", f"127.0.0.1:{free_port()}", code=code, **spec)
    site = study.join("a", "--aggregate", "1", code=code)
    study.until(lambda: study.document()["committedRounds"])
    run.terminate()
    run.wait(HANG_SECONDS)

    target = {"name": "loss", "atMost": "0.1"}
    spec = {"learner": {"parameters": {"step": "2.74"}}, "termination": {"maxRounds": 100, "targetMetric": target}}
    all_succeed([study.run("a", "--resume", code=code, **spec), site], study.log)
    assert study.read("out/summary.json")["document"]["reason"] == "TargetMetricReached"
    assert study.log("a").count("the group starts again") == 1
    assert study.warnings().keys() <= {"SettingsChanged", "ModelUnchanged"}


def test_an_analysis_counts_on_a_site_again_that_joins_after_it_has_declined(study: Study) -> None:
    (study.root / "rows.csv").write_text("age\n" + "".join(f"{age}\n" for age in range(20, 90)))
    analysis = {"table": {"columns": [{"name": "age"}]}, "analyses": [{"name": "ages", "type": "Table"}]}
    study.run("abc", learner={"entrypoint": ENTRYPOINT}, termination={}, **analysis)
    assert study.join("b", "--decline").wait(HANG_SECONDS) == 0
    assert " 2 learners" in study.document()["message"]
    study.join("b", "-p", "data=../rows.csv")
    study.until(lambda: study.document()["message"].startswith("1 of"))
    assert " 3 learners" in study.document()["message"]
    assert "declined" not in study.document()["message"]


def test_the_printed_command_has_data_for_the_groups_that_read_some(study: Study) -> None:
    site = {"external": True, "maxLearners": 1}
    study.run("ab", learnerGroups=[{"name": "a", "parameters": {"data": "photos"}, **site}, {"name": "b", **site}])
    assert re.findall(r"(\w)\.yaml -p data=PATH", study.log()) == ["a"]


def test_only_a_sites_aggregator_needs_its_consent_and_its_data(study: Study) -> None:
    run = study.run("a", learner={"parameters": {"data": "of-the-study"}})
    assert "a.yaml -p data=PATH" in study.log()
    options = ("--aggregate", "1", "--others", "1", "--listen", f"127.0.0.1:{free_port()}")
    for own, consents, remedy in (((), True, "-p data="), (("-p", "data=own"), False, "--allow-plain-updates")):
        assert study.join("a", *options, *own, consents=consents).wait(HANG_SECONDS) == 8
        assert remedy in study.log("a")
    assert not study.ledger("a", "model")

    aggregator = study.join("a", *options, "-p", "data=own")
    bundle = study.root / "a" / "state" / "group" / "bundles" / "others.yaml"
    study.until(bundle.exists)
    shutil.copy(bundle, study.output / "bundles")
    all_succeed([run, aggregator, study.join("others", consents=False)])
    assert "is your site's own aggregator" in study.log("others")
