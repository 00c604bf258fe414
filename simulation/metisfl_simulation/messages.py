"""What the user's process and the coordination process send to each other."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.results.outcome import Outcome
from metisfl_simulation.scenario import Scenario
from metisfl_simulation.summary import Summary


@dataclass(frozen=True)
class SimulationRequest:
    """The second message to the coordination process, after the list of its local workers.

    Any further one, or the end of the connection, interrupts it.
    """

    scenario: Scenario
    folder: RunFolder
    uid: str
    code_for_ray: Mapping[str, bytes]
    """The files that the workers in a Ray cluster get, by their names."""
    frozen_code: Path
    """The file with the copy of the code that the run keeps."""
    workers: int | None
    """The number of workers, if the user has chosen it."""
    ray: str | None
    """Address of a Ray cluster to use instead of local workers."""
    ray_users: int = 1
    """The number of simulations that share that cluster."""


@dataclass(frozen=True)
class Status:
    """The progress of a simulation, which the coordination process sends twice a second."""

    activity: str
    rounds: int = 0
    """Number of committed rounds."""

    simulated_seconds: float = 0.0
    evaluated: int | None = None
    """The version that `metrics` belong to."""

    metrics: Mapping[str, float] | None = None


@dataclass(frozen=True)
class Note:
    """A line that the user must not miss."""

    text: str


@dataclass(frozen=True)
class Ended:
    """The coordination process's last message. It has a `summary` only if the federation has ended."""

    outcome: Outcome
    summary: Summary | None = None
