"""An event file of TensorBoard as a `Tracker`. Only this module imports TensorBoard.

It uses TensorBoard's records, and not a `SummaryWriter`. Those of TensorBoard and tensorboardX cannot continue a file,
and import TensorFlow or PyTorch if these are installed, which would add hundreds of megabytes to a controller.
"""

import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from tensorboard.compat.proto.event_pb2 import Event
from tensorboard.compat.proto.summary_pb2 import Summary
from tensorboard.compat.tensorflow_stub.errors import DataLossError, OutOfRangeError
from tensorboard.compat.tensorflow_stub.pywrap_tensorflow import PyRecordReader_New
from tensorboard.plugins.text.summary import text_pb
from tensorboard.summary.writer.record_writer import RecordWriter

from metisfl.api import BestVersion
from metisfl.federation.guarantee import guarantee_text
from metisfl.spec import FederationSpec
from metisfl_controller.state.records import Outcome
from metisfl_controller.tracking.tracker import Point, TrackingError

EVENT_FILE = "events.out.tfevents.metisfl"
_FRAME_BYTES = 16
"""The bytes that a record has beside its data: a length and two checksums."""
_GUARANTEE = "privacy/guarantee"


class TensorBoard:
    """Writes an event file. It only appends, so that a running TensorBoard can follow the file through restarts of the
    controller."""

    def __init__(self, folder: Path) -> None:
        self._file = folder / EVENT_FILE

    def open(self, spec: FederationSpec, started_at: float | None) -> set[tuple[str, int]]:
        """Create or repair the event file, add the privacy guarantee once, and return the name and step of each earlier
        point."""
        with self._errors():
            self._file.parent.mkdir(parents=True, exist_ok=True)
            self._file.touch()
            records = list(_complete_records(self._file))
            # A controller that was killed may have written a part of a record.
            os.truncate(self._file, sum(_FRAME_BYTES + len(record) for record in records))

        if not records:
            self._append([Event(file_version="brain.Event:2")])
        known = {(value.tag, event.step) for event in map(Event.FromString, records) for value in event.summary.value}
        guarantee = guarantee_text(spec)
        if guarantee and (_GUARANTEE, 0) not in known:
            self._append([Event(summary=text_pb(_GUARANTEE, guarantee))])
        return known

    def write(self, points: Sequence[Point]) -> None:
        self._append(map(_event, points))

    def end(self, outcome: Outcome, best: BestVersion | None) -> None:
        """Do nothing, because TensorBoard has no state of a run."""

    def _append(self, events: Iterable[Event]) -> None:
        # Not mode "ab", which would create a file without the earlier points if it has been deleted.
        with self._errors(), self._file.open("r+b") as file:
            file.seek(0, os.SEEK_END)
            writer = RecordWriter(file)
            for event in events:
                writer.write(event.SerializeToString())

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise TrackingError(f"{self._file} cannot be written: {error.strerror or error}") from error


def _event(point: Point) -> Event:
    summary = Summary(value=[Summary.Value(tag=point.key, simple_value=point.value)])
    return Event(wall_time=point.time, step=point.step, summary=summary)


def _complete_records(file: Path) -> Iterator[bytes]:
    """Yield the data of each record in an event file, up to the first record that is cut short or damaged."""
    reader = PyRecordReader_New(str(file))
    with suppress(OutOfRangeError, DataLossError):
        while True:
            reader.GetNext()
            yield reader.record()
