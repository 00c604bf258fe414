"""Leads the process group of a `Launcher`, and ends that group when its parent is gone, even after `kill -9`.

The parent keeps the other end of the standard input open, and writes the folders to it that must then be removed, each
with a final zero byte. The optional argument is the number of seconds that the group gets between SIGTERM and SIGKILL.
This file is run by its path, and imports only the standard library.
"""

import os
import select
import signal
import sys
import time
from contextlib import suppress


def main(grace_seconds: float) -> None:
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    parent, group = os.getppid(), os.getpid()
    folders = b""
    while True:
        if select.select([0], [], [], 1.0)[0]:
            if not (written := os.read(0, 4096)):
                break
            folders += written
        elif os.getppid() != parent:  # A fork of the parent may keep the pipe open after the parent's end.
            break

    # Only a process outside of the group can see that it is empty and outlive it, and a leader cannot leave it.
    if grace_seconds or folders:
        if os.fork():
            return
        os.setsid()
    with suppress(ProcessLookupError, PermissionError):
        if grace_seconds:
            os.killpg(group, signal.SIGTERM)
            deadline = time.monotonic() + grace_seconds
            while time.monotonic() < deadline:
                os.killpg(group, 0)
                time.sleep(0.02)
        os.killpg(group, signal.SIGKILL)

    import shutil  # It would delay every start.

    for folder in folders.split(b"\0")[:-1]:
        shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    main(float(sys.argv[1]) if sys.argv[1:] else 0.0)
