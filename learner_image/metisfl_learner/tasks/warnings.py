"""Sends a learner's warnings with the messages of a Tasks or Sums stream."""

from dataclasses import asdict, replace

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.limits import MAX_ERROR_CHARACTERS
from metisfl_learner.warnings.pending_warnings import PendingWarning, PendingWarnings


class WarningSender:
    """Sends the warnings on one stream. A new stream sends all warnings again, because the last one may have lost
    them."""

    def __init__(self, warnings: PendingWarnings, *, share_text: bool) -> None:
        self._warnings = warnings
        self._share_text = share_text
        self._sent: list[PendingWarning] = []

    def attach[Message: (pb.LearnerMessage, pb.SumMessage)](self, message: Message) -> Message:
        """Return the message with the warnings that have changed since the last call."""
        latest = self._warnings.latest
        if latest == self._sent:
            return message

        unsent = [self._encoded(warning) for warning in latest if warning not in self._sent]
        # Extend a copy, because the original may be kept and sent again.
        extended = type(message)(warnings=unsent)
        extended.MergeFrom(message)
        self._sent = latest
        return extended

    def _encoded(self, warning: PendingWarning) -> pb.LearnerWarning:
        """Return a warning as a protobuf message. Its text and settings are left out unless the site shares them."""
        text = warning.message[:MAX_ERROR_CHARACTERS] if self._share_text else ""
        settings = warning.settings if self._share_text else ()
        return pb.LearnerWarning(**asdict(replace(warning, message=text, settings=settings)))
