"""A site's service does not end learners or table jobs that are working."""

import subprocess
import sys

import pytest

from metisfl_site.offers.serving import service
from tests.unit.offers.staged import Stage


def test_a_working_learner_keeps_its_place_while_its_controller_is_away(tmp_path, monkeypatch):
    monkeypatch.setattr(service, "_WORKING_SECONDS", 0)
    stage = Stage(tmp_path, monkeypatch, maxRunning=1)
    working, waiting = stage.receive("one"), stage.receive("two")
    for study in (working, waiting):
        stage.accept(study)
        stage.settle()
    learners = stage.learning()
    stage.down.add(working.id)
    stage.settle()
    assert stage.learning() == learners

    monkeypatch.setattr(service, "RECONNECT_SECONDS", 0)
    stage.settle()
    assert list(stage.learning()) == [waiting.id]


@pytest.mark.extended
def test_a_table_job_that_gets_no_data_ends_with_the_cause():
    command = [sys.executable, "-m", "metisfl_site.offers.table_jobs", "site_headings", "0.2"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as job:
        assert job.wait(60) == 1
        assert "no data has arrived for 0.2 s" in job.stderr.read()
