"""The progress of a copy as text."""

import time
from collections.abc import Callable

from metisfl.display.formatting import size

_INTERVAL_SECONDS = 2.0
_SLOW_SECONDS = 60.0


def progress_text(step: str, done: int, total: int) -> str:
    """Return a text such as `downloading: 1.2 GiB of 4.0 GiB`."""
    return f"{step}: {size(done)} of {size(total)}" if total else step


class ProgressLines:
    """A `Progress` for pipes and log files. It prints a line when a step begins, and then for each tenth of it.

    A quick step leaves out the tenths that come within two seconds, and a slow one adds a line each minute.
    """

    def __init__(self, show: Callable[[str], None], clock: Callable[[], float] = time.monotonic) -> None:
        self._show = show
        self._clock = clock
        self._shown: dict[str, tuple[int, float]] = {}
        """For each step, the tenth and the time of its last line."""

    def __call__(self, step: str, done: int, total: int) -> None:
        tenth = 10 * done // (total or 1)
        now = self._clock()
        if step in self._shown:
            shown_tenth, shown_at = self._shown[step]
            interval = _SLOW_SECONDS if tenth == shown_tenth else _INTERVAL_SECONDS
            if not total or now - shown_at < interval:
                return
        self._shown[step] = (tenth, now)
        self._show(progress_text(step, done, total))
