"""Runs the command in `spec.notify`."""

import json
import subprocess
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from metisfl.host.files import write_private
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


def undelivered[Event](events: Iterable[tuple[str, Event]], root: Path) -> Iterator[Event]:
    """Yield each event whose key is not noted in `root`, and note the key once the caller asks for the next event.

    So if the caller raises, the next call begins with the same event. Raises OSError.
    """
    file = root / "notified"
    delivered: set[str] = set()
    with suppress(FileNotFoundError):
        delivered = set(file.read_text(encoding="utf-8", errors="replace").splitlines())
    for key, event in events:
        if key in delivered:
            continue
        # Written first, so that a full disk does not make the command run again and again.
        write_private(file, "\n".join(sorted(delivered)).encode())
        yield event
        delivered.add(key)
        write_private(file, "\n".join(sorted(delivered)).encode())
