"""Runs the command in `spec.notify`."""

from __future__ import annotations

import json
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

from metisfl_site.offers import OfferError

_SECONDS = 30


def send(command: Sequence[str], event: dict[str, str], directory: Path) -> None:
    """Give one event to the command, which runs in `directory`. Raises OfferError and OSError."""
    # A file instead of a pipe, which a program that the command leaves behind would keep open.
    with tempfile.TemporaryFile() as output:
        try:
            process = subprocess.run(
                command,
                input=f"{json.dumps(event)}\n".encode(),
                stdout=output,
                stderr=output,
                cwd=directory,
                timeout=_SECONDS,
                check=False,
            )
        except subprocess.TimeoutExpired:
            # The text of the exception has the command, which may contain a token.
            raise OfferError(f"{command[0]} has not ended within {_SECONDS} s; it will be tried again") from None
        if process.returncode:
            output.seek(0)
            first_output = " ".join(output.read(300).decode(errors="replace").split())
            raise OfferError(
                f"{command[0]} has ended with status {process.returncode} ({first_output}); it will be tried again"
            )
