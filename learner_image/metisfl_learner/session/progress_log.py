"""Logs the progress of long work for the people at a site, who cannot see the controller's status."""

from dataclasses import dataclass

from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb

INTERVAL_SECONDS = 300.0


@dataclass
class ProgressLog:
    """Follows the heartbeats of tasks, and logs a line at intervals while one activity lasts."""

    log: ContextLogger
    _work: tuple[str, int] | None = None
    _began_at: float = 0.0
    _logged_at: float = 0.0

    def observe(self, beat: pb.Heartbeat, now: float) -> None:
        work = beat.task_id, beat.activity
        if work != self._work:
            self._work = work
            self._began_at = self._logged_at = now
        elif now - self._logged_at >= INTERVAL_SECONDS:
            self._logged_at = now
            activity = pb.Activity.Name(beat.activity).removeprefix("ACTIVITY_").lower()
            percent = f"{int(100 * beat.progress)} %, " if beat.progress else ""
            self.log.info("%s: %s%.0f min so far", activity, percent, (now - self._began_at) / 60)
