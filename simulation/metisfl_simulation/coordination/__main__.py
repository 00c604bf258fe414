"""The coordination process. It is separate from the user's, so that the controller has its usual settings of
libraries, and so that each simulation imports the user's rule anew."""

import gc
import os
import signal
from contextlib import suppress

import uvloop

from metisfl.host.allocator import keep_chunk_memory
from metisfl.host.garbage import skip_collections_at_exit
from metisfl.launcher.child import connection_to_parent
from metisfl.launcher.parent import Launcher
from metisfl.logs import configure
from metisfl.variables import ControllerVariable
from metisfl_controller import kernel_cache
from metisfl_controller.libraries import configure_libraries
from metisfl_controller.open_files import raise_limit
from metisfl_simulation.workers.processes import WorkerProcesses

_WORKERS_EXIT_SECONDS = 5.0


def main() -> None:
    environment = dict(os.environ)
    # At level INFO, the controller writes several lines for each client.
    configure("text", environment.get(ControllerVariable.LOG_LEVEL, "WARNING").upper())
    gc.disable()
    keep_chunk_memory(one_arena=True)
    raise_limit()
    with connection_to_parent() as user, Launcher() as launcher:
        # Workers import the user's framework while this process imports the controller.
        workers: list[WorkerProcesses] = user.recv()
        for worker in workers:
            worker.start_first(launcher)

        configure_libraries(os.environ)
        kernel_cache.prepare(os.environ)
        # Imported after the variables for Numba have been set.
        from metisfl_simulation.coordination.assembly import Coordination

        ended = uvloop.run(Coordination(user.recv(), user, environment, launcher, workers).run())
        signal.signal(signal.SIGTERM, signal.SIG_IGN)  # It would cut short the workers' exit.
        launcher.stop(_WORKERS_EXIT_SECONDS)
        with suppress(OSError):
            user.send(ended)
    skip_collections_at_exit()


if __name__ == "__main__":
    main()
