"""Settings of libraries, in a process of their own."""

import json
import os
import subprocess
import sys

import pytest

from metisfl_controller import libraries

pytestmark = pytest.mark.extended

CODE = """
import json, os, sys
from metisfl_controller.libraries import configure_libraries
configure_libraries(os.environ)
import numba.np.arraymath
from metisfl_controller.aggregation.kernels import runtime
print(json.dumps([os.environ["OMP_WAIT_POLICY"], os.environ["OPENBLAS_NUM_THREADS"], "scipy.linalg" in sys.modules]))
"""


def test_users_values_stay_and_numba_works_without_scipy() -> None:
    environment = os.environ | {"OPENBLAS_NUM_THREADS": "3"}
    environment.pop("OMP_WAIT_POLICY", None)
    done = subprocess.run([sys.executable, "-c", CODE], env=environment, stdout=subprocess.PIPE, check=True, timeout=60)
    assert json.loads(done.stdout) == ["passive", "3", False]


def test_grpc_knows_the_settings_for_encryption_in_its_threads() -> None:
    code = f"{CODE}\nimport grpc\ngrpc.aio.init_grpc_aio()"
    environment = {name: value for name, value in os.environ.items() if not name.startswith("GRPC_")}
    done = subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True, check=True, timeout=60)
    assert b"Unknown experiment" not in done.stderr


@pytest.mark.parametrize(
    ("release", "given", "expected"),
    [("1.70.0", None, False), ("1.85.3", None, True), ("1.100.0rc1", None, True), ("1.85.3", "", False)],
)
def test_encryption_leaves_the_event_loop_with_a_recent_grpcio(monkeypatch, release, given, expected) -> None:
    monkeypatch.setattr(libraries, "version", lambda _: release)
    monkeypatch.setitem(sys.modules, "scipy", None)
    environment = {} if given is None else {"GRPC_EXPERIMENTS": given}
    libraries.configure_libraries(environment)
    assert ("offload" in environment.get("GRPC_EXPERIMENTS", "")) == expected
