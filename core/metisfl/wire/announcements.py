"""What learners announce for secure aggregation, as messages."""

from dataclasses import fields

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.roster import Announcement


def to_message(announcement: Announcement) -> pb.MaskingKeys:
    return pb.MaskingKeys(**vars(announcement))


def from_message(message: pb.MaskingKeys) -> Announcement:
    """Convert a message to an announcement. Raises SecureAggregationError for keys of the wrong length."""
    values = {field.name: getattr(message, field.name) for field in fields(Announcement)}
    return Announcement(**values)
