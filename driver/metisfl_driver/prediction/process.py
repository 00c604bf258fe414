"""Starts and controls the child process that runs a model's code, so that the calling program stays as it is."""

import json
import os
import subprocess
import sys
import threading
import weakref
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any

from metisfl.display.formatting import printable
from metisfl.launcher.endings import ending_of
from metisfl.launcher.parent import Launcher, end_child, python_module
from metisfl.sites.outcome import PYTHON_FILE
from metisfl_driver.prediction import Notify, PredictionError
from metisfl_driver.prediction.confined import confined_request, confinement_of, sandbox_request
from metisfl_driver.prediction.given_data import GivenData
from metisfl_driver.prediction.library_settings import LibrarySettings
from metisfl_driver.prediction.messages import Load, Predict, Unload, decode_batch, pickled, receive, send, take_text
from metisfl_driver.prediction.models import Batch, Description, ModelRequest, Scoring
from metisfl_driver.prediction.stored import StoredResult

_CHILD = "metisfl_driver.prediction.child"
_CONFINED = "metisfl_site.confinement"
_STOP_SECONDS = 5
_SHOWN_LINES = 10


@dataclass(frozen=True)
class Listener:
    """Gets what the child says beside its answers."""

    notify: Notify
    stdout: Callable[[str], object]
    """A function that gets what the model's code has printed to standard output."""

    stderr: Callable[[str], object]


@dataclass(frozen=True)
class Launch:
    """How a child is started. A child serves only the calls that would start it in the same way."""

    search_path: Sequence[str] = ()
    """Where the program imports from. Confined code could read these folders, so it does not get them."""

    confinement: Path | None = None
    data: Sequence[Path] = ()
    """The paths that a confined child may read."""

    python: Path | None = None
    """The interpreter of the site's environment in which the model was trained. By default, the program's is used."""

    @classmethod
    def of(cls, result: StoredResult, data: Sequence[Path] = ()) -> Launch:
        """Start a child as the site has started the training, or else like this program. Raises PredictionError."""
        python = result.provenance.python
        if python is not None and not python.is_file():
            raise PredictionError(f"{python} has trained the model, and is gone; restore it, or edit {PYTHON_FILE}")
        if confinement := confinement_of(result.model):
            return cls(confinement=confinement, data=data, python=python)
        return cls(python=python) if python else cls([str(Path(entry).absolute()) for entry in sys.path])


class ModelProcess:
    """A child process with at most one model. One thread at a time may use it. Its methods raise PredictionError."""

    description: Description | None = None
    """The description of the model that is loaded."""

    def __init__(self, launch: Launch) -> None:
        self.launch = launch
        environment = dict(os.environ)
        if launch.search_path:
            environment["PYTHONPATH"] = os.pathsep.join(launch.search_path)
        command = python_module(_CONFINED if launch.confinement else _CHILD, python=launch.python)
        try:
            with ExitStack() as stack:
                self._printed = stack.enter_context(TemporaryFile("a+b", buffering=0))
                launcher = stack.enter_context(Launcher(_STOP_SECONDS))
                pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
                self._child = launcher.popen(command, env=environment, stderr=self._printed, **pipes)
                stack.enter_context(self._child)
                stack.callback(launcher.stop, _STOP_SECONDS)
                self.stop = weakref.finalize(self, _close_unless_forked, stack.pop_all(), os.getpid())
        except OSError as error:
            raise PredictionError(f"the process for the model's code cannot be started: {error}") from error

    @property
    def is_running(self) -> bool:
        return self._child.poll() is None

    def load(self, load: Load, listener: Listener) -> Description:
        """Load a model. A confined child can load only one."""
        if self.launch.confinement is not None:
            load = Load(confined_request(load.request), load.folder, environment=None)
            with suppress(OSError):  # The next request shows why the child has ended.
                assert self._child.stdin is not None
                sandbox = sandbox_request(load, self.launch.confinement, self.launch.data, ["-P", "-m", _CHILD])
                self._child.stdin.write(f"{sandbox}\n".encode())
        (fields,) = self._ask(load, listener)
        self.description = Description(**fields)
        return self.description

    def batches(
        self, data: GivenData, listener: Listener, *, labelled: bool, scoring: Scoring | None = None
    ) -> Iterator[Batch]:
        """Yield the predictions of the loaded model. The child is stopped unless all of them are taken."""
        yield from map(decode_batch, self._ask(Predict(data, labelled, scoring), listener))

    def unload(self, listener: Listener) -> None:
        self.description = None
        list(self._ask(Unload(), listener))

    def _ask(self, request: object, listener: Listener) -> Iterator[Any]:
        """Send a request, and yield the content of its answers."""
        assert self._child.stdin is not None
        message = pickled(request)
        kind = content = None
        try:
            with suppress(OSError):  # Reading shows that the child has ended.
                send(self._child.stdin, message)
            while kind not in ("end", "error"):
                kind, content = self._next_answer()
                if printed := take_text(self._printed):
                    listener.stderr(printed)
                if kind == "output":
                    listener.stdout(str(content))
                elif kind == "note":
                    listener.notify(str(content))
                elif kind in ("model", "batch"):
                    yield content
        finally:
            if kind not in ("end", "error"):
                self.stop()  # The next request would get the remaining answers.
        if kind == "error":
            raise PredictionError(_printable_lines(str(content).splitlines()))

    def _next_answer(self) -> tuple[str, Any]:
        assert self._child.stdout is not None
        try:
            kind, content = json.loads(receive(self._child.stdout))
        except EOFError, ValueError, TypeError:
            status = end_child(self._child, _STOP_SECONDS)
            summary = f"the process that runs the model's code {ending_of(status or 0)}"
            last_lines = take_text(self._printed).splitlines()[-_SHOWN_LINES:]
            raise PredictionError(_printable_lines([summary, *last_lines])) from None
        return kind, content


@dataclass
class _Slot:
    lock: threading.Lock
    process: ModelProcess | None = None


class SharedProcess:
    """Lends one ModelProcess to one thread at a time. Each fork of the program gets a process of its own."""

    def __init__(self) -> None:
        self._slots: dict[int, _Slot] = {}

    @contextmanager
    def reserved(self, launch: Launch) -> Iterator[ModelProcess]:
        """Wait for the other threads, and yield a running process. Raises PredictionError."""
        slot = self._own_slot()
        with slot.lock:
            if slot.process is None or slot.process.launch != launch or not slot.process.is_running:
                if slot.process is not None:
                    slot.process.stop()
                slot.process = ModelProcess(launch)
            yield slot.process

    def stop(self) -> None:
        """Wait for the other threads, and end the process."""
        slot = self._own_slot()
        with slot.lock:
            if slot.process is not None:
                slot.process.stop()

    def _own_slot(self) -> _Slot:
        # A server's worker may let gevent replace `threading.Lock` after this module was imported. Waiting for the
        # original lock would stop all greenlets, including the one that holds it.
        return self._slots.setdefault(os.getpid(), _Slot(threading.Lock()))


def load_here(request: ModelRequest, launch: Launch) -> Load:
    """Return the request to load a model in this program's working folder, and with its variables and settings."""
    # Only a child that imports from the program's folders has the same libraries and plug-ins.
    libraries = LibrarySettings.of_program() if launch.search_path else None
    return Load(request, Path.cwd(), dict(os.environ), libraries)


def _close_unless_forked(stack: ExitStack, owner: int) -> None:
    if os.getpid() == owner:  # A fork of the program leaves the child to its parent.
        stack.close()


def _printable_lines(lines: Sequence[str]) -> str:
    return "\n".join(map(printable, lines))
