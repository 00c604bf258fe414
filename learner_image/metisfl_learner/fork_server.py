"""`python -m metisfl_learner.fork_server REQUEST`: forks learners from a process that has already imported their
libraries, because importing them takes each learner a few seconds. REQUEST is JSON with `modules`, `folders` of the
user's code, and whether the learners read `tables`.

A user's code could notice the difference from a site: forked processes share their hash seed and the settings that
libraries read on import. So a project has to ask for it with `learner.preload`.

`metisfl run` writes one JSON line for each learner to standard input: `{"environment": {…}, "log": path}`. The
responses on standard output are `{"started": pid}` for each request in order, and `{"ended": pid, "status": n}` when a
learner exits, with a negative status for a signal. The server ends when its input is closed.

Forking is safe as long as a process has no threads and no gRPC channels, and has not run a parallel region of OpenMP.
If an import starts a thread, the server ends immediately, and learners are started separately.
"""

from __future__ import annotations

import atexit
import gc
import json
import os
import select
import signal
import sys
import threading
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

from metisfl.host.garbage import may_have_open_file
from metisfl.user_code.preloading import preload

_FOR_TABLES = (
    "metisfl_learner.privacy.analyses",
    "metisfl_learner.privacy.questions",
    "metisfl_learner.tables.analysed_rows",
    "metisfl_reader.reading",
    "metisfl_learner.tables.site_rows",
    "metisfl_learner.tables.table",
)
"""The modules to preload for tables.

A learner would import them, and with them pandas and Pydantic, once it knows that the federation has a table.
"""


def main() -> int:
    """Handle requests until the input is closed. In each forked process, run the learner."""
    # Imports hardly create garbage, and take a tenth longer with collections.
    gc.disable()
    wanted = json.loads(sys.argv[1])
    for_tables = _FOR_TABLES if wanted["tables"] else ()
    preload(["metisfl_learner.__main__", *for_tables, *wanted["modules"]], wanted["folders"])
    # Collections in the learners ignore these modules, so most of their memory stays shared.
    gc.freeze()

    thread_count = len(list(Path("/proc/self/task").iterdir()))
    if thread_count > 1:
        return 1

    request = _serve()
    if request is None:
        return 0

    # Only a forked process gets here.
    gc.enable()
    _set_up(request["environment"], Path(request["log"]))
    from metisfl_learner.__main__ import main as learn

    return learn()


def _serve() -> dict[str, Any] | None:
    """Fork a process for each request. Returns the request in the new process, and None at the end of the input."""
    # The exit of a child interrupts waiting for requests.
    wakeup_reader, wakeup_writer = os.pipe()
    os.set_blocking(wakeup_writer, False)
    signal.set_wakeup_fd(wakeup_writer, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda number, frame: None)
    signal.signal(signal.SIGINT, signal.SIG_IGN)

    stdin = 0
    incomplete_line = b""
    while True:
        ready, _, _ = select.select([stdin, wakeup_reader], [], [])
        if wakeup_reader in ready:
            os.read(wakeup_reader, 512)
            _report_ended()
        if stdin not in ready:
            continue

        data = os.read(stdin, 1 << 16)
        if not data:
            return None
        *lines, incomplete_line = (incomplete_line + data).split(b"\n")
        for line in lines:
            pid = os.fork()
            if pid == 0:
                signal.set_wakeup_fd(-1)
                for descriptor in (wakeup_reader, wakeup_writer):
                    os.close(descriptor)
                request: dict[str, Any] = json.loads(line)
                return request
            _answer({"started": pid})


def _report_ended() -> None:
    """Write a response for each learner that has exited since the last call."""
    with suppress(ChildProcessError):
        while True:
            pid, status = os.waitpid(-1, os.WNOHANG)
            if not pid:
                break
            _answer({"ended": pid, "status": os.waitstatus_to_exitcode(status)})


def _answer(answer: Mapping[str, int]) -> None:
    # The runner may have exited. The watchdog then ends this process.
    with suppress(OSError):
        os.write(1, json.dumps(answer).encode() + b"\n")


def _set_up(environment: Mapping[str, str], log: Path) -> None:
    """Prepare a forked process as if it had been started with this environment and log."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)

    null_input = os.open(os.devnull, os.O_RDONLY)
    log_output = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o666)
    for descriptor, standard in ((null_input, 0), (log_output, 1), (log_output, 2)):
        os.dup2(descriptor, standard)
    os.close(null_input)
    os.close(log_output)

    os.environ.clear()
    os.environ.update(environment)

    # Otherwise, all learners would draw the same random numbers. Python's own generator is reseeded automatically.
    if numpy := sys.modules.get("numpy"):
        numpy.random.seed()
    if torch := sys.modules.get("torch"):
        torch.default_generator.seed()


def _exit(status: int) -> NoReturn:
    """End a forked process like multiprocessing does: wait for threads and run exit functions, but do not free the
    libraries' objects. That would take a second, because it copies the memory that is shared with the server."""
    if may_have_open_file():
        sys.exit(status)  # Only freeing a file's object completes the file.
    threading._shutdown()  # type: ignore[attr-defined]
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        with suppress(OSError):
            stream.flush()
    os._exit(status)


if __name__ == "__main__":
    _exit(main())
