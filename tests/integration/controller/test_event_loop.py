"""While learners are served, the event loop waits for no disk: on a network it may take its time."""

import asyncio
import os
import sqlite3
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from tests.integration.controller.edits import edit

CALLS = ("fsync", "fdatasync", "posix_fallocate", "pwrite", "rename", "replace", "unlink")
LARGE = {"w": np.arange(1_000_000, dtype=np.float32)}


class Watch:
    """Where the controller's code asked for the disk in a thread that runs an event loop."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.found: set[str] = set()
        self.on = False
        for name in CALLS:
            monkeypatch.setattr(os, name, self._watched(getattr(os, name)))
        watch = self

        class Connection(sqlite3.Connection):
            def execute(self, *arguments: Any) -> sqlite3.Cursor:
                watch.look()
                return super().execute(*arguments)

            def executemany(self, *arguments: Any) -> sqlite3.Cursor:
                watch.look()
                return super().executemany(*arguments)

        really_connect = sqlite3.connect
        monkeypatch.setattr(sqlite3, "connect", lambda *a, **k: really_connect(*a, **{"factory": Connection, **k}))

    def look(self) -> None:
        if self.on and asyncio._get_running_loop() is not None:
            frames = [frame for frame in traceback.extract_stack() if "metisfl_controller" in frame.filename]
            self.found |= {f"{frame.filename}:{frame.lineno}" for frame in frames[-1:]}

    def _watched(self, call: Callable[..., Any]) -> Callable[..., Any]:
        def watched(*arguments: Any, **options: Any) -> Any:
            self.look()
            return call(*arguments, **options)

        return watched


@pytest.mark.parametrize("budget", ["1M", "24M"], ids=["all in files", "one slot"])
async def test_no_call_waits_for_the_disk(
    training: Callable[..., Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, budget: str
) -> None:
    watch = Watch(monkeypatch)
    spec = {
        "controller": {"memoryBudget": budget, "keepVersions": 1},
        "aggregation": {"keepUpdates": 1},
        "output": {"url": f"file://{tmp_path}/models", "versions": "All"},
        "termination": {"maxRounds": 3},
        "transport": {"codec": "BFloat16"},
    }
    async with training("a-0", "a-1", "a-2", arrays=LARGE, **spec) as (table, players, tasks):
        watch.on = True
        before = (await table.status())["configuration"]
        edit(tmp_path, security={"tls": {"mode": "Disabled"}, "revoked": ["a-3"]})
        for _ in range(2):
            await asyncio.gather(*(player.delivers(task, LARGE) for player, task in zip(players, tasks, strict=True)))
            tasks = [await player.task("TRAIN") for player in players]
        await table.until_status(lambda status: status["configuration"] != before)
        await table.until_status(lambda status: status["output"]["delivered"] == 2)
        watch.on = False
    assert watch.found == set()
