"""Sites that join with `metisfl join -- COMMAND`."""

import json
import os
import signal
import subprocess
import sys

import numpy as np
import pytest
from safetensors.numpy import load_file, save_file

from metisfl.user_code.script_command import ENTRYPOINT
from tests.integration.script.started_scripts import SCRIPT, pids
from tests.support import commands
from tests.support.local_runs import alive
from tests.support.waiting import HANG_SECONDS, all_succeed, eventually

# No site may run this command.
LEARNER = {"entrypoint": ENTRYPOINT, "command": ["touch", "remote"], "parameters": {"command": "touch remote"}}


def test_sites_run_their_own_commands_and_end_with_the_published_model(study):
    optimizer = {"type": "Momentum", "momentum": "0.5", "learningRate": "0.7", "nesterov": True}
    run = study.run("ab", learner=LEARNER, termination={"maxRounds": 3}, aggregation={"serverOptimizer": optimizer})
    assert study.join("a").wait(HANG_SECONDS) == 2
    assert "say how yours starts" in study.log("a")
    sites = [
        study.join("a", "--", sys.executable, SCRIPT, "ranks", "--hf-token", "secret"),
        study.join("b", "--", sys.executable, SCRIPT, "crash"),
    ]
    all_succeed([run, *sites], study.log)

    expected = moment = 0.0
    for delta in (5 / 3, 1, 5 / 3):  # Site b has twice the examples, and nothing of its second round counts.
        moment = 0.5 * moment + delta
        expected += 0.7 * (0.5 * moment + delta)
    published = load_file(study.output / "model.safetensors")["mean"]
    np.testing.assert_allclose(published, expected, rtol=1e-6)
    for site in "ab":
        np.testing.assert_array_equal(np.load(study.root / site / "final.npy"), published)
        assert not any(map(alive, pids(study.root / site)))
    assert "crashed in round 2, with exit status 1" in study.warnings()["TaskFailed"]
    assert "patient" not in str(study.warnings())
    assert study.ledger("a", "terms")[0]["command"].endswith("arrays_script.py ranks --hf-token '***'")
    assert not list(study.root.rglob("remote"))


@pytest.mark.parametrize("withheld", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_script_behind_an_aggregator_ends_with_the_published_model_or_none(study, withheld):
    halved = {"serverOptimizer": {"type": "Momentum", "momentum": "0.5", "learningRate": "0.5"}}
    run = study.run("a", learner=LEARNER | {"withholdModel": withheld}, aggregation=halved)
    (study.root / "a" / "state").mkdir(parents=True)
    save_file({"mean": np.full(3, 99, np.float32)}, study.root / "earlier")
    (study.root / "a" / "state" / "group-model").symlink_to(study.root / "earlier")
    site = study.join("a", "--aggregate", "1", "--", sys.executable, SCRIPT)
    assert [each.wait(HANG_SECONDS) for each in (run, site)] == [0, 0], study.log("a")

    final = study.root / "a" / "final.npy"
    if withheld:
        assert not final.exists()
    else:
        # The group's own last version is 1.5.
        assert np.load(final).tolist() == load_file(study.output / "model.safetensors")["mean"].tolist() == [1.25] * 3


@pytest.mark.parametrize("number", [pytest.param(signal.SIGTERM, marks=pytest.mark.slow), signal.SIGKILL])
def test_no_process_outlives_its_learner(study, number):
    study.run("a", learner=LEARNER)
    site = study.join("a", "--", sys.executable, SCRIPT, "hang")
    study.until((study.root / "a" / "hanging").exists)
    site.send_signal(number)
    site.wait(HANG_SECONDS)
    study.until(lambda: not any(map(alive, pids(study.root / "a"))))
    study.until(lambda: not list(study.root.glob("a/state/exchange-*")))
    assert not (study.root / "a" / "final.npy").exists()


@pytest.mark.slow
def test_a_run_fails_if_its_script_fails_after_the_loop_and_resuming_repeats_that_code(tmp_path):
    spec = {"learner": {"command": ["python", SCRIPT]}, "learnerGroups": [{"name": "site", "replicas": 1}]}
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "s"}}
    (tmp_path / "federation.yaml").write_text(json.dumps(document | {"spec": spec | {"termination": {"maxRounds": 1}}}))

    def metisfl(*arguments):
        command = [sys.executable, "-m", "metisfl", *arguments]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=HANG_SECONDS)

    (tmp_path / "final.npy").mkdir()
    failed = metisfl("run", "federation.yaml", "--output", "out", "--json")
    assert (failed.returncode, json.loads(failed.stdout)["reason"]) == (1, "ScriptUnfinished"), failed.stderr
    assert (tmp_path / "out/model.safetensors").exists()
    (tmp_path / "final.npy").rmdir()
    resumed = metisfl("run", "federation.yaml", "--output", "out", "--resume")
    assert resumed.returncode == 0, resumed.stderr
    assert np.load(tmp_path / "final.npy").tolist() == [1, 1, 1]
    assert "Save the model after its loop" in " ".join(
        metisfl("model", "export", "federation.yaml", "out").stderr.split()
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("reason", "condition", "result"),
    [
        ("Plateau", {"plateau": {"metric": "first", "goal": "Minimise", "rounds": 2}}, 1),
        ("TargetMetricReached", {"targetMetric": {"name": "first", "atLeast": "2"}}, 2),
    ],
)
def test_a_metric_ends_the_loop_with_the_result(study, reason, condition, result):
    run = study.run("a", learner=LEARNER, termination={"maxRounds": 50, **condition})
    site = study.join("a", "--", sys.executable, SCRIPT)
    assert [each.wait(HANG_SECONDS) for each in (run, site)] == [0, 0], study.log("a")
    assert reason in study.log()
    published = load_file(study.output / "model.safetensors")["mean"]
    assert np.load(study.root / "a" / "final.npy").tolist() == published.tolist() == [result] * 3


@pytest.mark.slow
def test_a_script_ends_with_the_result_unless_it_asks_for_the_final_version(study):
    """The value of the model grows with each round, so the first trained version is the best one."""
    run = study.run("abc", learner=LEARNER, evaluation={"best": {"metric": "first", "goal": "Minimise"}})
    sites = [
        study.join("a", "--", sys.executable, SCRIPT),
        study.join("b", "--aggregate", "1", "--", sys.executable, SCRIPT),
        study.join("c", "--", sys.executable, SCRIPT, "final"),
    ]
    all_succeed([run, *sites], study.log)
    result, final = (load_file(study.output / f"{name}.safetensors")["mean"][0] for name in ("model", "final"))
    assert [np.load(study.root / site / "final.npy")[0] for site in "abc"] == [result, result, final]
    assert 0 < result < final


def test_a_local_script_gets_the_result_and_one_that_breaks_is_not_started_again(tmp_path):
    def run(fault):
        spec = {
            "learner": {"command": [sys.executable, str(SCRIPT), fault]},
            "learnerGroups": [{"name": "a"}],
            "evaluation": {"best": {"metric": "first", "goal": "Minimise"}},
            "termination": {"maxRounds": 3},
        }
        document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "s"}, "spec": spec}
        (tmp_path / "federation.yaml").write_text(json.dumps(document))
        return commands.run(["run", "federation.yaml", "--output", fault], tmp_path)

    broken = run("break")
    assert (broken.returncode, len(pids(tmp_path))) == (1, 1), broken.stdout
    assert "termination.plateau" in broken.stdout
    assert run("result").returncode == 0
    result = load_file(tmp_path / "result/best.safetensors")["mean"]
    assert np.load(tmp_path / "final.npy").tolist() == result.tolist() != [0, 0, 0]


SAVES_ON_REQUEST = """
import numpy as np
from metisfl_learner import script

model = {"mean": np.zeros(3, np.float32)}
for _ in script.rounds(model, examples=10):
    model["mean"] += 1
with open("request") as request:
    np.save(request.read(), model["mean"])
"""


@pytest.mark.slow
def test_a_run_waits_longer_for_a_script_that_still_saves_its_model(tmp_path):
    spec = {"learner": {"command": ["python", "train.py"]}, "learnerGroups": [{"name": "site", "replicas": 1}]}
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "s"}}
    (tmp_path / "federation.yaml").write_text(json.dumps(document | {"spec": spec | {"termination": {"maxRounds": 1}}}))
    (tmp_path / "train.py").write_text(SAVES_ON_REQUEST)
    os.mkfifo(tmp_path / "request")
    log = tmp_path / "run.log"
    run = commands.start(["run", "federation.yaml", "--output", "out"], tmp_path, log)
    try:
        eventually(
            lambda: log.exists() and "for the scripts to finish" in log.read_text(), "the run says that it waits"
        )
        (tmp_path / "request").write_text("final.npy")
        assert run.wait(HANG_SECONDS) == 0, log.read_text()
    finally:
        run.kill()
    assert np.load(tmp_path / "final.npy").tolist() == [1, 1, 1]
