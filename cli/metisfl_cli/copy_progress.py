"""Shows how far a copy of a large file is."""

import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial

import click
from rich import progress as bars
from rich.console import Console

from metisfl.display.progress_lines import ProgressLines, progress_text
from metisfl.host.progress import Progress
from metisfl.launcher.interrupts import Interrupted, Interrupts


def progress_lines() -> Progress:
    """Return a `Progress` that prints lines to standard error."""
    return ProgressLines(partial(click.echo, err=True))


@contextmanager
def copy_progress() -> Iterator[Progress]:
    """Show a bar on a terminal, from the first report on. Elsewhere, print lines.

    SIGTERM and a closed terminal end the block as Ctrl-C does, so that the copy removes its unfinished file or claim.
    """
    console = Console(stderr=True)
    columns = (bars.TextColumn("{task.description}"), bars.BarColumn(), bars.TimeElapsedColumn())
    bar = bars.Progress(*columns, console=console, transient=True)
    task = bar.add_task("", total=None)

    def show(step: str, done: int, total: int) -> None:
        bar.update(task, description=progress_text(step, done, total), completed=done, total=total or 1)
        if not bar.live.is_started:
            shown.enter_context(bar)

    try:
        with Interrupts([signal.SIGTERM, signal.SIGHUP]), ExitStack() as shown:
            yield show if console.is_terminal else progress_lines()
    except Interrupted:
        raise click.Abort from None
