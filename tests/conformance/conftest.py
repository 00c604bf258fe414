"""The conformance suite of the adapters; see suite.py. `make adapters` runs it."""

import pytest

pytest.register_assert_rewrite("tests.conformance.suite")
