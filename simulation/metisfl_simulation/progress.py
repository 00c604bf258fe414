"""Shows the progress of a simulation: a bar in terminals, and lines elsewhere."""

import time
from datetime import timedelta

from rich.console import Console
from rich.progress import BarColumn, Progress, TextColumn, TimeRemainingColumn

from metisfl.display.formatting import duration, goal, shape
from metisfl.display.training import training_line
from metisfl.text import number
from metisfl_simulation.messages import Status
from metisfl_simulation.scenario import Scenario

LINE_SECONDS = 2.0
"""Minimum time between two lines, because there may be hundreds of rounds in a second."""


class SimulationProgress:
    """Shows the progress of a simulation. With `quiet`, it only shows notes."""

    def __init__(self, console: Console, *, quiet: bool) -> None:
        self._console = console
        self._quiet = quiet
        self._bar: Progress | None = None
        self._unit = "round"
        self._total = 0
        self._last_line = ""
        self._last_line_at = time.monotonic()

    def open(self, scenario: Scenario, output: str) -> None:
        """Announce the simulation and its `output` folder, and start the bar if the console is a terminal."""
        spec = scenario.federation.spec
        self._unit = spec.protocol.type.unit
        self._total = spec.termination.max_rounds
        if self._quiet:
            return
        name = scenario.federation.metadata.name
        kind = "" if scenario.training else " without training"
        self.note(f"simulating {name}{kind}: {shape(scenario.whole)}; {goal(scenario.for_controller)}")
        self.note(f"output in {output}")
        if training := training_line(spec):
            self.note(training)
        if self._console.is_terminal and not self._console.is_dumb_terminal:
            columns = BarColumn(20), TimeRemainingColumn(), TextColumn("{task.description}", markup=False)
            self._bar = Progress(*columns, console=self._console, transient=True, auto_refresh=False)
            self._bar.add_task("starting", total=self._total)
            self._bar.start()

    def update(self, status: Status) -> None:
        """Show a status in the bar. Without a bar, print it if it is new and LINE_SECONDS have passed."""
        line = self._text(status)
        if self._bar is not None:
            self._bar.update(self._bar.task_ids[0], completed=status.rounds, description=line, refresh=True)
        elif not self._quiet and line != self._last_line and time.monotonic() - self._last_line_at >= LINE_SECONDS:
            self._last_line = line
            self._last_line_at = time.monotonic()
            self.note(line)

    def note(self, text: str) -> None:
        self._console.print(text, markup=False, highlight=False, soft_wrap=True)

    def close(self) -> None:
        if self._bar is not None:
            self._bar.stop()

    def _text(self, status: Status) -> str:
        if not status.rounds and not status.simulated_seconds:
            return status.activity
        parts = [
            f"{self._unit} {min(status.rounds + 1, self._total)}/{self._total}: {status.activity}",
            f"{duration(timedelta(seconds=status.simulated_seconds))} simulated",
        ]
        if status.metrics:
            values = ", ".join(f"{name} {number(value)}" for name, value in status.metrics.items())
            parts.append(f"version {status.evaluated}: {values}")
        return ", ".join(parts)
