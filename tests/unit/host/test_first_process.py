"""The first process of a container can be stopped before its slow imports."""

import subprocess
import sys

import pytest

# Python runs this before the module. It plays process 1, and sends SIGTERM when the first slow package is imported.
SITECUSTOMIZE = """
import os, signal, sys
own = os.getpid()
os.getpid = lambda: 1
signal.signal(signal.SIGTERM, signal.SIG_IGN)

def stop(event, arguments):
    if event == "import" and arguments[0] in ("asyncio", "click", "grpc", "kopf", "numpy", "pydantic"):
        os.kill(own, signal.SIGTERM)
        os._exit(99)

sys.addaudithook(stop)
"""


@pytest.mark.parametrize(
    ("arguments", "status"),
    [
        (["-m", "metisfl_operator"], 0),
        (["-m", "metisfl_controller"], 0),
        (["-m", "metisfl_learner"], 0),
        (["-m", "metisfl"], 143),
        (["-c", "from metisfl_start import main; main()"], 143),
    ],
    ids=lambda value: value[1] if isinstance(value, list) else "",
)
def test_sigterm_ends_an_entry_point_during_its_imports(arguments, status, tmp_path):
    (tmp_path / "sitecustomize.py").write_text(SITECUSTOMIZE)
    done = subprocess.run([sys.executable, *arguments], env={"PYTHONPATH": str(tmp_path)}, timeout=60, check=False)
    assert done.returncode == status
