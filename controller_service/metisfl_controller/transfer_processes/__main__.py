"""One transfer process. The controller starts it with the descriptors of its link and of the shared memory, and with
`Arguments` as JSON."""

import asyncio
import ctypes
import gc
import json
import mmap
import os
import signal
import socket
import sys
import threading
import time
from pathlib import Path

import uvloop

from metisfl.host.allocator import keep_chunk_memory
from metisfl.logs import configure, logger
from metisfl_controller.libraries import configure_libraries
from metisfl_controller.transfer_processes.link import ALIVE_SECONDS, Arguments, Link

_SET_PARENT_DEATH_SIGNAL = 1
"""An option of prctl(2)."""

_GRACE_SECONDS = 0.5


def main() -> None:
    link_descriptor, memory_descriptor = map(int, sys.argv[1:3])
    arguments = Arguments(**json.loads(sys.argv[3]))
    # The kernel ends this process with the controller, even if it is paused.
    ctypes.CDLL(None).prctl(_SET_PARENT_DEATH_SIGNAL, ctypes.c_ulong(signal.SIGKILL))
    if os.getppid() != arguments.parent:
        return
    # A terminal signals the whole process group, but the controller still needs this process while it stops.
    for signum in (signal.SIGINT, signal.SIGTERM):
        signal.signal(signum, signal.SIG_IGN)

    configure(arguments.log_format, arguments.log_level)
    gc.disable()
    keep_chunk_memory(one_arena=True)
    configure_libraries(os.environ)
    uvloop.run(_serve(arguments, socket.socket(fileno=link_descriptor), mmap.mmap(memory_descriptor, 0)))


async def _serve(arguments: Arguments, connection: socket.socket, memory: mmap.mmap) -> None:
    """Serve learners until the main process says stop."""
    # Imported after the libraries' variables have been set.
    import grpc
    import numpy as np

    from metisfl_controller.aggregation.kernels.flaws import ChunkSearch
    from metisfl_controller.security.credentials import ServerCertificate
    from metisfl_controller.server.grpc_context import create_server
    from metisfl_controller.transfer_processes.relay import Relay

    log = logger("metisfl.controller.transfers")
    # Until the search is compiled, the main process searches the uploads.
    threading.Thread(target=ChunkSearch.compile, daemon=True).start()
    relay = Relay(np.frombuffer(memory, np.uint8), log)
    await asyncio.get_running_loop().create_unix_connection(lambda: relay.link, sock=connection)

    server: grpc.aio.Server = create_server(relay.handler(), arguments.max_connections, shares_port=True)
    if arguments.tls_dir is None:
        server.add_insecure_port(arguments.address)
    else:
        server.add_secure_port(arguments.address, ServerCertificate(Path(arguments.tls_dir), log).credentials())
    await server.start()
    gc.freeze()
    gc.set_threshold(50_000, 20, 50)
    gc.enable()

    reporting = asyncio.create_task(_report_alive(relay.link))
    await relay.must_stop.wait()
    await server.stop(_GRACE_SECONDS)
    reporting.cancel()
    # There is nothing to save, and the controller waits for the end of this process.
    os._exit(0)


async def _report_alive(link: Link) -> None:
    reported = time.thread_time()
    while True:
        used = time.thread_time()
        link.send("alive", 0, used - reported)
        reported = used
        await asyncio.sleep(ALIVE_SECONDS)


if __name__ == "__main__":
    main()
