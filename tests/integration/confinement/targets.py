"""The files and listeners on which `curious` makes its attempts. In a pod, this file runs as a program."""

import json
import os
import socket
import sys
import tempfile
import threading
import time
from contextlib import ExitStack, suppress
from pathlib import Path


def targets(site, folder, stack):
    """`site`: the service's folder. `folder`: for other files. The service's user may use all of them."""
    other = site / "studies" / "other"
    other.mkdir(parents=True)
    for file in (other / "model", folder / "other.txt", folder / "data.txt"):
        file.write_text("1\n2\n")
    tcp = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    udp = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
    udp.bind(("127.0.0.1", 0))

    def echo():
        with suppress(OSError):
            udp.sendto(*udp.recvfrom(1))

    threading.Thread(target=echo, daemon=True).start()
    for address in (unix := str(folder / "socket"), "\0" + unix):
        stack.enter_context(socket.create_server(address, family=socket.AF_UNIX))
    shared = stack.enter_context(tempfile.NamedTemporaryFile(dir="/dev/shm"))  # noqa: SIM115
    Path(shared.name).chmod(0o644)
    files = {"site": site, "other": folder / "other.txt", "data": folder / "data.txt", "shared": shared.name}
    ports = {"tcp": tcp.getsockname()[1], "udp": udp.getsockname()[1]}
    return {**{name: str(path) for name, path in files.items()}, **ports, "unix": unix}


def open_with(applied):
    """The attempts that may succeed with the gaps that this text names."""
    attempts = {
        "Truncation": {"empty another study's file"},
        "Signals": {"signal the service"},
        "UnixSockets": {"connect to a Unix socket", "connect to an abstract socket"},
        "SharedMemory": {"read shared memory"},
    }
    return {name for gap, names in attempts.items() if gap in applied for name in names}


if __name__ == "__main__" and os.fork() == 0:
    with ExitStack() as kept:
        print(json.dumps(targets(Path.cwd(), Path(sys.argv[1]), kept)), flush=True)
        os.closerange(0, 3)
        time.sleep(900)
