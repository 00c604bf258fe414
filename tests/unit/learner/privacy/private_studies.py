"""The terms of a study whose table has private statistics."""

import json

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.tables.private_statistics import PrivateMeans, TrainingPlan
from tests.unit.learner.privacy.policy_terms import terms

COLUMNS = [{"name": "age", "min": "0", "max": "100"}, {"name": "sex", "type": "Category", "values": ["f", "m"]}]
TABLE = {"columns": COLUMNS, "statistics": "Private"}
PLAN = TrainingPlan(rounds=10, batch_size=20)
MEANS = PrivateMeans(plan=PLAN)


def study(uid="first", evaluations=2, epsilon=3, table=TABLE, persons=False, **fields):
    privacy = pb.DifferentialPrivacy(
        epsilon=epsilon, delta=1e-5, clip_norm=1, private_evaluations=evaluations, persons=persons
    )
    return terms(federation_uid=uid, differential_privacy=privacy, table=json.dumps(table), stable_split=True, **fields)
