"""What most parts of the conductor need to do their work on the event loop."""

from dataclasses import dataclass, field

from metisfl.logs import ContextLogger
from metisfl_controller.clock import Clock
from metisfl_controller.conductor.background import Background
from metisfl_controller.conductor.event_queue import EventQueue
from metisfl_controller.metrics import ControllerMetrics


@dataclass(frozen=True, eq=False, kw_only=True)
class Runtime:
    """The clock, the log, the Prometheus metrics, and the ways to report an event or start a task. It knows nothing
    of the federation. Create it on the event loop."""

    clock: Clock
    log: ContextLogger
    metrics: ControllerMetrics
    events: EventQueue = field(default_factory=EventQueue)
    background: Background = field(default_factory=Background)
