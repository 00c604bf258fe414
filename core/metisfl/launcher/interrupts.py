"""Turns Ctrl-C, SIGTERM and a closed terminal into an exception."""

import signal
import threading
from collections.abc import Sequence
from types import FrameType, TracebackType
from typing import Any, Self

_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Interrupted(BaseException):
    """The run has to stop. Like KeyboardInterrupt, this is not an Exception, so that it is not caught by accident."""


class Interrupts:
    """A context manager in which the first signal raises Interrupted, and later ones only set `impatient`.

    Only a program's main thread receives signals. In other threads, this has no effect.
    """

    def __init__(self, signals: Sequence[signal.Signals] = _SIGNALS) -> None:
        self.impatient = False
        self._signals = signals
        self._raised = False
        self._previous_handlers: dict[int, Any] = {}

    def __enter__(self) -> Self:
        if threading.current_thread() is not threading.main_thread():
            return self
        # Signals that the parent process has set to be ignored, as nohup does, stay ignored.
        handled_signals = [number for number in self._signals if signal.getsignal(number) != signal.SIG_IGN]
        self._previous_handlers = {number: signal.signal(number, self._receive) for number in handled_signals}
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for number, handler in self._previous_handlers.items():
            signal.signal(number, handler)

    def _receive(self, number: int, frame: FrameType | None) -> None:
        if self._raised:
            self.impatient = True
            return
        self._raised = True
        raise Interrupted(signal.Signals(number).name)
