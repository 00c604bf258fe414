"""Sends the heartbeats of a short time together, with the next message that is sent anyway.

A learner changes its activity four or five times in a round. With a small model, a message for each change would be
half of all messages that the controller handles. Each heartbeat has its age, so the controller's timeline stays right.
"""

from metisfl.proto.v1 import controller_pb2 as pb

DELAY_SECONDS = 1.0
"""Maximum time until the controller is told of a new activity. No lease asks for more frequent heartbeats."""


class DelayedHeartbeats:
    """The heartbeats that wait to be sent on one stream. Times are seconds on a clock that never goes back."""

    def __init__(self, interval: float, now: float) -> None:
        """Begin with no waiting heartbeats. `interval` is the longest time between two messages."""
        self._interval = interval
        self._waiting: list[tuple[float, pb.Heartbeat]] = []
        self._unresponsive = False
        """Whether the last heartbeat that was sent reported the learner as unresponsive."""
        self.due_at = now + interval
        """When the next message must be sent."""

    def delay(self, message: pb.LearnerMessage, now: float) -> bool:
        """Hold back a heartbeat message if it can wait, and return whether it was held back.

        A message with warnings cannot wait, because the upload that follows it may end the run.
        """
        if now >= self.due_at or message.warnings or not message.HasField("heartbeat"):
            return False
        if self._unresponsive or message.heartbeat.activity == pb.ACTIVITY_UNRESPONSIVE:
            return False  # The controller acts on these at once.
        self._waiting.append((now, message.heartbeat))
        self.due_at = min(self.due_at, now + DELAY_SECONDS)
        return True

    def attach(self, message: pb.LearnerMessage, now: float) -> pb.LearnerMessage:
        """Return the message with the heartbeats that have waited. Call it for each message that is sent."""
        waiting = self._waiting
        self._waiting = []
        self.due_at = now + self._interval
        if message.HasField("heartbeat"):
            self._unresponsive = message.heartbeat.activity == pb.ACTIVITY_UNRESPONSIVE
        if not waiting:
            return message

        delayed = []
        for delayed_at, heartbeat in waiting:
            age_milliseconds = int(1000 * (now - delayed_at))
            delayed.append(pb.DelayedHeartbeat(heartbeat=heartbeat, age_milliseconds=age_milliseconds))

        # Extend a copy, because the original may be kept and sent again.
        extended = pb.LearnerMessage(delayed=delayed)
        extended.MergeFrom(message)
        return extended
