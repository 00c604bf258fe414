"""The terms that a site's policy is checked against."""

from metisfl.logs import logger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl_learner.terms import Terms

LOG = logger("test")


def terms(contributors=None, **fields):
    secure = None if contributors is None else pb.SecureAggregation(min_contributors=contributors)
    return Terms.of(pb.JoinResponse(codec=model_pb2.CODEC_FLOAT32, secure_aggregation=secure, **fields))
