"""Keeps tests out of the home directory, starts long tests first, and sets how property tests run.

Property tests have no time limit for running or drawing an example, because machines are busy. In CI, they draw the
same examples every time.

A fresh machine must not fail by the luck of a draw on a change that has nothing to do with it; developers' runs draw
anew each time, and what they find becomes an example of its own.
"""

import gc
import importlib
import multiprocessing
import operator
import os
import signal
import sys
from itertools import count

import pytest
from hypothesis import HealthCheck, settings

from metisfl.host.library_defaults import set_library_defaults
from tests.support.clocks import stopped_clock, without_pauses  # noqa: F401 - fixtures
from tests.support.deadlines import DEADLINES_VARIABLE, Deadlines
from tests.support.devices import SECOND_DEVICE, SIMULATED
from tests.support.folder_times import pytest_terminal_summary  # noqa: F401 - a hook
from tests.support.holds import HOLDS_VARIABLE, Holds
from tests.support.ordering import long_first
from tests.support.sharing import Shared

settings.register_profile("local", deadline=None, suppress_health_check=[HealthCheck.too_slow], print_blob=True)
settings.register_profile("ci", settings.get_profile("local"), derandomize=True)
settings.load_profile("ci" if os.environ.get("CI") else "local")

set_library_defaults()

# Idle threads of PyTorch and NumPy would spin on the processors that other tests need.
os.environ.setdefault("OMP_WAIT_POLICY", "passive")
os.environ.setdefault("OPENBLAS_THREAD_TIMEOUT", "4")

# A shell lets what it starts in the background ignore SIGINT, and so would every process that a test starts.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Collecting the tests creates a million objects that stay. Each full garbage collection would take a second to
    visit them, and a learner starts one after every failed task."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


@pytest.hookimpl(trylast=True)  # after `-m` has deselected tests
def pytest_collection_modifyitems(config, items):
    if workers := getattr(config, "workerinput", {}).get("workercount"):
        items[:] = long_first(items, lambda item: item.nodeid, workers)


@pytest.fixture(scope="session")
def shared(pytestconfig, tmp_path_factory):
    own = tmp_path_factory.getbasetemp()
    return Shared(own.parent if hasattr(pytestconfig, "workerinput") else own)


@pytest.fixture
def holds(pytestconfig, tmp_path_factory, monkeypatch):
    """The points at which this test's processes wait; see holds.py."""
    holds = Holds(tmp_path_factory.mktemp("holds"))
    monkeypatch.setenv(HOLDS_VARIABLE, str(holds.folder))
    monkeypatch.setenv("PYTHONPATH", str(pytestconfig.rootpath), prepend=os.pathsep)
    yield holds
    holds.release_all()


@pytest.fixture
def deadlines(tmp_path_factory, monkeypatch):
    """The deadlines of the controllers that this test's forked commands start; see deadlines.py."""
    if sys.platform != "linux":
        pytest.skip("only Linux forks commands")
    deadlines = Deadlines(tmp_path_factory.mktemp("deadlines"))
    monkeypatch.setenv(DEADLINES_VARIABLE, str(deadlines.folder))
    return deadlines


@pytest.fixture
def preloaded_torch(monkeypatch):
    """This test's forked commands have PyTorch imported already, which saves each of them several seconds."""
    from tests.support.processes import WITH_TORCH

    monkeypatch.setattr("multiprocessing.forkserver.connect_to_new_process", WITH_TORCH.connect_to_new_process)


@pytest.fixture(scope="session")
def second_device():
    """Calls a module's function in a process in which PyTorch has the device `SECOND_DEVICE`; see devices.py."""
    if SECOND_DEVICE != SIMULATED:
        yield operator.call
        return
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        pool.apply(_register_second_device)
        yield lambda function, *arguments, **keywords: pool.apply(function, arguments, keywords)


def _register_second_device():
    importlib.import_module("tests.support.simulated_gpu")


@pytest.fixture(scope="session", autouse=True)
def _state_homes(tmp_path_factory):
    """Folders for the records of sites' data sets. The first is for fixtures that outlast a test."""
    root = tmp_path_factory.mktemp("state-homes")
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("METISFL_BUDGET_DIR", raising=False)
        patch.setenv("XDG_STATE_HOME", str(root / "shared"))
        yield (root / str(number) for number in count())


@pytest.fixture(autouse=True)
def state_home(_state_homes):
    """Each test, with the processes that it starts, has records of its own."""
    folder = next(_state_homes)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(folder))
        yield folder


@pytest.fixture
def notes(caplog):
    """The log, including the lines that a learner writes only once in a process."""
    from metisfl_learner.checks.notes import log_once

    log_once.cache_clear()
    caplog.set_level("INFO", log_once.__module__)
    return caplog
