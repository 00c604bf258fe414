"""The log of a site shows how far long work is."""

from metisfl.logs import logger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner.session.progress_log import ProgressLog


def test_a_long_task_gets_a_line_every_five_minutes(caplog):
    caplog.set_level("INFO")
    log = ProgressLog(logger("test"))
    for minute in range(12):
        log.observe(pb.Heartbeat(activity=pb.ACTIVITY_TRAINING, progress=minute / 20), 60 * minute)
    assert caplog.messages == ["training: 25 %, 5 min so far", "training: 50 %, 10 min so far"]
