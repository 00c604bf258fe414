"""The queue through which all parts of the conductor report events."""

from collections import deque
from collections.abc import Callable

from metisfl_controller.rounds.messages import Event


class EventQueue:
    """Passes events to one receiver, one at a time. It exists before the parts that use it, and before its receiver."""

    receiver: Callable[[Event], None]
    """The conductor sets this when it is created."""

    def __init__(self) -> None:
        self._events: deque[Event] = deque()
        self._is_delivering = False

    def put(self, event: Event) -> None:
        """Deliver an event before returning. If the receiver itself has caused the event, it gets the event when it has
        finished the current one, so that commands are executed in the order in which the state machine gave them."""
        self._events.append(event)
        if self._is_delivering:
            return
        self._is_delivering = True
        try:
            while self._events:
                self.receiver(self._events.popleft())
        finally:
            self._is_delivering = False
