"""Imports libraries once, and forks a process for each request. `Launcher.preload` starts it.

Its argument is a JSON pair: the modules to import, and the folders of the user's code. Its standard input is a socket.
A request is one packet with a pickled `Request` and four descriptors: a socket for the answers, the child's input and
output, and the other end of that socket. The answers are the child's process id, and later its exit status.

Forking is safe as long as a process has no threads and no gRPC channels, and has not run a parallel region of OpenMP.
A fork can use a GPU as long as that process has not initialised CUDA. Forks share their hash seed, and the settings
that libraries read when they are imported. A user's code could notice that, so `metisfl run` only forks it if the
project sets `learner.preload`.
"""

import gc
import importlib
import json
import os
import pickle
import runpy
import select
import signal
import socket
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from importlib.machinery import PathFinder
from pathlib import Path

from metisfl.launcher import child
from metisfl.launcher.forks import NUMBER, Request

_REQUEST_BYTES = 1 << 20

_ASK_WITHOUT_CUDA = "PYTORCH_NVML_BASED_CUDA_CHECK"
"""With this variable, a library that calls `torch.cuda.is_available()` during its import does not initialise CUDA."""


class _UserCodeGuard:
    """A finder for `sys.meta_path` that finds nothing, and exits before a module in one of the folders is imported."""

    def __init__(self, folders: Sequence[str]) -> None:
        self._folders = folders

    def find_spec(self, name: str, path: Sequence[str] | None, target: object = None) -> None:
        package = name.partition(".")[0]
        spec = PathFinder.find_spec(name, path)
        if spec is None or spec.origin is None or package.startswith("metisfl"):
            return
        # The package's name is part of the test, because a folder may also contain a virtual environment.
        starts = tuple(f"{folder}{os.sep}{package}{end}" for folder in self._folders for end in (".", os.sep))
        if spec.origin.startswith(starts):
            # A library would catch an ImportError, and then differ from the one in a new process.
            raise SystemExit(f"{name} is a module of the project, and only libraries can be preloaded")


def main() -> None:
    requests = socket.socket(fileno=os.dup(0))
    initial = dict(os.environ)
    os.environ.setdefault(_ASK_WITHOUT_CUDA, "1")
    try:
        _preload(*json.loads(sys.argv[1]))
    except BaseException as error:  # noqa: BLE001 - a child that is started separately meets it again, and reports it
        print(f"\n{error}", flush=True)
        os._exit(1)  # A normal exit would wait for threads.
    os.environ.pop(_ASK_WITHOUT_CUDA, None)
    set_by_imports = dict(os.environ.items() - initial.items())

    with requests:
        request, descriptors = _serve(requests)
    # Only a fork gets here.
    _set_up(request, descriptors, set_by_imports)
    sys.argv = list(request.arguments)
    for name in (sys.argv[0], f"{sys.argv[0]}.__main__"):
        if not hasattr(sys.modules.get(name), "__path__"):
            sys.modules.pop(name, None)  # runpy warns of a main module that has been imported.
    try:
        runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
    except SystemExit as exit_:
        if not isinstance(exit_.code, int):
            raise
        child.end(exit_.code)
    child.end()


def _preload(modules: Sequence[str], user_folders: Sequence[str]) -> None:
    """Import the modules. Raises what they raise, and SystemExit if this process must not fork afterwards."""
    # Imports hardly create garbage, and take a tenth longer with collections.
    gc.disable()
    sys.argv = ["-m"]  # Packages see this while `python -m` imports them, and `metisfl_learner` then prepares gRPC.
    guard = _UserCodeGuard(user_folders)
    sys.meta_path.insert(0, guard)
    for name in modules:
        importlib.import_module(name)
    if "torch" in sys.modules:
        # The first optimiser would import it, which takes as long as importing PyTorch.
        importlib.import_module("torch._dynamo")
    sys.meta_path.remove(guard)
    # Collections in the forks ignore these objects, so most of their memory stays shared.
    gc.freeze()
    gc.enable()
    # CUDA keeps this device open from its initialisation on. Under WSL, only the thread that it starts shows it.
    if any(path.resolve().name == "nvidia-uvm" for path in Path("/proc/self/fd").iterdir()):
        raise SystemExit("a library initialises CUDA when it is imported")
    if len(list(Path("/proc/self/task").iterdir())) > 1:
        raise SystemExit("a library starts a thread when it is imported")


def _serve(requests: socket.socket) -> tuple[Request, list[int]]:
    """Fork for each request, and return it in the fork. Exit when no process can send requests any more."""
    # The exit of a child interrupts waiting for requests.
    wakeup_reader, wakeup_writer = os.pipe()
    os.set_blocking(wakeup_writer, False)
    signal.set_wakeup_fd(wakeup_writer, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    # Children that are being stopped still need their exit reported. Ignoring it would lose a signal to a new fork.
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])

    answers: dict[int, int] = {}
    while True:
        ready, _, _ = select.select([requests.fileno(), wakeup_reader], [], [])
        if wakeup_reader in ready:
            os.read(wakeup_reader, 512)
            _report_ended(answers)
            continue

        message, descriptors, _, _ = socket.recv_fds(requests, _REQUEST_BYTES, 4)
        if not message:
            os._exit(0)
        answer, *for_child = descriptors
        if (pid := os.fork()) == 0:
            signal.set_wakeup_fd(-1)
            _close(wakeup_reader, wakeup_writer, answer, *answers.values())
            return pickle.loads(message), for_child
        _close(*for_child)
        answers[pid] = answer
        _answer(answer, pid)


def _report_ended(answers: dict[int, int]) -> None:
    """Send the exit status of each child that has ended, and remove its socket from `answers`."""
    for pid in list(answers):
        ended, status = os.waitpid(pid, os.WNOHANG)
        if ended:
            _answer(answers[pid], os.waitstatus_to_exitcode(status))
            _close(answers.pop(pid))


def _answer(descriptor: int, number: int) -> None:
    with suppress(ConnectionError):  # The parent has exited, and its watchdog ends the child.
        os.write(descriptor, NUMBER.pack(number))


def _close(*descriptors: int) -> None:
    for descriptor in descriptors:
        os.close(descriptor)


def _set_up(request: Request, descriptors: Sequence[int], set_by_imports: Mapping[str, str]) -> None:
    """Make a fork like a new interpreter that was started as requested, and has imported the libraries."""
    given, output, server = descriptors
    for descriptor, standard in ((given, 0), (output, 1), (output, 2)):
        os.dup2(descriptor, standard)
    _close(given, output)
    os.set_inheritable(server, False)
    child.fork_server = socket.socket(fileno=server)
    child.request = request

    os.setpgid(0, request.group)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])

    os.chdir(request.directory)
    if (folders := request.environment.get("PYTHONPATH")) and folders != os.environ.get("PYTHONPATH"):
        sys.path[:] = dict.fromkeys([*folders.split(os.pathsep), *sys.path])
    importlib.invalidate_caches()
    os.environ.clear()
    os.environ.update({**set_by_imports, **request.environment})

    # Otherwise, all forks would draw the same random numbers. Python reseeds its own generator.
    if numpy_random := sys.modules.get("numpy.random"):
        numpy_random.seed()
    if torch := sys.modules.get("torch"):
        torch.default_generator.seed()


if __name__ == "__main__":
    main()
