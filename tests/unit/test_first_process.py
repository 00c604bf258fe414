"""The first process of a container ends on SIGTERM while it still imports."""

import subprocess
import sys

import pytest

# Acts as process 1, and gets the signal at the first import of the module in argv[2].
PROGRAM = """
import os, runpy, signal, sys

class Stop:
    def find_spec(self, name, *_):
        if name == slow:
            signal.raise_signal(signal.SIGTERM)

_, module, slow = sys.argv
os.getpid, sys.argv = lambda: 1, ["-m"]
signal.signal(signal.SIGTERM, signal.SIG_IGN)
sys.meta_path.insert(0, Stop())
runpy.run_module(module, run_name="__main__")
"""


@pytest.mark.parametrize(("module", "slow", "status"), [("metisfl_learner", "asyncio", 0), ("metisfl", "click", 143)])
def test_sigterm_during_the_imports_ends_the_process(module, slow, status):
    done = subprocess.run([sys.executable, "-c", PROGRAM, module, slow], capture_output=True, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (status, b"")
