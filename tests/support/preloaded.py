"""Does once what every fork would do at its start. Only the process that `processes` forks from imports this."""

import gc
import importlib
import os

from metisfl_controller.libraries import configure_libraries

configure_libraries(os.environ)
for name in (
    "httpcore",
    "httpx",
    "metisfl_cli.commands.run",
    "metisfl_driver.local.run",
    "metisfl_controller.__main__",
    "metisfl_controller.service",
    "metisfl_learner.aggregator",
    "metisfl_learner.process.run",
    "metisfl_cli.commands.simulate",
    "metisfl_simulation.coordination.assembly",
    "metisfl_simulation.workers.runner",
    "tests.combinations.commands",
    "tests.faults.learner",
):
    importlib.import_module(name)
# Numba fills its tables when it loads the first kernel.
importlib.import_module("numba.core.registry").cpu_target.target_context.refresh()
# A collection in a fork would copy the memory of all these objects.
gc.freeze()
