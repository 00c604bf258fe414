"""Shows how far a copy to or from a cluster is."""

import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import click
from rich import progress as bars
from rich.console import Console

from metisfl.display.formatting import size
from metisfl.launcher.interrupts import Interrupted, Interrupts
from metisfl_driver.cluster import Progress


@contextmanager
def copy_progress() -> Iterator[Progress]:
    """Show a bar on a terminal, from the first report on. Elsewhere, print a line for each tenth of a step.

    SIGTERM and a closed terminal end the block as Ctrl-C does, so that the copy removes its unfinished file or claim.
    """
    console = Console(stderr=True)
    columns = (bars.TextColumn("{task.description}"), bars.BarColumn(), bars.TimeElapsedColumn())
    bar = bars.Progress(*columns, console=console, transient=True)
    task = bar.add_task("", total=None)
    printed: set[tuple[str, int]] = set()

    def show(step: str, done: int, total: int) -> None:
        line = f"{step}: {size(done)} of {size(total)}" if total else step
        tenth = 10 * done // (total or 1)
        if console.is_terminal:
            bar.update(task, description=line, completed=done, total=total or 1)
            if not bar.live.is_started:
                shown.enter_context(bar)
        elif (step, tenth) not in printed:
            printed.add((step, tenth))
            click.echo(line, err=True)

    try:
        with Interrupts([signal.SIGTERM, signal.SIGHUP]), ExitStack() as shown:
            yield show
    except Interrupted:
        raise click.Abort from None
