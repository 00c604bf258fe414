"""Where `metisfl run` finds the model that a federation begins with."""

import json
import os
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from safetensors.numpy import save_file

from metisfl.api import FederationState
from metisfl.spec import SpecError, parse_federation
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_driver.local.inputs.initial_model import with_initial_model
from tests.support.local_samples import YAML, federation_document, rounds


def located(folder: Path, **initial: Any) -> str | None:
    document = {
        "apiVersion": "metisfl.dev/v1alpha1",
        "kind": "Federation",
        "metadata": {"name": "later"},
        "spec": {"learner": {"entrypoint": "a:B"}, "learnerGroups": [{"name": "a"}], "initialModel": initial},
    }
    found = with_initial_model(parse_federation(document), folder, folder / "runs").spec.initial_model
    assert found.from_ == ("File" if initial else "FirstLearner")
    return found.file


def finished(folder: Path, federation: str, time: int) -> Path:
    """A run that left its model at `time`."""
    folder.mkdir(parents=True)
    RunIdentity(federation, "uid").mark(folder)
    model = folder / "model.safetensors"
    model.touch()
    os.utime(model, (time, time))
    return model


def test_files_are_beside_the_federation_file(tmp_path: Path) -> None:
    (tmp_path / "base.safetensors").touch()
    assert located(tmp_path, **{"from": "File", "file": "base.safetensors"}) == str(tmp_path / "base.safetensors")
    assert located(tmp_path) is None
    with pytest.raises(SpecError, match=r"spec.initialModel.file: there is no file or folder .*/bsae.safetensors"):
        located(tmp_path, **{"from": "File", "file": "bsae.safetensors"})


def test_the_newest_run_of_an_earlier_federation(tmp_path: Path) -> None:
    runs = tmp_path / "runs"
    finished(runs / "digits-20260101-120000", "digits", 100)
    newest = finished(runs / "digits-20260101-110000", "digits", 200)
    finished(runs / "digits-2-20260101-130000", "digits-2", 300)
    (runs / "digits-20260102-110000").mkdir()  # it has no model yet
    assert located(tmp_path, **{"from": "Federation", "federation": "digits"}) == str(newest)
    with pytest.raises(SpecError, match=r"runs has no finished run of federation 'letters'"):
        located(tmp_path, **{"from": "Federation", "federation": "letters"})


def ended(folder: Path, time: int, state: str, count: int) -> Path:
    model = finished(folder, "digits", time)
    document = federation_document(rounds(count), FederationState(state)).model_dump(mode="json", by_alias=True)
    (folder / "summary.json").write_text(json.dumps({"federationYaml": YAML, "document": document}))
    return model


def test_a_later_run_that_failed_does_not_replace_a_trained_model(tmp_path: Path) -> None:
    runs, source = tmp_path / "runs", {"from": "Federation", "federation": "digits"}
    ended(runs / "digits-3", 300, "Failed", 0)
    with pytest.raises(SpecError, match=r"digits-3 ended before its first round"):
        located(tmp_path, **source)
    partly = ended(runs / "digits-2", 200, "Failed", 2)
    assert located(tmp_path, **source) == str(partly)
    complete = ended(runs / "digits-1", 100, "Complete", 5)
    assert located(tmp_path, **source) == str(complete)


def test_the_result_of_an_earlier_run_is_taken_unless_it_is_untrained(tmp_path: Path) -> None:
    best = finished(tmp_path / "runs" / "digits-1", "digits", 100).with_name("best.safetensors")
    source = {"from": "Federation", "federation": "digits"}
    save_file({"w": np.ones(1)}, best)
    assert located(tmp_path, **source) == str(best)
    assert located(tmp_path, **source, version="Final") == str(best.with_name("model.safetensors"))
    best.with_name("final.safetensors").touch()
    assert located(tmp_path, **source, version="Final") == str(best.with_name("final.safetensors"))
    save_file({"w": np.ones(1)}, best, {"metisfl.origin": "untrained"})
    with pytest.raises(SpecError, match="digits-1 is untrained"):
        located(tmp_path, **source)


@pytest.mark.parametrize("version", ["Final", "Result"])
def test_a_run_with_named_models_is_no_single_initial_model(tmp_path: Path, version: str) -> None:
    model = finished(tmp_path / "runs/first-1", "first", 1)
    named = model.parent / "named-models/even" / model.name
    named.parent.mkdir(parents=True)
    for file in (model, named):
        save_file({"w": np.ones(1)}, file)
    with pytest.raises(SpecError, match=r"it has named models; .*named-models/even/model.safetensors"):
        located(tmp_path, **{"from": "Federation", "federation": "first", "version": version})
