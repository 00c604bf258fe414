"""A name that is both the folder of a run and a possible Federation."""

import sys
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
    server.answers = {OBJECT.format("lab"): federation(), PROXY.format("lab", "result"): model()}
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
    assert "a run on this machine, and perhaps a Federation" in result.stderr
    assert "write ./digits" in result.stderr


@pytest.mark.parametrize("command", ["statistics", "results", "status", "logs"])
def test_the_folder_of_a_project_is_not_a_run(metisfl, server, monkeypatch, command):
    Path("heart").mkdir()
    Path("heart/federation.yaml").touch()
    server.answers = {OBJECT.format("lab").replace("digits", "heart"): status(404, "not found")}
    assert "there is no Federation 'heart'" in metisfl(command, "heart").stderr
    monkeypatch.setenv("KUBECONFIG", "missing")
    assert "the folder ./heart holds no run, so 'heart' is taken for a Federation" in metisfl(command, "heart").stderr


@pytest.mark.parametrize("command", ["statistics", "results"])
def test_results_are_read_from_the_folder_without_asking_the_cluster(metisfl, server, command):
    server.answers = {OBJECT.format("lab"): federation()}
    assert "digits has no summary.json" in metisfl(command, "digits").stderr
    assert not server.asked


def test_a_folder_with_downloaded_results_is_not_continued(metisfl):
    Path("downloaded").mkdir()
    Path("downloaded/summary.json").touch()
    assert "has only the results of a run" in metisfl("resume", "./downloaded").stderr


@pytest.mark.parametrize("command", ["resume", "retry"])
def test_the_folder_of_a_simulation_is_not_continued_as_a_run(metisfl, command):
    Path("digits/simulation").mkdir()
    result = metisfl(command, "./digits")
    assert result.exit_code == 2
    assert "./digits contains a simulation; repeat its `metisfl simulate` command" in result.stderr
    assert not Path("digits/history.sqlite").exists()


@pytest.mark.skipif(sys.platform != "linux", reason="other systems always have a desktop")
@pytest.mark.parametrize(
    ("display", "has_browser", "problem"),
    [("", True, "there is no desktop to open a browser on"), (":0", False, "no browser was found"), (":0", True, "")],
)
def test_the_report_of_a_run_that_has_ended_is_opened_if_possible(metisfl, monkeypatch, display, has_browser, problem):
    Path("digits/summary.json").touch()
    monkeypatch.delenv("WAYLAND_DISPLAY", raising=False)
    monkeypatch.delenv("BROWSER", raising=False)
    monkeypatch.setenv("DISPLAY", display)
    opened = []
    monkeypatch.setattr("webbrowser.open", lambda address: opened.append(address) or has_browser)
    result = metisfl("ui", "./digits", "--open")
    report = Path("digits/report.html").absolute().as_uri()
    assert result.stdout == f"web page: {report}\n"
    assert result.stderr == (f"the web page was not opened: {problem}\n" if problem else "")
    assert opened == ([report] if display else [])
