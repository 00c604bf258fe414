"""The interface of all progress displays."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Protocol

from metisfl.api import FederationDocument, RoundDocument
from metisfl.spec import Federation


@dataclass(frozen=True)
class Snapshot:
    """The state of a run at one moment."""

    document: FederationDocument
    rounds: Sequence[RoundDocument]
    restarts: dict[str, int]
    now: datetime


class Display(Protocol):
    """Shows the progress of a run."""

    def open(self, federation: Federation, output: str) -> None:
        """Begin to show a run. `output` is its folder, or empty if it has none."""

    def show_address(self, address: str) -> None:
        """Show the address of the web page that follows the run."""

    def update(self, snapshot: Snapshot) -> None:
        """Show the current state. This is called regularly."""

    def note(self, text: str) -> None:
        """Show a line that the user must not miss, such as a restart."""

    def progress(self, step: str, done: int, total: int) -> None:
        """Show how far the work on a large file is, as a `Progress` does. This can be called before `open`."""

    def close(self) -> None:
        """Stop showing the run. This can be called twice."""
