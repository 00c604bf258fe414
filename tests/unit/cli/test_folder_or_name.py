"""A name that is both the folder of a run and a possible Federation."""

from pathlib import Path

import pytest

from metisfl_driver.local.folder.marker import RunIdentity
from tests.support.scripted_api_server import federation, status
from tests.unit.cli.model_files import MODEL, OBJECT, PROXY, model


@pytest.fixture(autouse=True)
def run_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("digits/logs").mkdir(parents=True)
    Path("digits/logs/controller.log").write_text("local\n")
    RunIdentity("digits", "1").mark(Path("digits"))


def test_a_federation_takes_precedence(metisfl, server):
    server.answers = {OBJECT.format("lab"): federation(), PROXY.format("lab", "latest"): model()}
    assert "write ./digits" in metisfl("model", "get", "digits").stderr
    assert Path("model.safetensors").read_bytes() == MODEL
    assert metisfl("logs", "./digits").output == "local\n"


def test_the_folder_is_used_without_such_a_federation_or_without_a_cluster(metisfl, monkeypatch):
    assert metisfl("logs", "digits").stdout == "local\n"
    assert metisfl("logs", "digits", "-n", "lab").exit_code == 1
    monkeypatch.setenv("KUBECONFIG", "missing")
    assert metisfl("logs", "digits").output == "local\n"


def test_the_folder_does_not_replace_a_cluster_that_refuses(metisfl, server):
    server.answers = {OBJECT.format("lab"): status(403, "Forbidden")}
    result = metisfl("logs", "digits")
    assert (result.exit_code, result.stdout) == (1, "")
    assert "write ./digits" in result.stderr
