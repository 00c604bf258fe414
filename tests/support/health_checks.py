"""The health checks of Hypothesis that a property test turns off."""

from hypothesis import HealthCheck

WITH_FIXTURES = (HealthCheck.function_scoped_fixture, HealthCheck.too_slow)
"""For a test whose examples share a fixture. A test's list replaces that of conftest.py, so it repeats `too_slow`."""
