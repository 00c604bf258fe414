"""Says in the log what an adapter has decided, where that is right and needs no warning."""

from functools import cache

from metisfl import logs


@cache
def log_once(message: str) -> None:
    """Log a message once in this process, however many rounds or simulated clients give rise to it."""
    logs.logger(__name__).info("%s", message)
