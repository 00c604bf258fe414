"""Runs a new interpreter, as a user does."""

import subprocess
import sys
from pathlib import Path

from tests.support.waiting import HANG_SECONDS


def run(folder: Path, *arguments: str, seconds: float = HANG_SECONDS) -> str:
    """Returns what Python prints."""
    done = subprocess.run([sys.executable, *arguments], cwd=folder, capture_output=True, text=True, timeout=seconds)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
