"""Does once what every fork would do at its start. Only the process that `processes` forks from imports this."""

import gc
import importlib
import os

from metisfl_controller.libraries import configure_libraries
from metisfl_driver.local.plan import TABLE_MODULES

configure_libraries(os.environ)
# A process with threads cannot fork safely.
os.environ["JE_ARROW_MALLOC_CONF"] = "background_thread:false"
for name in (
    "httpcore",
    "httpx",
    "pydantic.v1",
    "metisfl_cli.main",
    "metisfl_cli.commands.join",
    "metisfl_cli.commands.site",
    "metisfl_site.offers.serving.service",
    "metisfl_driver.display.choice",
    "metisfl_driver.local.definition",
    "metisfl_driver.local.site_group",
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
    *TABLE_MODULES,
):
    importlib.import_module(name)
importlib.import_module("metisfl_controller.aggregation.registry").rule_classes()
# Arrow would open a pipe for signals when it reads a CSV file, and abort in a fork that has closed all descriptors.
importlib.import_module("pyarrow").enable_signal_handlers(False)
# Numba fills its tables when it loads the first kernel.
importlib.import_module("numba.core.registry").cpu_target.target_context.refresh()
# A collection in a fork would copy the memory of all these objects.
gc.freeze()
