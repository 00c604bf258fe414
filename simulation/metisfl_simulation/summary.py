"""What a simulation finds in addition to the result of a run. It is stored as simulation.json."""

from datetime import timedelta

from pydantic import BaseModel, ConfigDict
from pydantic.alias_generators import to_camel

from metisfl.display.formatting import duration, size

SUMMARY_FILE = "simulation.json"
NEVER_CHOSEN_FILE = "never-chosen.txt"


class Counts(BaseModel):
    """Sums over the training tasks that have ended. Times are simulated, unless their names say otherwise."""

    model_config = ConfigDict(alias_generator=to_camel, populate_by_name=True, serialize_by_alias=True)

    tasks: int = 0
    used_tasks: int = 0
    """Tasks whose updates are in a version."""

    lost_tasks: int = 0
    """The client was lost, or became unavailable."""

    failed_tasks: int = 0
    work_seconds: float = 0.0
    """Time that clients have spent on tasks, including transfers."""

    used_seconds: float = 0.0
    """The part of it that is in a version."""

    bytes_sent: int = 0
    bytes_received: int = 0
    """To and from clients, also for evaluations and for transfers that were broken off."""

    real_setup_seconds: float = 0.0
    real_training_seconds: float = 0.0
    """Time that workers have spent on creating learners, and on training and evaluation."""


class Summary(Counts):
    """Keys are camelCase in JSON."""

    clients: int
    simulated_seconds: float
    seconds_to_target: float | None
    """When the version that met `termination.targetMetric` was committed; None if none did."""

    wasted_seconds: float
    never_chosen: dict[str, int]
    """Number of clients in each group that never had a training task."""

    def lines(self) -> list[str]:
        """Return the summary as lines for a terminal."""
        target = "" if self.seconds_to_target is None else f", {_time(self.seconds_to_target)} to the target"
        late_tasks = self.tasks - self.used_tasks - self.lost_tasks - self.failed_tasks
        wasted_share = self.wasted_seconds / self.work_seconds if self.work_seconds else 0.0
        return [
            f"simulated time: {_time(self.simulated_seconds)}{target}",
            f"tasks: {self.used_tasks:,} used, {late_tasks:,} late or not needed, {self.lost_tasks:,} lost, "
            f"{self.failed_tasks:,} failed",
            f"wasted work: {_time(self.wasted_seconds)} of {_time(self.work_seconds)} ({wasted_share:.0%})",
            f"transferred: {size(self.bytes_sent)} to clients, {size(self.bytes_received)} from clients",
            f"never chosen: {sum(self.never_chosen.values()):,} of {self.clients:,} clients",
        ]


def _time(seconds: float) -> str:
    return duration(timedelta(seconds=seconds))
