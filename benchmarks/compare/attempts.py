"""What is done once more when it fails, as some systems do now and then. Standard library only."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from benchmarks.compare.children import CompareError
from benchmarks.compare.output import tell

ATTEMPTS = 5

T = TypeVar("T")


class AttemptError(Exception):
    """The system failed by a fault of its own that does not show every time; the message says which."""


def first_success(attempt: Callable[[], T]) -> T:
    """The result of the first attempt without an AttemptError. Raises CompareError after ATTEMPTS of them."""
    for number in range(1, ATTEMPTS + 1):
        try:
            return attempt()
        except AttemptError as error:
            reason = f"{error} (attempt {number} of {ATTEMPTS})"
            tell(reason)
    raise CompareError(reason)


def check_nvflare_log(output: str) -> None:
    """Raise AttemptError if this output shows that NVIDIA FLARE's simulator has lost a client.

    The simulator picks a port for every client without keeping it, so that two at times get the same one, and one of
    them is lost. The simulator would wait for it for ever.
    """
    if "Communication error with client" in output:
        raise AttemptError("its simulator lost a client at start")
