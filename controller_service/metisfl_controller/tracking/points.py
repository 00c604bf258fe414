"""Reads the history as points for trackers, each when it cannot change any more."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from metisfl.spec.termination import MetricSource
from metisfl_controller.state.history import HistoryReader
from metisfl_controller.state.privacy import PrivacyTable
from metisfl_controller.state.records import RoundRecord
from metisfl_controller.tracking.tracker import Point

_ROUNDS_AT_ONCE = 100
"""The number of rounds that one call reads. It is limited, because commits wait while the history is read."""

_PREFIXES = {MetricSource.LEARNERS: "", MetricSource.EVALUATORS: "evaluators/"}


@dataclass
class PointReader:
    """Reads the history as points. Continues where its last call ended. The steps of each key ascend, because
    TensorBoard treats a lower step as a restart, and hides the points after it."""

    privacy: PrivacyTable | None = None
    """The record of the spent privacy, if the federation has differential privacy."""

    _last_read_round: int = 0
    _next_version: dict[MetricSource, int] = field(default_factory=lambda: dict.fromkeys(MetricSource, 0))

    def read(self, history: HistoryReader, settled_below: Mapping[MetricSource, int], *, ended: bool) -> list[Point]:
        """Return the next points, or an empty list if there are none yet.

        `settled_below` has, for each source, the first version whose metrics may still be replaced.
        """
        records = history.rounds(self._last_read_round, _ROUNDS_AT_ONCE)
        if records:
            self._last_read_round = records[-1].number
        points = [point for record in records for point in _round_points(record)]
        if records and self.privacy is not None:
            epsilons = self.privacy.epsilons(records[0].version)
            points += [
                Point("privacy/epsilon", record.version, epsilons.get(record.version, 0), record.ended_at)
                for record in records
            ]

        for source, prefix in _PREFIXES.items():
            for row in history.metric_rows(source, range(self._next_version[source], settled_below[source])):
                # After a restart, an evaluator can still add to the metrics of an old version.
                if row.conclusive or ended or source is MetricSource.LEARNERS:
                    points.append(Point(prefix + row.name, row.version, row.value, row.created_at))
                    self._next_version[source] = row.version + 1
        return points


def result_points(history: HistoryReader, result: int | None, ended_at: float) -> list[Point]:
    """Return the number and the metrics of the version that is the run's result.

    A tracker's table of runs shows each key's value at its last step. These points therefore have the step of the
    newest version, so that they replace those from before the run was continued.
    """
    step = history.newest_number()
    if result is None or step is None:
        return []
    points = [Point("result_version", step, result, ended_at)]
    for source, prefix in _PREFIXES.items():
        values = {row.name: row.value for row in history.metric_rows(source, range(result, result + 1))}
        if details := history.details(result, source):
            values |= {name: mean.value for name, mean in details.metrics.items()}
        points += [Point(f"result/{prefix}{name}", step, value, ended_at) for name, value in values.items()]
    return points


def _round_points(record: RoundRecord) -> Iterator[Point]:
    """Return the points of one round: its training metrics, duration, contributors and traffic."""
    values = {
        **{f"training/{name}": mean.value for name, mean in record.training_means.items()},
        "round/seconds": record.ended_at - record.started_at,
        "round/contributors": len(record.contributed),
        "round/bytes_sent": record.bytes_sent,
        "round/bytes_received": record.bytes_received,
    }
    return (Point(key, record.version, value, record.ended_at) for key, value in values.items())
