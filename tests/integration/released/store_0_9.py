"""`test_stored_analyses` imports this name from here."""

from tests.integration.released.archives import ARCHIVES  # noqa: F401
