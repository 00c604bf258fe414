"""Shows in a terminal what a command is working on."""

import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager

_QUIET_SECONDS = 1.0
"""Work that ends sooner shows no line, which would only flicker."""


@contextmanager
def status_line() -> Iterator[Callable[[str], None]]:
    """Yield a function that sets the text of a line on standard error, if that is a terminal.

    What the block prints there appears above the line, which is removed at the end.
    """
    if not sys.stderr.isatty():
        yield lambda text: None
        return
    from rich.console import Console, RenderableType
    from rich.progress import Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

    from metisfl.display.formatting import printable

    began = time.monotonic()

    class Line(Progress):
        def get_renderables(self) -> Iterable[RenderableType]:
            return super().get_renderables() if time.monotonic() - began >= _QUIET_SECONDS else ()

    columns = (SpinnerColumn(), TextColumn("{task.description}", markup=False), TimeElapsedColumn())
    console = Console(stderr=True, soft_wrap=True)
    line = Line(*columns, console=console, transient=True, redirect_stdout=sys.stdout.isatty())
    task = line.add_task("", total=None)

    def show(text: str) -> None:
        line.update(task, description=printable(text))
        if not line.live.is_started:
            shown.enter_context(line)

    with ExitStack() as shown:
        yield show
