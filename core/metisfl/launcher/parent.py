"""The parent's side: starts children in one process group, and ends them."""

import json
import os
import platform
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from io import BytesIO
from multiprocessing.connection import Connection
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import IO, Any, Self

from metisfl.launcher import child, watchdog
from metisfl.launcher.endings import ending_of, last_line
from metisfl.launcher.forks import Fork, Request

Child = subprocess.Popen[bytes] | Fork

Log = Path | IO[bytes]
"""The file to which a child appends its standard output and error."""

_POLL_SECONDS = 0.01
_KILL_SECONDS = 10.0

_WITHOUT_THREADS = {
    # Each learner sets the number again for itself.
    "OPENBLAS_NUM_THREADS": "1",
    # pandas imports PyArrow, and NumExpr if that is installed.
    "JE_ARROW_MALLOC_CONF": "background_thread:false",
    "NUMEXPR_NUM_THREADS": "1",
}
"""These libraries would start threads when they are loaded, and a process with threads must not fork."""

_shared_server: ContextVar[socket.socket | None] = ContextVar("shared_server", default=None)
"""The fork server of `Launcher.sharing_server`."""


def python_module(name: str, *arguments: str, python: Path | None = None) -> tuple[str, ...]:
    """Return the command that runs a module, by default with this process's interpreter."""
    # With -P, files in the current folder do not shadow modules.
    return (str(python or _own_python()), "-P", "-m", name, *arguments)


def _own_python() -> Path:
    # A server that embeds Python, such as uWSGI, names its own program as the executable.
    is_python = Path(sys.executable).name.lower().startswith("python")
    return Path(sys.executable) if is_python else Path(sys.exec_prefix, "bin", "python3")


class Launcher:
    """Starts children. They and their descendants end with `close` or a `with` block, and if this process is killed.

    In that last case, they get `grace_seconds` between SIGTERM and SIGKILL. Ctrl-C in a terminal does not reach them,
    so that their parent can stop them in order. Starting anything raises OSError.
    """

    def __init__(self, grace_seconds: float = 0) -> None:
        self._children: list[Child] = []
        self._fork_server = _shared_server.get() or child.fork_server
        self._give_up_server: Callable[[], None] = lambda: None
        self._cleanup = ExitStack()
        self._folders = self._cleanup.enter_context(ExitStack())
        self._watchdog = subprocess.Popen(
            [_own_python(), "-I", "-S", watchdog.__file__, str(grace_seconds)],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            process_group=0,
        )
        self._cleanup.callback(self._kill_group)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def temporary_folder(self, prefix: str) -> Path:
        """Create a private folder that is removed after the children have ended, also if this process is killed."""
        folder = Path(self._folders.enter_context(TemporaryDirectory(prefix=prefix, ignore_cleanup_errors=True)))
        assert self._watchdog.stdin is not None
        self._watchdog.stdin.write(os.fsencode(folder) + b"\0")
        return folder

    def preload(
        self,
        modules: Sequence[str],
        environment: Mapping[str, str],
        user_folders: Iterable[Path],
        on_failure: Callable[[str], None] = lambda reason: None,
    ) -> None:
        """Begin to import modules in a server, from which children can be forked. Only Linux does that safely.

        The server fails if an import raises, starts a thread, or needs a module in the `user_folders`. Children are
        then started separately, and `on_failure` gets the reason.
        """
        if platform.system() != "Linux":
            return
        folders = [str(folder.absolute()) for folder in user_folders]
        command = python_module("metisfl.launcher.fork_server", json.dumps([modules, folders]))
        output = self._cleanup.enter_context(TemporaryFile())  # noqa: SIM115
        own_end, server_end = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self._fork_server = self._cleanup.enter_context(own_end)
        with server_end:
            server = self.start(command, {**environment, **_WITHOUT_THREADS}, output, stdin=server_end.fileno())
        self._children.remove(server)  # It outlasts `stop`, to report the exit of its forks.
        self._cleanup.callback(end_child, server)

        def give_up() -> None:
            end_child(server)  # It must not still handle the request.
            on_failure(last_line(output) or "the import has crashed, or takes too long")

        self._give_up_server = give_up

    @contextmanager
    def sharing_server(self) -> Iterator[None]:
        """Let the launchers that this thread creates in the block fork from the server of `preload`, too."""
        with _shared_server.set(self._fork_server):
            yield

    def start(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        log: Log,
        *,
        directory: Path | None = None,
        fork: bool = False,
        stdin: int | None = None,
    ) -> Child:
        """Start a child. With `fork`, which needs a command of `python_module`, it comes from a server if there is one:
        that of `preload`, or else the one from which this process was forked."""
        with ExitStack() as files:
            output = files.enter_context(log.open("ab")) if isinstance(log, Path) else log
            if stdin is None:
                stdin = files.enter_context(Path(os.devnull).open("rb")).fileno()
            if fork and self._fork_server is not None:
                request = Request(command[3:], dict(environment), (directory or Path()).absolute(), self._watchdog.pid)
                try:
                    forked = Fork(self._fork_server, request, stdin, output.fileno())
                except OSError:
                    self._fork_server = None
                    self._give_up_server()
                else:
                    self._children = [*self._running(), forked]
                    return forked
            return self.popen(command, env=environment, cwd=directory, stdin=stdin, stdout=output, stderr=output)

    def popen(self, command: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
        """Start a new program with the options of `subprocess.Popen`, for example with pipes."""
        process = subprocess.Popen(command, process_group=self._watchdog.pid, **options)
        self._children = [*self._running(), process]
        return process

    def connect(self, command: Sequence[str], environment: Mapping[str, str], log: Log) -> tuple[Child, Connection]:
        """Fork or start a child that calls `connection_to_parent`. Returns it and the other end of that connection."""
        own_end, child_end = socket.socketpair()
        with own_end, child_end:
            for each in (own_end, child_end):
                os.set_blocking(each.fileno(), True)  # The sockets of gevent do not block.
            started = self.start(command, environment, log, fork=True, stdin=child_end.fileno())
            return started, Connection(own_end.detach())

    def stop(self, grace_seconds: float, impatient: Callable[[], bool] = lambda: False) -> None:
        """Send SIGTERM to all children, and kill those left after `grace_seconds` or once `impatient` is true."""
        for running in self._running():
            running.terminate()
        deadline = time.monotonic() + grace_seconds
        while self._running() and time.monotonic() < deadline and not impatient():
            time.sleep(_POLL_SECONDS)
        for running in self._running():
            end_child(running)

    def close(self) -> None:
        """Kill all processes that are left. This can be called repeatedly."""
        with self._cleanup:
            for running in self._running():
                end_child(running)

    def _running(self) -> list[Child]:
        return [each for each in self._children if each.poll() is None]

    def _kill_group(self) -> None:
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self._watchdog.pid, signal.SIGKILL)
        self._watchdog.communicate()


@contextmanager
def temporary_folder(prefix: str) -> Iterator[Path]:
    """Yield a private folder that is removed after the block, and if this process is killed. Raises OSError."""
    with Launcher() as launcher:
        yield launcher.temporary_folder(prefix)


def output_of(command: Sequence[str], given: bytes, seconds: float) -> bytes:
    """Run a child with `given` as its input, and return its output.

    Raises ChildProcessError if it takes over `seconds`, or fails. The message is then its last line of errors.
    """
    pipe = subprocess.PIPE
    with Launcher() as launcher, launcher.popen(command, stdin=pipe, stdout=pipe, stderr=pipe) as process:
        try:
            output, errors = process.communicate(given, seconds)
        except subprocess.TimeoutExpired:
            raise ChildProcessError(f"its process has not ended within {seconds:g} s") from None
        finally:
            launcher.close()
    if status := process.returncode:
        raise ChildProcessError(last_line(BytesIO(errors)) or f"its process {ending_of(status)}")
    return output


def end_child(process: Child, seconds: float = 0) -> int | None:
    """Give a child `seconds` to exit by itself, and then kill it. Returns its exit status, or None if it cannot be
    killed, because it belongs to another user or waits for a disk."""
    with suppress(subprocess.TimeoutExpired):
        return process.wait(seconds)
    with suppress(subprocess.TimeoutExpired, PermissionError):
        process.kill()
        process.wait(_KILL_SECONDS)
    return process.poll()
