"""A stand-in for MLflow's server, and readers of what was tracked."""

import os
from unittest import mock

import pytest

from metisfl.backoff import Backoff
from metisfl_controller.tracking import follower, tensorboard
from metisfl_controller.tracking.mlflow_access import prepare_environment
from tests.tracking.fake_mlflow import FakeMlflow

TRACKING = {"mlflow": {"url": "http://127.0.0.1"}, "tensorBoard": {"directory": "board"}}


@pytest.fixture
def server(monkeypatch):
    fake = FakeMlflow()
    monkeypatch.setattr("requests.Session.get_adapter", lambda *_, **__: fake)
    monkeypatch.setattr(follower, "BACKOFF", Backoff(first=0.01, longest=0.02))
    monkeypatch.setattr(follower, "PAUSE_SECONDS", 0.01)
    monkeypatch.setattr(follower, "_FINAL_PAUSE_SECONDS", 0.01)
    with mock.patch.dict(os.environ):
        prepare_environment()
        import mlflow  # noqa: F401 - so that no deadline of a test includes the import

        yield fake


def in_mlflow(server, key):
    return [
        (each["step"], each["value"]) for run in server.runs for each in run["data"]["metrics"] if each["key"] == key
    ]


def event_file(folder):
    (file,) = folder.glob(f"state/board/test-*/{tensorboard.EVENT_FILE}")
    return file
