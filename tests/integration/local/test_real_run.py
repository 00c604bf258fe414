"""`metisfl run` with the controller and learners that also run in pods."""

import hashlib
import json
import os
import shlex
import signal
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import httpx
import numpy as np
import pytest
from safetensors.numpy import load_file

from metisfl.api.access import token_headers
from metisfl.archive import verify
from metisfl.spec import load_federation
from metisfl.wire.layout import Layout
from metisfl_controller.state.store import Store
from metisfl_driver.local.folder.preparation import prepare_run
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.results.record import RunRecord
from tests.support import commands
from tests.support.deadlines import Deadlines
from tests.support.holds import Holds
from tests.support.local_runs import HELD, Run, Starter, processes_of
from tests.support.waiting import HANG_SECONDS, eventually

EXAMPLES = Path(__file__).parents[3] / "examples"


def summary_of(out: str) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(out.splitlines()[-1])
    return found


def record_of(run: Run) -> RunRecord:
    return RunRecord.model_validate_json((run.output / "summary.json").read_text())


def get(run: Run, path: str) -> httpx.Response:
    address = json.loads((run.output / "endpoints.json").read_text())["http"]
    headers = token_headers((run.output / "api-token").read_text())
    with httpx.Client(trust_env=False, verify=False, headers=headers, timeout=HANG_SECONDS) as client:
        return client.get(f"http://{address}/v1/{path}").raise_for_status()


def has_rejoined(run: Run, name: str) -> bool:
    joins = [entry["learner"] for entry in get(run, "audit").json() if entry["action"] == "Joined"]
    connected = [learner["id"] for learner in get(run, "federation").json()["learners"] if learner["connected"]]
    return joins.count(name) > 1 and name in connected


def held_in_round_3(start: Starter, holds: Holds) -> Run:
    holds.arm("silo-b-0", 3)
    run = start("--json", HELD)
    run.until_held(holds, "silo-b-0", 3)
    return run


def nothing_runs(run: Run) -> None:
    eventually(lambda: not processes_of(run.output), "every process of the run has ended")


@pytest.mark.parametrize(
    ("example", "accuracy", "settings"),
    [
        pytest.param("digits", 0.95, [], id="digits", marks=pytest.mark.quick),
        pytest.param("digits", 0.95, ["--set", "privacy.secureAggregation.type=Masks"], id="digits with masks"),
        pytest.param("breast-cancer", 0.95, [], id="breast-cancer", marks=pytest.mark.slow),
    ],
)
@pytest.mark.usefixtures("preloaded_torch")
def test_an_example_trains_to_its_accuracy(example: str, accuracy: float, settings: list[str], tmp_path: Path) -> None:
    output = tmp_path / "out"
    file = EXAMPLES / example / "federation.yaml"
    options = ["--output", str(output), "--json", "--no-progress", *settings]
    # Each example starts once as it does for a user, in new interpreters.
    done = commands.run(["run", file, *options], tmp_path, forked=bool(settings))
    assert done.returncode == 0, done.stderr
    summary = summary_of(done.stdout)
    assert summary["complete"] is True
    assert summary["metrics"]["accuracy"] >= accuracy
    model = Path(summary["model"])
    assert all(np.isfinite(tensor).all() for tensor in load_file(model).values())
    record = RunRecord.model_validate_json((output / "summary.json").read_text())
    assert record.document.global_model is not None
    assert hashlib.sha256(model.read_bytes()).hexdigest() == record.document.global_model.sha256
    with closing(sqlite3.connect(output / "history.sqlite")) as history:
        assert history.execute("select count(*) from rounds").fetchone() == (summary["rounds"],)
    assert (output / "report.html").stat().st_size > 10_000
    assert processes_of(output) == {}


def test_a_learner_that_hangs_and_one_that_is_killed_rejoin_and_the_federation_completes(
    start_real: Starter, holds: Holds, deadlines: Deadlines
) -> None:
    for name, round_number in [("silo-a-0", 3), ("silo-a-0", 5), ("silo-b-0", 5)]:
        holds.arm(name, round_number)
    run = start_real("--json", HELD, "--set=learner.parameters={hangs_in_round: 2, cancelSeconds: 1}")
    run.until((run.output / "learners" / "silo-a-1" / "has-hung").exists, "silo-a-1 hangs")
    run.until(lambda: get(run, "federation").json()["round"]["contributions"] == 2, "the others have delivered")
    deadlines.skip(601)
    run.until(lambda: has_rejoined(run, "silo-a-1"), "silo-a-1 has rejoined")
    holds.release("silo-a-0", 3)

    run.until_held(holds, "silo-b-0", 5)
    os.kill(processes_of(run.output)["silo-b-0"], signal.SIGKILL)
    run.until(lambda: has_rejoined(run, "silo-b-0"), "silo-b-0 has rejoined")
    holds.release_all()

    code, out, err = run.finish()
    assert code == 0, err
    assert summary_of(out)["rounds"] == 8
    assert "silo-a-1 ended: its code hangs (exit status 7); restart 1 of at most 5 in 1 s" in err
    log = (run.output / "logs" / "silo-a-1.log").read_text()
    assert "held_learner:HeldLearner.train() hangs (line_learner.py, line" in log
    record = record_of(run)
    assert record.restarts == {"controller": 0, "silo-a-0": 0, "silo-a-1": 1, "silo-b-0": 1}
    assert [entry.number for entry in record.rounds] == list(range(1, 9))
    assert "silo-a-1" not in record.rounds[1].contributors
    assert {"silo-a-1", "silo-b-0"} <= set(record.rounds[-1].contributors), "they took part again"
    nothing_runs(run)


@pytest.mark.slow
def test_a_controller_killed_in_mid_round_goes_on_at_its_last_commit(start_real: Starter, holds: Holds) -> None:
    run = held_in_round_3(start_real, holds)
    os.kill(processes_of(run.output)["controller"], signal.SIGKILL)
    holds.release_all()
    code, out, err = run.finish()
    assert code == 0, err
    record = record_of(run)
    assert [entry.number for entry in record.rounds] == list(range(1, 9))
    assert record.document.incarnation == 2
    assert record.restarts == {"controller": 1, "silo-a-0": 0, "silo-a-1": 0, "silo-b-0": 0}
    assert summary_of(out)["metrics"]["loss"] < 0.1
    nothing_runs(run)


@pytest.mark.slow
def test_an_interrupted_run_resumes_where_it_was(start_real: Starter, holds: Holds) -> None:
    run = held_in_round_3(start_real, holds)
    run.process.send_signal(signal.SIGINT)
    code, _, err = run.finish()
    assert code == 130, err
    nothing_runs(run)
    holds.release_all()
    code, out, err = start_real("--json", HELD, "--resume").finish()
    assert code == 0, err
    assert summary_of(out)["rounds"] == 8
    with closing(sqlite3.connect(run.output / "history.sqlite")) as history:
        assert history.execute("select count(*) from rounds").fetchone() == (8,)


def test_a_run_whose_history_is_lost_is_not_resumed(start_real: Starter) -> None:
    output, weights = start_real.folder / "out", {"slope": np.zeros(1, np.float32)}
    layout = Layout.of(weights)
    uid = prepare_run(RunFolder(output), load_federation(start_real.file), resume=False)
    with closing(Store(output, uid, "lines")) as store:
        store.commit_initial(layout, layout.pack(weights))
    model = output / "models" / "v000000.safetensors"
    before = model.read_bytes()
    (output / "history.sqlite").unlink()
    code, out, err = start_real("--no-progress", "--resume").finish()
    assert code == 1, err
    assert "its state directory cannot be used" in out
    assert "its history.sqlite is missing or empty: restore the whole directory" in out
    assert model.read_bytes() == before


@pytest.mark.slow
def test_another_run_goes_on_from_an_archive_of_one_that_trains(start_real: Starter, holds: Holds) -> None:
    first = held_in_round_3(start_real, holds)
    (start_real.folder / "lines.tar").write_bytes(get(first, "archive").content)
    manifest, _ = verify(start_real.folder / "lines.tar")
    assert manifest.version >= 2
    first.process.send_signal(signal.SIGINT)
    first.finish()
    holds.release_all()
    second = start_real("--json", HELD, "--from", "lines.tar", output="second")
    code, out, err = second.finish()
    assert code == 0, err
    assert summary_of(out)["rounds"] == 8
    with closing(sqlite3.connect(second.output / "history.sqlite")) as history:
        committed = dict(history.execute("select version, sha256 from versions"))
        assert history.execute("select count(*) from rounds").fetchone() == (8,)
    with closing(sqlite3.connect(first.output / "history.sqlite")) as history:
        before = dict(history.execute("select version, sha256 from versions"))
    for version in range(manifest.version + 1):
        assert committed[version] == before[version]
    nothing_runs(second)


@pytest.mark.slow
def test_training_that_fails_everywhere_ends_the_run_with_the_exception(start_real: Starter) -> None:
    run = start_real("--no-progress", "--set", "learner.parameters.fails_in_round=2")
    code, out, _ = run.finish()
    assert code == 1
    assert "train() raised ValueError: these points lie on no line (line_learner.py, line" in out
    nothing_runs(run)


@pytest.mark.parametrize(
    ("override", "said"),
    [
        ("learner.entrypoint=no_such_module:Learner", "no module 'no_such_module'"),
        pytest.param("learner.entrypoint=line_learner:Lerner", "Lerner", marks=pytest.mark.slow),
        ("learnerGroups.silo-b.parameters={width: '2'}", "slope"),
    ],
    ids=["module", "class", "shape"],
)
def test_a_learner_that_cannot_work_is_explained_on_the_terminal(start_real: Starter, override: str, said: str) -> None:
    run = start_real("--no-progress", "--set", override, "--set", "termination.maxRounds=1000")
    code, out, _ = run.finish()
    assert code == 1
    assert "the last lines of out/logs/silo-" in out
    assert said in out
    assert f"--set {shlex.quote(override)}" in out.splitlines()[-1], "the way to go on keeps the overrides"
    nothing_runs(run)


def test_files_run_as_people_type_and_save_them(start_real: Starter, tmp_path: Path) -> None:
    """Saved by PowerShell in another folder, with data and modules beside it that are named like Python's own, for a
    terminal that knows ASCII alone."""
    project = tmp_path / "project"
    project.mkdir()
    for name in ("random", "types", "json"):
        (project / f"{name}.py").write_text("raise SystemExit('not the standard library')")
    (project / "points.csv").write_text("1,2")
    (project / "mine.py").write_text(
        "from line_learner import LineLearner\n"
        "class Mine(LineLearner):\n"
        "    def __init__(self, context):\n"
        "        super().__init__(context)\n"
        "        print('≥ 1')\n"
        "        assert context.parameters['rate'] == '1e-3'\n"
        "        assert open(context.parameters['data']).read() == '1,2'\n"
    )
    (tmp_path / "line_learner.py").rename(project / "line_learner.py")
    text = start_real.file.read_text().replace("line_learner:LineLearner", "mine:Mine")
    text = text.replace("parameters: {}", "parameters: {data: points.csv, rate: 1e-3}")
    start_real.file = project / "federation.yaml"
    start_real.file.write_bytes(text.replace("\n", "\r\n").encode("utf-16"))
    target = "termination.targetMetric={name: loss, atMost: '1e9'}"
    code, out, err = start_real("--set", target, encoding="ascii").finish()
    assert code == 0, out + err
    assert "\ncomplete " in out
    assert "until loss <= 1e9" in out
    assert err == ""
