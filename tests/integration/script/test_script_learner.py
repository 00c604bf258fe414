"""ScriptLearner with real scripts, without a controller."""

import os
import shutil
import signal
import subprocess
import sys
import threading

import numpy as np
import psutil
import pytest
from safetensors.numpy import save_file

from metisfl.sites.policy import PolicySpec
from metisfl.spec.training import TrainingSpec
from metisfl_learner import TaskCancelled
from metisfl_learner.context.usage import Usage
from metisfl_learner.exits import is_about_data
from metisfl_learner.privacy.rules import PolicyError, PolicyRules
from metisfl_learner.script.exchange import Exchange, LoopSettings
from metisfl_learner.script.job import Job, ScriptError, ScriptRefusedError
from metisfl_learner.script.learner import DEFAULT_BATCH_SIZE, DEFAULT_LEARNING_RATE
from metisfl_learner.script.loop import Loop
from metisfl_learner.script.names import ScriptNames
from tests.integration.script.started_scripts import (
    SCRIPT,
    ZEROS,
    pids,
    task,
)
from tests.support.local_runs import alive
from tests.support.waiting import HANG_SECONDS, eventually


@pytest.mark.parametrize("contributed", [False, True])
def test_a_restart_is_reported_also_without_the_state_directory(start, contributed):
    learner = start(sys.executable, SCRIPT, contributed=contributed)
    assert ("ScriptRestarted" in learner.context.warnings.messages) is contributed


def test_a_script_of_release_0_10_is_refused(start, monkeypatch):
    description = Job.description
    monkeypatch.setattr(Job, "description", lambda *given: description(*given) | {"can_mix_layouts": False})
    with pytest.raises(ScriptRefusedError, match="the script imports another release of metisfl; install"):
        start(sys.executable, SCRIPT)


def test_a_script_runs_alone(tmp_path):
    # The script checks that it gets none of the learner's variables; those of the test run would count as such.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("METISFL_")}
    subprocess.run([sys.executable, SCRIPT], cwd=tmp_path, env=environment, check=True, timeout=HANG_SECONDS)
    assert np.load(tmp_path / "final.npy").tolist() == [3, 3, 3]


def test_a_script_says_that_its_learner_has_ended_and_removed_the_exchange(tmp_path, monkeypatch):
    """The learner cannot signal a scheduler's job, which only sees that the folder is gone."""
    (folder := tmp_path / "exchange").mkdir()
    Exchange(folder).write_settings(LoopSettings())
    monkeypatch.setattr("metisfl_learner.script.loop._end_with_learner", lambda _: None)
    monkeypatch.setattr("metisfl_learner.script.loop.polls", lambda: [shutil.rmtree(folder)])
    with pytest.raises(SystemExit, match="exchange does not exist: the learner has ended"):
        next(Loop(Exchange(folder), None, None, ScriptNames()).run(dict(ZEROS), "trainable", 10, 0, None))


@pytest.mark.parametrize("sign_of_life", ["removed", "old"])
def test_a_script_ends_itself_without_a_sign_of_life_from_its_learner(tmp_path, sign_of_life):
    code = "import pathlib, sys; from metisfl_learner.script import loop; "
    if sign_of_life == "old":
        Exchange(tmp_path).alive.touch()
        code += "loop.ORPHAN_SECONDS = 0.5; "
    code += "loop._end_with_learner(loop.Exchange(pathlib.Path(sys.argv[1])))"
    command = [sys.executable, "-c", code, tmp_path]
    ended = subprocess.run(command, capture_output=True, text=True, check=False, timeout=HANG_SECONDS)
    assert ended.returncode == -signal.SIGTERM
    assert "the learner has ended, so its script ends" in ended.stderr


def test_epochs_rows_and_settings_of_a_round(start, tmp_path):
    learner, usage = start(sys.executable, SCRIPT, batch="4"), Usage()
    assert learner.evaluate({"mean": np.full(3, 7, np.float32)}).metrics == {"first": 7}
    result = learner.train(ZEROS, task(3, epochs=2, usage=usage))
    assert (result.weights["mean"][0], result.examples, result.batches, result.metrics) == (2, 10, 6, {"index": 5})
    assert (usage.examples, usage.smallest_step) == (10, 2)
    assert not learner.context.warnings.messages
    learner.train(ZEROS, task(4, steps=7, learning_rate=0.1))
    assert "ignores training.steps and training.learningRate" in str(learner.context.warnings.messages)
    assert (TrainingSpec().batch_size, float(TrainingSpec().learning_rate)) == (
        DEFAULT_BATCH_SIZE,
        DEFAULT_LEARNING_RATE,
    )

    waiting = psutil.Process(pids(tmp_path)[0])
    waiting.cpu_percent()
    assert waiting.cpu_percent(interval=2) < 10


def test_a_script_that_does_not_read_the_seed_is_told_so_in_the_log(start, notes):
    learner = start(sys.executable, SCRIPT, seed=0)
    learner.train(ZEROS, task(1))
    assert "does not read training.seed" in notes.text


def test_steps_that_a_script_ignores_do_not_hide_its_short_last_batch(start):
    usage = Usage()
    start(sys.executable, SCRIPT, batch="4").train(ZEROS, task(1, steps=1, usage=usage))
    assert (usage.examples, usage.smallest_step) == (10, 2)


def test_a_script_without_any_task_ends_with_the_published_frozen_tensors(start, tmp_path):
    learner = start(sys.executable, SCRIPT, "frozen")
    save_file({"mean": np.full(3, 1, np.float32), "base": np.full(2, 7, np.float32)}, tmp_path / "published")
    learner.publish(tmp_path / "published")
    assert learner._job.wait(HANG_SECONDS) == 0
    assert np.load(tmp_path / "final.npy").tolist() == [1, 1, 1, 7, 7]


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ("crash", "crashed in round 2, with exit status 1"),
        ("ranks-killed", "one of its ranks crashed in round 2"),
        ("ranks-differ", "ranks of the script have different weights"),
    ],
)
def test_a_fault_fails_one_task(start, tmp_path, fault, message):
    learner = start(sys.executable, SCRIPT, fault)
    first = pids(tmp_path)
    with pytest.raises(ScriptError, match=message) as raised:
        learner.train(ZEROS, task(2))
    assert "patient" not in raised.value.shared
    assert learner.train(ZEROS, task(3)).weights["mean"].tolist() == [1, 1, 1]
    assert "ScriptRestarted" in learner.context.warnings.messages
    assert not any(map(alive, first))


def test_a_break_is_refused_and_not_taken_for_a_crash(start):
    with pytest.raises(ScriptRefusedError, match=r"left its loop in round 2.*termination\.plateau"):
        start(sys.executable, SCRIPT, "break").train(ZEROS, task(2))


def test_a_crash_is_not_taken_for_a_break_if_a_wrapper_hides_the_exit_status(start):
    learner = start("sh", "-c", '"$@"; true', "wrapper", sys.executable, SCRIPT, "crash")
    with pytest.raises(ScriptError, match="crashed in round 2") as raised:
        learner.train(ZEROS, task(2))
    assert not isinstance(raised.value, ScriptRefusedError)


def test_a_cancelled_round_is_discarded_and_a_script_that_hangs_is_stopped(start, tmp_path, monkeypatch):
    learner, cancelled = start(sys.executable, SCRIPT, "hang"), task(1)
    cancelled.progress.cancel()
    with pytest.raises(TaskCancelled):
        learner.train(ZEROS, cancelled)
    # Only the round that never ends has a short limit.
    monkeypatch.setattr(type(learner.context), "cancel_seconds", 2.0)
    hanging = task(2)
    threading.Thread(
        target=lambda: (eventually((tmp_path / "hanging").exists, "it hangs"), hanging.progress.cancel())
    ).start()
    with pytest.raises(ScriptError, match="hangs in round 2: rank 0"):
        learner.train(ZEROS, hanging)
    assert len(pids(tmp_path)) == 1
    eventually(lambda: not alive(pids(tmp_path)[0]), "the script has ended")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ((), "has given no command"),
        (("no-such-program",), "not found"),
        ((sys.executable, "-c", "pass"), "without taking part"),
        (
            (sys.executable, "-c", "from metisfl_learner import script; [*script.rounds({}, examples=1.5)]"),
            "whole number",
        ),
    ],
)
def test_commands_that_cannot_take_part(start, arguments, message):
    with pytest.raises(ScriptError, match=message):
        start(*arguments, command="echo parameters are not commands")


@pytest.mark.parametrize(("code", "expected"), [("open('absent.csv')", True), ("1 / 0", False)])
def test_a_script_that_misses_its_data_is_told_from_one_with_a_bug(start, code, expected):
    with pytest.raises(ScriptError, match="crashed before its first round") as raised:
        start(sys.executable, "-c", f"from metisfl_learner import script; {code}")
    assert is_about_data(raised.value) == expected


@pytest.mark.parametrize(
    ("submitted", "cancelled"),
    [
        ("Submitted batch job 42", "42"),
        ("Submitted batch job 42 on cluster gpu", "--clusters=gpu 42"),
        ("42;gpu", "--clusters=gpu 42"),
    ],
)
def test_a_slurm_job_is_cancelled(start, tmp_path, monkeypatch, submitted, cancelled):
    for name, body in {"sbatch": f'echo "{submitted}"; exec "$@"', "scancel": 'echo "$@" > cancelled'}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{body}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    start("sbatch", sys.executable, SCRIPT)._close()
    assert (tmp_path / "cancelled").read_text() == f"--quiet {cancelled}\n"


def test_a_minimum_batch_size_needs_a_declared_one():
    rules = PolicyRules(PolicySpec(min_batch_size=8))
    rules.check_script(8)
    PolicyRules(PolicySpec()).check_script(None)
    for declared, message in ((None, "must declare its batch size"), (7, "8 or more")):
        with pytest.raises(PolicyError, match=message):
            rules.check_script(declared)
