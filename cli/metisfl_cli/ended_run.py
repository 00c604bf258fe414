"""Sends a local run that has ended to a tracker, without a controller."""

import sqlite3
from contextlib import closing
from pathlib import Path

from metisfl.api import FederationDocument, FederationState
from metisfl.archive.manifest import HISTORY
from metisfl.spec.termination import MetricSource
from metisfl.spec.tracking import MlflowSpec, TensorBoardSpec
from metisfl_controller.state.database import temporary_copy
from metisfl_controller.state.history import HistoryReader
from metisfl_controller.state.privacy import PrivacyTable
from metisfl_controller.state.records import Outcome
from metisfl_controller.tracking.points import PointReader, result_points
from metisfl_controller.tracking.tracker import Point, TrackingError, write_missing
from metisfl_controller.tracking.trackers import tracker_of
from metisfl_driver.local.results.record import RunRecord


def send_run(folder: Path, record: RunRecord, spec: MlflowSpec | TensorBoardSpec) -> int:
    """Send the points that a tracker lacks, and return their number. Raises TrackingError."""
    document = record.document
    federation = record.federation
    version = document.global_model.version if document.global_model else None
    published_version = version if document.state is FederationState.COMPLETE else None
    ended_at = (document.completion_time or record.created_at).timestamp()
    started_at = document.start_time.timestamp() if document.start_time else ended_at
    outcome = Outcome(document.state, document.reason, document.message, ended_at, published_version)

    points = _all_points(folder, document, ended_at)
    tracker = tracker_of(spec, federation.metadata.name, document.uid, folder)
    known_points = tracker.open(federation.spec, started_at)
    known_before = len(known_points)
    write_missing(tracker, points, known_points)
    tracker.end(outcome, document.best)
    return len(known_points) - known_before


def _all_points(folder: Path, document: FederationDocument, ended_at: float) -> list[Point]:
    """Read all points of the run that `document` describes from its history."""
    version_limits = dict.fromkeys(MetricSource, document.committed_rounds + 1)
    points = []
    try:
        with closing(temporary_copy(folder)) as database:
            reader = PointReader(PrivacyTable(database) if document.privacy else None)
            history = HistoryReader(database)
            while batch := reader.read(history, version_limits, ended=True):
                points += batch
            if document.state is FederationState.COMPLETE:
                points += result_points(history, document.result_version, ended_at)
    except sqlite3.Error as error:
        raise TrackingError(f"{folder / HISTORY} cannot be read: {error}") from error
    return points
