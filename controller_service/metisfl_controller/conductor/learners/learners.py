"""The parts that deal with learners, from their Join to their tasks."""

from dataclasses import dataclass

from metisfl_controller.conductor.learners.attendance import Attendance
from metisfl_controller.conductor.learners.code_check import CodeCheck
from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.conductor.learners.dispatcher import Dispatcher
from metisfl_controller.conductor.learners.source_check import SourceCheck


@dataclass(frozen=True, eq=False, kw_only=True)
class Learners:
    """Groups the parts that a learner meets, in their order."""

    code_check: CodeCheck
    """Compares a joining learner's code with that of the others."""
    source_check: SourceCheck
    """Compares the data that several learners divide."""
    connections: Connections
    """Admits learners, and keeps the streams on which they get tasks."""
    attendance: Attendance
    """Records which members have come and gone."""
    dispatcher: Dispatcher
    """Sends tasks to learners."""
