"""Importing this module loads what the processes of a simulation need. Only the fork server of a sweep does that.

It never imports the user's modules, and no process returns to the server, so one run cannot affect another.
"""

import importlib
import os

from metisfl.variables import LearnerVariable
from metisfl_controller import kernel_cache
from metisfl_controller.libraries import allow_scipy, configure_libraries
from metisfl_controller.open_files import raise_limit
from metisfl_simulation.workers.libraries import import_libraries_of

_environment = dict(os.environ)
raise_limit()
configure_libraries(os.environ)
kernel_cache.prepare(os.environ)
for _name in ("coordination.assembly", "coordination.__main__", "workers.runner", "workers.__main__"):
    importlib.import_module(f"metisfl_simulation.{_name}")
importlib.import_module("numba.core.registry").cpu_target.target_context.refresh()  # The first kernel would.
allow_scipy()

_learners_module = os.environ[LearnerVariable.ENTRYPOINT].partition(":")[0]
import_libraries_of(_learners_module)
if _learners_module.startswith("metisfl_learner."):
    importlib.import_module(_learners_module)

# Workers must not inherit the controller's variables.
os.environ.clear()
os.environ.update(_environment)
