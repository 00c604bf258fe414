"""Sites whose statistics differ, and the initial model that leaves one of them."""

import numpy as np

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.sites.settings import SiteSettings
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.tasks.execution import prepare
from metisfl_learner.tasks.local import local_context
from metisfl_learner.tasks.steps import TaskSteps
from metisfl_learner.terms import Terms

EXTERNAL = {"is_external": True, "allows_plain_updates": True}


def _site(number, rows):
    """The columns are a rare diagnosis, a year, a value that is constant at each site, and one that is at all."""
    random = np.random.default_rng(number)
    columns = [np.arange(rows) < 2 + 5 * number, random.normal(2000 + 5 * number, 3, rows), 100 * number, 0.1]
    return np.column_stack(np.broadcast_arrays(*columns)), random.integers(2, size=rows)


SITES = [_site(number, rows) for number, rows in enumerate((40, 60, 100))]


def first_version(create, *, masked, site=None):
    """Return the weights that a site sends as version 0. `create` makes its learner from a context."""
    plain = Terms.of(pb.JoinResponse(codec=model_pb2.CODEC_FLOAT32))
    masks = pb.SecureAggregation(min_contributors=3) if masked else None
    context = local_context(plain, {})
    gate = Gate(site or SiteSettings(**EXTERNAL))
    gate.accept(Terms.of(pb.JoinResponse(codec=model_pb2.CODEC_FLOAT32, secure_aggregation=masks)), context.logger)
    prepared = prepare("test:Class", create, context, first=False)
    steps = TaskSteps(pb.Task(kind=pb.TASK_KIND_INITIALISE), prepared, gate, context.logger)
    steps.begin()
    (model,) = steps.initialise().content.buffers
    return dict(prepared.weights(model))
