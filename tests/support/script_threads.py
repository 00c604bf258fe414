"""Runs a function as the script of a real ScriptLearner, in a thread, because a process would import torch again."""

import os
import shutil
import sys
import threading
import traceback
from contextlib import contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

from metisfl.user_code.script_command import Command
from metisfl_learner.script import job, loop
from metisfl_learner.script.exchange import Exchange
from metisfl_learner.script.learner import ScriptLearner


class _Keeper:
    """What a Job uses of its guard's process."""

    def __init__(self, function, folder):
        self.returncode, self.stdin, self.closed = None, self, False
        self._function, self._folder = function, folder
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.exchange = Exchange(folder)
        self._thread.start()

    def _run(self):
        status = 1
        try:
            self._function()
            status = 0
        except SystemExit:
            pass
        except Exception:  # noqa: BLE001 - a process would print it, too
            traceback.print_exc()
        with suppress(FileNotFoundError):  # The learner may remove the folder at any time.
            (self._folder / "status.tmp").write_text(str(status))
            (self._folder / "status.tmp").replace(self._folder / "status")

    def poll(self):
        return None

    def close(self):
        self.closed = True

    def wait(self, seconds):
        if self._folder.exists():
            shutil.rmtree(self._folder.rename(Path(f"{self._folder}-ended")), ignore_errors=True)
        self._thread.join(seconds)


def _exchange_of_thread():
    return getattr(threading.current_thread(), "exchange", None)


@contextmanager
def scripts():
    """Provides `start(context, function)`, which returns a ScriptLearner."""
    functions = []
    processes = SimpleNamespace(
        Popen=lambda arguments, **_: _Keeper(functions[-1], arguments[4]), PIPE=None, TimeoutExpired=TimeoutError
    )

    def start(context, function):
        functions.append(function)
        return ScriptLearner(context)

    with (
        mock.patch.dict(os.environ, Command([sys.executable]).variables()),
        mock.patch.object(job, "subprocess", processes),
        mock.patch.object(loop, "_end_with_learner"),
        mock.patch.object(Exchange, "of_script", _exchange_of_thread),
    ):
        try:
            yield start
        finally:
            if ScriptLearner._current is not None:
                ScriptLearner._current._close()
