"""Scripts, and a federation of sites that run them."""

from tests.integration.script.started_scripts import start
from tests.support.coordinator import study

__all__ = ["start", "study"]
