"""A local worker: does jobs until its connection to the coordination process ends."""

import gc
import importlib
import os
import sys
from multiprocessing.connection import Connection

from metisfl import logs
from metisfl.host.allocator import keep_chunk_memory
from metisfl.host.garbage import rare_collections
from metisfl.launcher import child
from metisfl.launcher.parent import python_module
from metisfl.variables import LearnerVariable
from metisfl_simulation.workers.libraries import import_libraries_of
from metisfl_simulation.workers.processes import WHOLE_MODULE, WORKER_MODULE


def main() -> None:
    connection = child.connection_to_parent()
    logs.configure("text", os.environ.get(LearnerVariable.LOG_LEVEL, "WARNING").upper())
    keep_chunk_memory(one_arena=False)
    # Otherwise, a worker that gets a job takes the sender's core at once, and the others wait for theirs.
    child.wait_for_turn()

    with rare_collections():
        from metisfl_learner.user_code.loading import preload_in_workers
        from metisfl_simulation.workers.runner import Runner
        from metisfl_simulation.workers.shared_memory import SharingConnection

        if sys.argv[1:]:
            _import_early(connection, *sys.argv[1:])
        # The objects of modules would otherwise be visited by every full collection.
        gc.freeze()

    with connection, child.until_stopped(connection):
        coordination = SharingConnection(connection)
        setup, scratch = coordination.receive()
        preload_in_workers(setup.federation.spec.learner.entrypoint)
        runner = Runner(setup, scratch, coordination.allocate)
        coordination.send(None)
        coordination.send(runner.run(*coordination.receive()))
        # The first job may have imported more, or have loaded data.
        gc.collect()
        gc.freeze()
        while True:
            coordination.send(runner.run(*coordination.receive()))


def _import_early(connection: Connection, extent: str, module: str) -> None:
    """Import the user's module, or only its libraries. After an error, replace this process by one that does not."""
    environment = dict(os.environ)
    try:
        if extent == WHOLE_MODULE:
            importlib.import_module(module)
        else:
            import_libraries_of(module)
    except BaseException:  # noqa: BLE001 - the first job meets the error again, and reports it
        # In this process, a second import could fail because of what the first has left, and hide the cause.
        os.dup2(connection.fileno(), 0)
        os.execve(sys.executable, python_module(WORKER_MODULE), environment)


if __name__ == "__main__":
    main()
    child.end()
