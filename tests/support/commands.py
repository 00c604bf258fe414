"""Runs `metisfl` commands without the time for imports, which is most of the time of a small federation.

A command is forked from a process that has imported the product (`preloaded`). Where the command would start
`python -m MODULE`, it forks again and runs the module. Arguments, environment, process groups, files, connections and
exit statuses are as in a user's run. Variables that an interpreter or a preloaded library reads at its start have no
effect, so tests of how processes start need a new interpreter, and so does one test of each command.

Unlike in a user's run, learners with a test's code come from the fork server, so that they import their framework once.
"""

import atexit
import gc
import importlib
import os
import runpy
import signal
import subprocess
import sys
import tempfile
import threading
import time
import traceback
import weakref
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from itertools import pairwise, takewhile
from pathlib import Path
from types import FrameType
from typing import Any, NoReturn

from metisfl.project import frozen_imports
from metisfl_controller.libraries import allow_scipy
from tests.support.deadlines import DEADLINES_VARIABLE, Deadlines
from tests.support.processes import Process
from tests.support.waiting import HANG_SECONDS, eventually

_PYTHON_M = [sys.executable, "-P", "-m"]

_WITH_EXIT_FUNCTIONS = ("metisfl.launcher.fork_server", "metisfl_simulation.workers", "metisfl_driver.prediction.child")
"""The programs that end in `launcher.child.end`, which leaves threads and exit functions to Python."""


def start(
    arguments: Sequence[object],
    folder: Path,
    output: Path,
    errors: Path | None = None,
    *,
    environment: Mapping[str, str | None] | None = None,
    forked: bool = True,
    module: str = "metisfl",
    stdin: Path = Path(os.devnull),
) -> Command:
    """Start `metisfl` in `folder`, with `environment` added to this process's; None removes a variable. Its standard
    output is appended to `output`, and its standard error to `errors`, by default the same file. Only Linux forks.
    `module` names another program than `metisfl`."""
    words, errors = list(map(str, arguments)), errors or output
    variables = {name: value for name, value in {**os.environ, **(environment or {})}.items() if value is not None}
    with stdin.open("rb") as given, output.open("ab") as out, errors.open("ab") as err:
        if forked and sys.platform == "linux":
            return Forked(Process(partial(_redirected, stdin, output, folder, words, variables, module), {}, errors))
        command = [*_PYTHON_M, module, *words]
        return subprocess.Popen(command, cwd=folder, env=variables, stdin=given, stdout=out, stderr=err)


def run(
    arguments: Sequence[object], folder: Path, *, seconds: float = HANG_SECONDS, **options: Any
) -> subprocess.CompletedProcess[str]:
    """Run `metisfl` to its end, for at most `seconds`. `options` are those of `start`."""
    with tempfile.TemporaryDirectory() as streams:
        output, errors = Path(streams, "output"), Path(streams, "errors")
        process = start(arguments, folder, output, errors, **options)
        try:
            process.wait(seconds)
        finally:
            process.kill()
            process.wait()
        return subprocess.CompletedProcess(arguments, process.returncode, output.read_text(), errors.read_text())


class Forked:
    """The methods of `subprocess.Popen` that control a process."""

    def __init__(self, process: Process) -> None:
        self._process = process
        self.pid = process.pid

    @property
    def returncode(self) -> int | None:
        return self._process.exit_status

    def poll(self) -> int | None:
        return self.returncode

    def wait(self, timeout: float = HANG_SECONDS) -> int | None:
        log = self._process.log
        eventually(lambda: self.poll() is not None, "the command ends", timeout, pause=0.02, state=log.read_text)
        return self.returncode

    def send_signal(self, number: int) -> None:
        self._process.signal(number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


Command = Forked | subprocess.Popen[bytes]


def become_command(
    folder: Path, arguments: Sequence[str], environment: Mapping[str, str], module: str = "metisfl"
) -> NoReturn:
    """Run `metisfl` in this process, which `Process` has forked."""
    os.chdir(folder)
    subprocess.Popen = _ForkingPopen
    if not _is_replaced("metisfl_learner", environment):
        plan, run = (importlib.import_module(f"metisfl_driver.local.{name}") for name in ("plan", "run"))
        asked = plan.preloaded_modules
        plan.preloaded_modules = run.preloaded_modules = lambda *given: asked(*given) or ["metisfl_learner.__main__"]
    os.execve = lambda _, argv, environment: _run_module(argv, environment)
    _run_module([*_PYTHON_M, module, *arguments], environment)


def _redirected(
    stdin: Path, output: Path, folder: Path, arguments: Sequence[str], environment: Mapping[str, str], module: str
) -> NoReturn:
    sys.stdin = stdin.open(encoding="utf-8")
    with output.open("ab") as file:
        os.dup2(file.fileno(), 1)
    become_command(folder, arguments, environment, module)


class _ForkingPopen(subprocess.Popen):
    def __init__(self, argv: Sequence[str], **options: Any) -> None:
        command, environment = list(argv), dict(options.get("env") or os.environ)
        if command[0] == "env":  # A standing site starts its learners with `env NAME=VALUE… python`.
            assigned = list(takewhile(lambda word: "=" in word, command[1:]))
            command = command[1 + len(assigned) :]
            environment.update(word.split("=", 1) for word in assigned)
        # A fork of a controller would inherit its running event loop and gRPC's state.
        may_fork = command[:3] == _PYTHON_M and command[3] != "metisfl_controller.transfer_processes"
        if may_fork and not _is_replaced(command[3], environment) and _await_other_threads():
            # Called after the fork, when streams and process group are set up. It never returns, so there is no exec.
            options["preexec_fn"] = partial(_run_child, command, environment, options.get("pass_fds", ()))
        super().__init__(argv, **options)


def _is_replaced(module: str, environment: Mapping[str, str]) -> bool:
    """Whether PYTHONPATH has a stand-in for the module's package. A fork would run the package that it has imported."""
    package = module.partition(".")[0]
    folders = {Path(folder, package) for folder in environment.get("PYTHONPATH", "").split(os.pathsep) if folder}
    others = folders - set(map(Path, getattr(sys.modules.get(package), "__path__", ())))
    return package.startswith("metisfl") and any((folder / "__main__.py").exists() for folder in others)


def _await_other_threads() -> bool:
    """Wait while another thread imports or makes a request, because a fork would inherit its locks. Returns whether
    the process may fork now."""

    def is_busy(top: FrameType) -> bool:
        modules = {frame.f_globals.get("__name__", "").partition(".")[0] for frame, _ in traceback.walk_stack(top)}
        # A site's thread that is between two imports would begin the next one before the fork.
        polls = "metisfl_site" in modules and top.f_code is not threading.Condition.wait.__code__
        return polls or bool(modules & {"importlib", "httpx", "ssl"})

    deadline = time.monotonic() + 10
    while any(is_busy(top) for thread, top in sys._current_frames().items() if thread != threading.get_ident()):
        if time.monotonic() > deadline:
            return False
        time.sleep(0.005)
    return True


def _run_child(argv: Sequence[str], environment: Mapping[str, str], passed: Collection[int]) -> NoReturn:
    # The parent's objects must not be collected: they would close descriptors whose numbers are in use again.
    gc.freeze()
    gc.enable()
    # Nor may this process delete the parent's temporary folders when it ends.
    for finalizer in weakref.finalize._registry:  # type: ignore[attr-defined]
        finalizer.atexit = False
    signal.set_wakeup_fd(-1)
    kept = [2, *sorted(passed), os.sysconf("SC_OPEN_MAX")]
    for below, above in pairwise(kept):
        os.closerange(below + 1, above)
    sys.stdin = open(0, closefd=False)  # noqa: SIM115 - multiprocessing has replaced it with /dev/null
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_DFL)
    _run_module(argv, environment)


def _import_frameworks(entrypoint: str) -> None:
    """Import the slow libraries that the entrypoint's file names, without running that file."""
    name = entrypoint.partition(":")[0].replace(".", "/") + ".py"
    files = [Path(folder, name) for folder in sys.path]
    source = next((file.read_bytes() for file in files if file.is_file()), b"")
    for framework in ("torch", "sklearn"):
        if framework.encode() in source:
            importlib.import_module(f"metisfl_learner.adapters.{framework}")
    if b"peft" in source:
        importlib.import_module("peft")
        importlib.import_module("transformers").Trainer  # noqa: B018 - Transformers imports it on first use
    if "torch" in sys.modules:
        importlib.import_module("torch._dynamo")  # Each learner's first optimiser would import it.


def _run_module(argv: Sequence[str], environment: Mapping[str, str]) -> NoReturn:
    os.environ.clear()
    os.environ.update(environment)
    tempfile.tempdir = None  # The parent has cached its own folder, in which confined code cannot write.
    sys.path[:0] = filter(None, environment.get("PYTHONPATH", "").split(os.pathsep))
    if Path(sys.path[0], frozen_imports.CONTENTS).exists():  # An interpreter would import it at its start.
        sys.modules.pop("sitecustomize", None)
        importlib.import_module("sitecustomize")
    sys.dont_write_bytecode = bool(environment.get("PYTHONDONTWRITEBYTECODE"))
    allow_scipy()
    sys.argv, status = list(map(str, argv[3:])), 1
    sys.modules.pop(f"{argv[3]}.__main__", None)
    try:
        if argv[3] == "metisfl.launcher.fork_server" and "metisfl_learner.__main__" in argv[4]:
            _import_frameworks(environment["METISFL_ENTRYPOINT"])
        if argv[3] == "metisfl_controller" and DEADLINES_VARIABLE in environment:
            Deadlines(Path(environment[DEADLINES_VARIABLE])).install()
        runpy.run_module(argv[3], run_name="__main__")
        status = 0
    except SystemExit as exit_:
        if isinstance(exit_.code, str):
            print(exit_.code, file=sys.stderr)
        else:
            status = int(exit_.code or 0)
    except Exception:  # noqa: BLE001 - as the interpreter would
        traceback.print_exc()
    finally:
        if argv[3] in _WITH_EXIT_FUNCTIONS:
            threading._shutdown()  # type: ignore[attr-defined]
            atexit._run_exitfuncs()
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(status)
