"""Users' commands on a real GPU, compared with the same commands on the CPU. `make test-gpu` runs them."""

import pytest

from tests.support.devices import why_no_gpu


@pytest.fixture(scope="session", autouse=True)
def _gpu():
    if reason := why_no_gpu():
        pytest.fail(f"This test needs an NVIDIA GPU, but {reason}.", pytrace=False)
