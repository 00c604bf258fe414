"""The conformance suite of the adapters; see suite.py. `make adapters` runs it."""

import os

import pytest

# For the second device of JAX, which reads this when it is imported.
os.environ.setdefault("JAX_NUM_CPU_DEVICES", "2")

pytest.register_assert_rewrite("tests.conformance.suite", "tests.conformance.factors", "tests.conformance.overlap")
