"""What the service learns from the process of a study."""

import logging

import pytest

from metisfl.offers.learners import Learner, Plan
from tests.waiting import eventually


def ending(stage, script, **plan):
    study = stage.receive("study")
    place = stage.folder.workplace(study.key)
    learner = Learner(place, study.offer, Plan(("sh", "-c", script), None, stage.root, **plan))
    return eventually(learner.ending, "the process ends")


@pytest.mark.parametrize(
    ("script", "cause"),
    [
        ("kill -KILL $$", "killed by SIGKILL, probably for lack of memory"),
        ("exit 137", "killed by SIGKILL, probably for lack of memory"),
        ("exit 139", "killed by SIGSEGV"),
        ("exit 1", "the last line"),
    ],
)
def test_an_end_without_a_message_has_a_cause(staged, script, cause):
    assert cause in ending(staged(), f"echo the last line; {script}").message


@pytest.mark.parametrize("in_pod", [False, True])
def test_in_a_pod_the_output_is_in_the_log_of_the_service(staged, monkeypatch, caplog, in_pod):
    if in_pod:
        monkeypatch.setenv("METISFL_POD_NAME", "site-0")
    caplog.set_level(logging.INFO, "metisfl.offers")
    ending(staged(), "echo round 1")
    assert ("study| round 1" in caplog.messages) == in_pod


def test_the_search_path_of_the_service_does_not_lead_to_the_studys_code(staged, monkeypatch, tmp_path):
    stage = staged()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", ":/opt/models:own")
    shown = ending(stage, "echo $PYTHONPATH; exit 1", confinement="{}").message
    assert shown.strip() == f"{tmp_path}:/opt/models:{tmp_path}/own"
