"""`tests.support.preloaded` for the oldest peer. Only the process that its commands are forked from imports this.

The product's names in this file, and in `tests.support.commands`, must exist in that release.
"""

import gc
import importlib
import os

from metisfl_controller import kernel_cache
from metisfl_controller.libraries import allow_scipy, configure_libraries
from metisfl_driver.local.plan import TABLE_MODULES
from tests.support import kernels

# The tests need few of the release's kernels, so its controllers compile them when they do.
kernel_cache.prepare(os.environ)
kernels.compile_once = lambda: None

configure_libraries(os.environ)
os.environ["JE_ARROW_MALLOC_CONF"] = "background_thread:false"
for name in (
    "httpcore",
    "httpx",
    "pydantic.v1",
    "metisfl_cli.main",
    *(f"metisfl_cli.commands.{command}" for command in ("coordinator", "join", "run", "simulate", "site")),
    "metisfl_site.offers.serving.service",
    "metisfl_driver.local.run",
    "metisfl_controller.__main__",
    "metisfl_controller.service",
    "metisfl_learner.process.run",
    "metisfl_simulation.coordination.assembly",
    "metisfl_simulation.workers.runner",
    "tests.support.commands",
    *TABLE_MODULES,
):
    importlib.import_module(name)
importlib.import_module("metisfl_controller.aggregation.registry").rule_classes()
importlib.import_module("pyarrow").enable_signal_handlers(False)
importlib.import_module("numba.core.registry").cpu_target.target_context.refresh()
allow_scipy()
importlib.import_module("sklearn.datasets")  # The learners of the example import it.
gc.freeze()
