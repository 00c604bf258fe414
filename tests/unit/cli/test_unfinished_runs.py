"""The result of a run that has not ended, in its folder and in its archive."""

import os
import shutil
from contextlib import closing
from pathlib import Path

import numpy as np
import pytest
from safetensors.numpy import load_file

import metisfl
from metisfl.sites.outcome import CONFINEMENT_FILE, OUTCOME_FILE
from metisfl.spec import load_federation
from metisfl.wire.layout import Layout
from metisfl.wire.model_choice import WantedModel
from metisfl.wire.model_files import PUBLISHED_FOLDER
from metisfl_controller.rounds.values.evaluation import Mean
from metisfl_controller.state.data_sizes import ReportedSize
from metisfl_controller.state.store import Store
from metisfl_driver.local.definition import Definition, DefinitionError
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_driver.local.folder.origin import Origin
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.prediction import PredictionError
from metisfl_driver.prediction.stored import open_result
from tests.support.committed_versions import record

pytestmark = pytest.mark.extended

FEDERATION = """apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata: {name: study}
spec:
  learner: {entrypoint: "learner:Mine"}
  evaluation:
    best: {metric: loss, goal: Minimise}
  learnerGroups: [{name: a, replicas: 2}]
"""
LAYOUT = Layout.of({"w": np.zeros(1, np.float32)})


def weights(version):
    return LAYOUT.pack({"w": np.full(1, version, np.float32)})


def interrupted_run(examples=50):
    """Write three versions, whose weight is their number. The second is the best, and the first was once saved."""
    folder = Path("run")
    folder.mkdir()
    RunIdentity("study", "1").mark(folder)
    (folder / "federation.yaml").write_text(FEDERATION)
    with closing(Store(folder, "1", "study")) as store:
        store.code_copies.record(load_federation(folder / "federation.yaml").spec)
        store.commit_initial(LAYOUT, weights(0))
        # The learner b-0 has not contributed.
        sizes = {"a-0": 20, "a-1": 30, "b-0": 500}
        store.record_data_sizes({name: ReportedSize(90, held_out, None, None) for name, held_out in sizes.items()})
        for version, loss in enumerate([0.5, 0.25, 0.75], start=1):
            store.commit_round(store.write_model(version, LAYOUT, weights(version)), record(version))
            store.record_metrics(version, {"loss": Mean(loss, examples)})
    return folder


@pytest.fixture(autouse=True)
def working_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("has_ended_before", [False, True])
@pytest.mark.parametrize(("choice", "version", "kind"), [("result", 2, "best"), ("final", 3, "newest")])
def test_an_interrupted_run_gives_its_best_version_so_far(has_ended_before, choice, version, kind):
    folder = interrupted_run()
    if has_ended_before:
        shutil.copy(folder / "models/v000001.safetensors", folder / "model.safetensors")
    with open_result(folder, None, None, WantedModel(choice)) as result:
        assert load_file(result.model)["w"] == [version]
        assert result.name == f"version {version} in run (the {kind} so far of a run that is not complete)"
    assert not result.model.exists()


@pytest.mark.parametrize("source", ["run", "run.tar"])
@pytest.mark.parametrize(("examples", "coverage"), [(50, ""), (20, "on 20 of 50 held-out examples")])
def test_metrics_that_lack_a_site_are_marked(metisfl, source, examples, coverage):
    interrupted_run(examples)
    metisfl("export", "./run", "-o", "run.tar")
    with open_result(Path(source), None, None) as result:
        assert (result.provenance.held_out_metrics, result.provenance.coverage) == ({"loss": 0.25}, coverage)


@pytest.mark.parametrize(("options", "version"), [([], 2), (["--version", "final"], 3)])
def test_an_export_takes_the_best_version_so_far(metisfl, options, version):
    interrupted_run()
    # The run has no code, so the export ends after it has chosen the version.
    assert f"exporting version {version} in run (" in metisfl("model", "export", "run", *options).stdout


def test_a_model_is_fetched_from_an_archive(metisfl):
    interrupted_run()
    metisfl("export", "./run", "-o", "run.tar")
    for options, version in (([], 2), (["--version", "final"], 3)):
        assert metisfl("model", "get", "run.tar", *options).stderr == ""
        assert load_file("model.safetensors")["w"] == [version]
    for command in ("status", "statistics", "resume"):
        refused = metisfl(command, "run.tar")
        assert (refused.exit_code, "name the folder of a run" in refused.stderr) == (1, True)


@pytest.mark.parametrize("marker", [OUTCOME_FILE, f"{PUBLISHED_FOLDER}/{CONFINEMENT_FILE}"])
def test_a_state_in_the_folder_of_a_confined_learner_is_not_used(marker):
    folder = interrupted_run().rename(PUBLISHED_FOLDER)
    Path(marker).touch()
    with pytest.raises(PredictionError, match="has saved no model"), open_result(folder, None, None):
        pass


def test_open_model_gives_the_result_so_far_and_names_a_file_of_an_earlier_end(capsys):
    folder = interrupted_run()
    with metisfl.open_model(folder) as file:
        assert load_file(file)["w"] == [2]
    assert "using version 2 in run (the best so far" in capsys.readouterr().err

    shutil.copy(folder / "models/v000001.safetensors", folder / "model.safetensors")
    with metisfl.open_model(folder) as file:
        assert file == metisfl.find_model(folder)
    assert "which lacks the later rounds" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("edit", "accepted", "note"),
    [
        ("accept: [ModelDiverged]", ["UnitsDiffer", "ModelDiverged"], "takes only ModelDiverged from its spec.accept"),
        ("training: {epochs: 7}", ["UnitsDiffer"], "keeps its stored settings"),
        ("accept: [Unknown]", ["UnitsDiffer"], "the spec.accept of"),
    ],
)
def test_resume_takes_the_faults_that_were_accepted_in_the_file(metisfl, monkeypatch, edit, accepted, note):
    folder = RunFolder.existing(interrupted_run().absolute())
    file = Path("study.yaml").absolute()
    file.write_text(f"{FEDERATION}  {edit}\n")
    Origin(directory=file.parent, project=file.parent, file=file).save(folder)
    os.utime(folder.origin, (0, 0))
    specs = []

    def run(definition, *_, **__):
        specs.append(definition.federation.spec)
        raise DefinitionError("no process starts")

    monkeypatch.setattr(Definition, "run", run)
    assert note in metisfl("resume", "./run", "--set", "accept=[UnitsDiffer]").stderr
    assert [(spec.accept, spec.training.epochs == 7) for spec in specs] == [(accepted, False)]
