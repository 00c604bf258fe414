"""Chooses a display that suits the output."""

from rich.console import Console

from metisfl_driver.display.interface import Display
from metisfl_driver.display.live import LiveDisplay
from metisfl_driver.display.notebook import NotebookDisplay
from metisfl_driver.display.plain import PlainDisplay, QuietDisplay


def display_for(console: Console, *, quiet: bool = False) -> Display:
    """Return the display for a notebook, a terminal or a pipe. With `quiet`, it only shows warnings."""
    if quiet:
        return QuietDisplay(console)
    if console.is_jupyter:
        return NotebookDisplay()
    if console.is_terminal and not console.is_dumb_terminal:
        return LiveDisplay(console)
    return PlainDisplay(console)
