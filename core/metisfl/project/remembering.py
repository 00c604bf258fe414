"""Remembers what a check has found in a file, because a sweep checks the same project for each of its runs."""

import hashlib
from collections.abc import Callable
from functools import wraps

Check = Callable[[str, bytes], bool]
"""A pure function of a file's name and content."""


def remembered(check: Check) -> Check:
    """Return the check with a cache. That has digests, so it keeps no file's content in memory."""
    answers: dict[tuple[str, bytes], bool] = {}

    @wraps(check)
    def answer(name: str, content: bytes) -> bool:
        key = name, hashlib.sha256(content).digest()
        if key not in answers:
            answers[key] = check(name, content)
        return answers[key]

    return answer
