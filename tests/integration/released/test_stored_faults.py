"""Release 0.11.0 has stored a fault only in messages. Every command that uses such a run knows its fault."""

import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

import metisfl
from metisfl_cli.main import main
from metisfl_driver.runs.folder import FolderRun
from tests.integration.released.archives import FAULTS_0_11
from tests.integration.released.release import unpacked

STOPPED = "warning: the result may be wrong, because the run has stopped with the fault "
ACCEPTED = "warning: the result may be wrong, because the run went on despite "


@pytest.fixture(autouse=True)
def stored_runs(tmp_path, monkeypatch):
    monkeypatch.chdir(unpacked(FAULTS_0_11, tmp_path))


def command(line):
    return CliRunner().invoke(main, line.split())


@pytest.mark.parametrize("run", ["diverged", "diverged.tar", "diverged/model.safetensors"])
@pytest.mark.parametrize("line", ["predict {} rows.csv -o out", "evaluate {} rows.csv", "model export {} -o out"])
def test_a_diverged_model_is_refused(run, line):
    refused = command(line.format(run))
    assert refused.exit_code != 0
    assert "add --accept ModelDiverged" in refused.stderr
    assert not Path("out").exists()


@pytest.mark.parametrize(
    ("run", "warning"),
    [
        ("diverged --accept ModelDiverged", f"{STOPPED}ModelDiverged"),
        ("diverged.tar --accept ModelDiverged", f"{STOPPED}ModelDiverged"),
        ("diverged/models/v000001.safetensors", f"{STOPPED}ModelDiverged"),
        ("accepted", f"{ACCEPTED}ModelDiverged"),
        ("accepted.tar", f"{ACCEPTED}ModelDiverged"),
        ("round", f"{STOPPED}UnitsDiffer"),
    ],
)
def test_predictions_and_scores_come_with_the_faults(run, warning):
    for line in (f"predict {run} rows.csv -o out.csv", f"evaluate {run} rows.csv --json"):
        done = command(line)
        assert (done.exit_code, done.stderr.splitlines().count(warning)) == (0, 1), done.output
    assert len(Path("out.csv").read_text().splitlines()) == 401


def test_an_export_names_the_faults():
    # This learner's predictor has no format, so the export ends after it has opened the model.
    assert f"{STOPPED}ModelDiverged" in command("model export diverged.tar --accept ModelDiverged").stderr


def test_a_program_must_accept_a_diverged_model():
    for call in (metisfl.predict, metisfl.evaluate, lambda run, _: metisfl.load(run)):
        with pytest.raises(metisfl.PredictionError, match=r"^ModelDiverged: "):
            call("diverged.tar", "rows.csv")
    with pytest.warns(metisfl.PredictionWarning, match="stopped with the fault ModelDiverged"):
        metisfl.load("diverged.tar", accept=["ModelDiverged"]).close()


def test_open_model_names_the_faults(capsys):
    with metisfl.open_model("diverged"):
        assert f"{STOPPED}ModelDiverged" in capsys.readouterr().err


def test_a_run_that_was_killed_before_its_summary_is_refused_too():
    Path("diverged/summary.json").unlink()
    assert "add --accept ModelDiverged" in command("predict diverged rows.csv").stderr


@pytest.mark.parametrize(
    ("run", "warning"), [("diverged", f"{STOPPED}ModelDiverged"), ("round", f"{STOPPED}UnitsDiffer")]
)
def test_a_new_archive_keeps_the_faults_of_its_folder(run, warning):
    spec = Path(run, "federation.yaml")
    spec.write_text(spec.read_text().replace("\nspec:\n", "\nspec:\n  accept: [TargetRepeated]\n"))
    assert warning in command(f"export ./{run} -o new.tar").stderr
    shutil.rmtree(run)
    assert command("model get new.tar").stderr.splitlines() == [warning, f"{ACCEPTED}TargetRepeated"]


@pytest.mark.parametrize("run", ["diverged", "round", "constructor"])
def test_the_advice_is_still_to_start_a_new_run(run):
    assert FolderRun(Path(run)).diagnosis()[-1].startswith("after fixing this, start a new run")
