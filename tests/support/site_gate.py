"""Runs a learner's tasks through a site's gate, without a controller."""

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.sites.ledger import FILE, read_ledger
from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl_learner.privacy.budgets import Budgets
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.ledger import Ledger
from metisfl_learner.tasks.execution import prepare
from metisfl_learner.tasks.local import local_context
from metisfl_learner.tasks.steps import TaskSteps
from metisfl_learner.terms import Terms
from metisfl_learner.updates.results import ReceivedModel


class GatedSite:
    """`create`: makes the learner from its context. `policy`: the fields of the site's policy."""

    def __init__(self, folder, create, *, private=False, epsilon=8, member=False, **policy):
        budget = pb.DifferentialPrivacy(epsilon=epsilon, delta=1e-5, clip_norm=1) if private else None
        terms = Terms.of(pb.JoinResponse(codec=model_pb2.CODEC_FLOAT32, differential_privacy=budget))
        spec = PolicySpec.model_validate(policy)
        self.folder, self.context = folder, local_context(terms, {})
        self.gate = Gate(SiteSettings(spec, is_group_member=member), Ledger(folder), Budgets(folder))
        self.gate.accept(terms, self.context.logger)
        self.prepared = prepare("test:Class", create, self.context, first=False)
        self.model = self.prepared.pack("initial_weights()", self.prepared.learner.initial_weights())

    def steps(self, *, baseline=False, version=0, **training):
        settings = pb.Training(**{"epochs": 1, "batch_size": 8, "learning_rate": 0.01, "seed": 5} | training)
        task = pb.Task(
            kind=pb.TASK_KIND_TRAIN,
            task_id="t",
            round=version + 1,
            model_version=version,
            training=settings,
            local_baseline=baseline,
        )
        return TaskSteps(task, self.prepared, self.gate, self.context.logger)

    def train(self, **settings):
        """The report of the update."""
        steps = self.steps(**settings)
        steps.begin()
        return steps.train(ReceivedModel(self.model), steps.charge()).report

    def entries(self, kind):
        return [entry for entry in read_ledger(self.folder / FILE) if entry["kind"] == kind]

    @property
    def counted(self):
        """The different rows and the smallest step of the last training, according to the ledger."""
        entry = self.entries("usage")[-1]
        return entry["examples"], entry["smallestStep"]


def really_used(steps):
    """The same two numbers, from the rows that a model has seen in each step."""
    return len({row for step in steps for row in step}), min(len(set(step)) for step in steps)
