"""The commands for federations work on the folder of a run: while it runs, after Ctrl-C, and after its end."""

import json
import signal

import pytest
from click.testing import CliRunner

from metisfl import read_model
from metisfl.spec import load_federation
from metisfl_cli.main import main
from tests.support import commands
from tests.support.local_runs import HELD
from tests.support.waiting import HANG_SECONDS


def metisfl(*arguments):
    result = CliRunner().invoke(main, list(map(str, arguments)), catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.stdout


def status(folder):
    return json.loads(metisfl("status", folder, "--json"))


@pytest.mark.parametrize("privacy", ["{}", pytest.param("{secureAggregation: {type: Masks}}", marks=pytest.mark.slow)])
def test_a_run_is_inspected_interrupted_and_continued(start_real, holds, tmp_path, privacy):
    settings = [
        "termination.maxRounds=1000",
        "training.learningRate=0.07",
        "protocol={}",
        f"privacy={privacy}",
    ]
    holds.arm("silo-b-0", 3)
    run = start_real(HELD, *(f"--set={each}" for each in settings))
    out, model, archive = run.output, tmp_path / "got.safetensors", tmp_path / "run.tar"
    run.until_held(holds, "silo-b-0", 3)
    assert "#token=" in metisfl("ui", out)
    metisfl("export", out, "-o", archive)
    metisfl("suspend", out)
    holds.release_all()
    run.until(lambda: status(out)["document"]["reason"] == "Paused", "the run pauses")
    paused = status(out)["rounds"]
    holds.arm("silo-b-0", paused + 2)
    metisfl("resume", out)
    run.until_held(holds, "silo-b-0", paused + 2)
    assert status(out)["rounds"] > paused
    run.process.send_signal(signal.SIGINT)
    assert "continue with: metisfl resume ./out\n" in run.finish()[1]
    holds.release_all()

    history, rounds = (out / "history.sqlite").read_bytes(), status(out)["rounds"]
    assert metisfl("describe", out).startswith("lines: Interrupted\n")
    assert "trained 10 batches" in metisfl("logs", out, "--learner", "silo-b-0")
    metisfl("model", "get", out, "-o", model)
    assert model.read_bytes() == (out / "models" / f"v{rounds:06}.safetensors").read_bytes()
    assert f"version {rounds} of lines" in metisfl("export", out, "-o", archive)
    assert (out / "history.sqlite").read_bytes() == history

    (elsewhere := tmp_path / "elsewhere").mkdir()
    one_more, log = f"--set=termination.maxRounds={rounds + 1}", tmp_path / "resumed.log"
    assert commands.start(["resume", "../out", one_more], elsewhere, log).wait() == 0, log.read_text()
    assert "warning" not in log.read_text()
    assert load_federation(out / "federation.yaml").spec.training.learning_rate == "0.07"
    assert "lines: Complete" in metisfl("watch", out)
    assert "silo-b-0" in metisfl("status", out, "--sites")

    restored = start_real(
        HELD, *(f"--set={each}" for each in settings), one_more, "--from", str(archive), output="restored"
    )
    assert restored.finish()[0] == 0
    metisfl("model", "get", out, "-o", model)
    assert read_model(model)["slope"] == pytest.approx(read_model(restored.output / "model.safetensors")["slope"], 1e-4)


def test_a_failed_run_shows_the_line_that_has_raised(start_real):
    run = start_real("--set", "learner.parameters={fails_in_round: 1}")
    for text in (run.finish()[1], metisfl("describe", run.output)):
        assert 'line 31: raise ValueError("these points lie on no line")' in text


@pytest.mark.slow
def test_watch_follows_a_run_of_another_process_to_its_end(start_real, holds, tmp_path):
    holds.arm("silo-b-0", 2)
    run = start_real(HELD, "--set=termination.maxRounds=2", "--set=protocol={}")
    run.until_held(holds, "silo-b-0", 2)
    log = tmp_path / "watch.log"
    watch = commands.start(["watch", str(run.output)], tmp_path, log)
    try:
        run.until(lambda: log.exists() and "round 1" in log.read_text(), "the first round is shown")
        holds.release_all()
        assert run.finish()[0] == 0
        assert watch.wait(HANG_SECONDS) == 0, log.read_text()
    finally:
        watch.kill()
    assert "lines: Complete" in log.read_text()
