"""Early trainings without a connection: tensors that are statistics instead of weights, and the site's gate."""

import numpy as np
import pytest
from sklearn.cluster import MiniBatchKMeans
from sklearn.naive_bayes import MultinomialNB

from metisfl import logs
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.budget_file import FILE, BudgetFile
from metisfl_learner import Learner, TrainingResult
from metisfl_learner.adapters.sklearn import SklearnLearner
from metisfl_learner.learner import LearnerContext, PartitionPlace, TaskCancelled
from metisfl_learner.tasks.early import EarlyTraining, copy_of
from metisfl_learner.tasks.execution import prepare
from metisfl_learner.tasks.local import local_steps
from metisfl_learner.terms import Terms
from metisfl_learner.updates.results import ReceivedModel


def rounds(learner_class, count, *, overlap=True):
    """The last version of two sites with equal weights, and the starts of each one's early trainings."""
    contexts = [LearnerContext(f"a-{n}", "f", {}, PartitionPlace(n, 2), None, logs.logger("test")) for n in range(2)]
    sites = [prepare("test:Learner", learner_class, context) for context in contexts]
    layout, ahead, starts = sites[0].layout, {}, [[], []]
    version = layout.pack(sites[0].learner.initial_weights())
    for number in range(1, count + 1):
        now, following = (pb.Training(epochs=1, batch_size=20, seed=seed) for seed in (number, number + 1))
        task = pb.Task(kind=pb.TASK_KIND_TRAIN, round=number, training=now, next_training=following)
        results = []
        for at, site in enumerate(sites):
            steps = local_steps(task, site)
            if overlap and at in ahead:
                trained = ahead[at].train()
                start = ahead[at].adopt(steps, trained, version)
            else:
                trained = steps.fit(ReceivedModel(version), None)
                start = copy_of(trained.model)
            ahead[at] = EarlyTraining.after(steps, start)
            starts[at].append(layout.views(start))
            results.append(layout.views(trained.model))
        version = layout.pack({n: np.mean([r[n] for r in results], 0).astype(v.dtype) for n, v in results[0].items()})
    return layout.views(version), starts


def test_naive_bayes_counts_the_same_with_overlap():
    class Counting(SklearnLearner):
        def __init__(self, context):
            random = np.random.default_rng(context.partition.index)
            x, y = random.integers(0, 9, (40, 3)).astype(float), random.integers(0, 2, 40)
            super().__init__(context, MultinomialNB(), (x, y), (x + 9, y), [0, 1])

    (found, _), (expected, _) = rounds(Counting, 4), rounds(Counting, 4, overlap=False)
    for name in expected:
        np.testing.assert_allclose(found[name], expected[name], rtol=1e-12)


def test_k_means_continues_from_the_centres_of_all_sites():
    class Clustering(SklearnLearner):
        def __init__(self, context):
            x = np.full((40, 1), 10.0 * context.partition.index)
            super().__init__(context, MiniBatchKMeans(1, init=np.zeros((1, 1)), n_init=1), (x, None), (x, None))

    _, starts = rounds(Clustering, 10)
    centres = [(own[-1]["cluster_centers_"] / own[-1]["_counts"]).item() for own in starts]
    np.testing.assert_allclose(centres, [4.5, 5.5], rtol=1e-3)


def test_a_variance_does_not_become_negative():
    class Measuring(Learner):
        train_examples, test_examples, not_trainable = 10, 0, ("variance",)

        def initial_weights(self):
            return {"variance": np.ones(1, np.float32)}

        def train(self, weights, task):
            large = (self.context.partition.index, task.round) == (0, 1)
            return TrainingResult({"variance": np.full(1, 100 if large else 1, np.float32)}, 10)

        def evaluate(self, weights):
            raise NotImplementedError

    version, starts = rounds(Measuring, 3)
    assert version["variance"] == 1
    assert all(start["variance"] > 0 for own in starts for start in own)


def test_a_discarded_training_is_in_the_ledger_and_paid_for(make_context, tmp_path):
    class Discarded(Learner):
        train_examples, test_examples = 100, 0

        def initial_weights(self):
            return {"w": np.zeros(1, np.float32)}

        def train(self, weights, task):
            raise TaskCancelled

        def evaluate(self, weights):
            raise NotImplementedError

    budget = pb.DifferentialPrivacy(epsilon=3, delta=1e-5, clip_norm=1)
    terms = Terms.of(pb.JoinResponse(federation_uid="uid", codec="CODEC_FLOAT32", differential_privacy=budget))
    task = pb.Task(round=1, next_training=pb.Training(epochs=1, batch_size=10), privacy=pb.PrivacyPlan(rounds=3))
    steps = local_steps(task, prepare("test:Learner", Discarded, make_context()), (terms, tmp_path))
    with pytest.raises(TaskCancelled):
        EarlyTraining.after(steps, steps.prepared.layout.allocate()).train()
    assert steps.gate.ledger.counts == {"training": 1, "charge": 1}
    (account,) = BudgetFile(tmp_path / FILE).read()
    assert account.divergences.any()
