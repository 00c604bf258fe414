"""Child processes that exchange Python objects with their parent."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from pathlib import Path
from typing import NoReturn


def spawn(
    module: str, environment: Mapping[str, str], log: Path, *, arguments: Sequence[str] = (), new_session: bool = False
) -> tuple[subprocess.Popen[bytes], Connection]:
    """Run a module in a child process, and return the process and the connection to it.

    It finds `arguments` in `sys.argv[2:]`, and its output is appended to `log`. Raises OSError. Processes of
    `multiprocessing` are not used, because they would import the user's main module again, and cannot have their own
    environment.
    """
    parent_end, child_end = Pipe()
    with child_end, log.open("ab") as output:
        process = subprocess.Popen(
            [*_command(module, child_end.fileno()), *arguments],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            pass_fds=[child_end.fileno()],
            start_new_session=new_session,
        )
    return process, parent_end


def when_readable(connection: Connection, callback: Callable[[], None]) -> None:
    """Call `callback` whenever the connection has data, like `add_reader` of the running loop.

    uvloop makes the socket non-blocking, which is undone here: a Connection would fail with large messages.
    """
    asyncio.get_running_loop().add_reader(connection.fileno(), callback)
    os.set_blocking(connection.fileno(), True)


def restart_without_arguments(module: str, environment: Mapping[str, str]) -> NoReturn:
    """Replace a process that `spawn` has started by a new one, which has the same connection."""
    descriptor = int(sys.argv[1])
    os.set_inheritable(descriptor, True)
    os.execve(sys.executable, _command(module, descriptor), environment)


def _command(module: str, descriptor: int) -> list[str]:
    return [sys.executable, "-P", "-m", module, str(descriptor)]


def connection_to_parent() -> Connection:
    """Return the connection to the parent, in a process that `spawn` has started."""
    return Connection(int(sys.argv[1]))
