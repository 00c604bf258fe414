"""The gate judges what a training has really used. Each row's input is its number, so models can list what they see."""

import asyncio

import numpy as np
import pytest
from sklearn.base import BaseEstimator, ClassifierMixin
from sklearn.linear_model import LogisticRegression, SGDClassifier, SGDRegressor
from sklearn.naive_bayes import GaussianNB
from sklearn.neural_network import MLPClassifier

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.shared_noise import SharedStep
from metisfl.sites.ledger import FILE, read_ledger
from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl.wire.layout import Layout
from metisfl_cli.ledger_text import ledger_lines
from metisfl_learner import Evaluation, Learner, TrainingResult, TrainingTask
from metisfl_learner.adapters.sklearn import SklearnLearner
from metisfl_learner.exits import FatalError, shareable_text
from metisfl_learner.privacy.analyses import check_analyses
from metisfl_learner.privacy.ledger import Ledger, SiteChoices
from metisfl_learner.privacy.rules import PolicyError, PolicyRules
from metisfl_learner.privacy.site_rules import resolve
from metisfl_learner.tasks import private_results
from metisfl_learner.tasks.failures import MAX_FAILURES, failure_of
from metisfl_learner.user_code.checks import LearnerError, RaisedError
from tests.support.site_gate import GatedSite, really_used
from tests.unit.learner.privacy.policy_terms import terms


def looping(examples, seen=None):
    """A class with a loop of its own, which adds the rows of each step to `seen`."""

    class Looping(Learner):
        train_examples, test_examples = examples, 20

        def initial_weights(self):
            return {"w": np.zeros(1, np.float32)}

        def train(self, weights, task):
            for batch in task.batches(examples):
                if task.privacy is not None:
                    task.privacy.noise(1)
                if seen is not None:
                    seen.append(batch.tolist())
            return TrainingResult({"w": weights["w"] + 1}, examples)

        def evaluate(self, weights):
            return Evaluation(20, {"loss": 1.0, "rare": 1.0}, metric_examples={"rare": 1})

    return Looping


@pytest.mark.parametrize("seed", range(40))
def test_an_update_leaves_exactly_if_its_steps_meet_the_policy(tmp_path, seed):
    random, seen = np.random.default_rng(seed), []
    examples, size, least = (int(random.integers(2, most)) for most in (60, 20, 60))
    least_step = int(random.integers(1, size + 1))
    work = {"steps": int(random.integers(1, 9))} if seed % 2 else {"epochs": int(random.integers(1, 3))}
    site = GatedSite(tmp_path, looping(examples, seen), minExamples=least, minBatchSize=least_step)
    try:
        report = site.train(batch_size=size, **work)
    except PolicyError:
        report = None
    rows, smallest = really_used(seen)
    assert site.counted == (rows, smallest)
    assert (report is not None) == (rows >= least and smallest >= least_step)
    assert smallest >= min(least_step, examples), "a short last batch is no reason to refuse"
    if "epochs" in work:
        assert sorted(row for step in seen for row in step) == sorted([*range(examples)] * work["epochs"])
    if report is not None:
        assert (report.batches, report.used_examples) == (len(seen), 0)
        assert report.epochs == pytest.approx(sum(map(len, seen)) / examples)


def test_without_a_limit_on_steps_the_batches_stay_the_same(tmp_path):
    seen, order = [], np.random.default_rng(5).permutation(17).tolist()
    GatedSite(tmp_path, looping(17, seen), minExamples=17).train()
    plain = TrainingTask(round=1, epochs=1, batch_size=8, learning_rate=0.1, seed=5).batches(17)
    assert seen == [batch.tolist() for batch in plain] == [order[:8], order[8:16], order[16:]]


def test_a_loop_that_cannot_be_observed_continues_with_a_warning(tmp_path):
    class Opaque(looping(20)):
        def train(self, weights, task):
            return TrainingResult(weights, 20)

    site = GatedSite(tmp_path, Opaque, minExamples=10)
    assert site.train(steps=1, batch_size=1).examples == 20
    assert "StepsNotObserved" in site.context.warnings.messages
    assert site.entries("usage")[0]["observed"] is False


def test_steps_with_strong_noise_are_judged_by_the_rows_of_the_site(tmp_path):
    site = GatedSite(tmp_path, looping(50), private=True, minExamples=50, minBatchSize=8)
    assert site.train(steps=1).batches == 1
    with pytest.raises(PolicyError, match="minExamples"):
        GatedSite(tmp_path, looping(49), private=True, minExamples=50).train()


@pytest.mark.parametrize(("masks", "shares", "allowed"), [({}, 999, True), (None, 2, True), (None, 999, False)])
def test_only_a_policy_with_masks_relies_on_the_noise_of_other_sites(masks, shares, allowed):
    rules = PolicyRules(PolicySpec.model_validate({"minExamples": 50, "secureAggregation": masks}))
    step = SharedStep(0.018, 1.2, shares, 0.5)
    assert rules.relies_on_noise(pb.DifferentialPrivacy(epsilon=1, delta=1e-5), step) is allowed
    assert not rules.relies_on_noise(pb.DifferentialPrivacy(epsilon=1, delta=0.5), step)


def test_steps_with_weak_noise_are_judged_by_their_expected_size_before_the_charge(tmp_path):
    seen = []
    site = GatedSite(tmp_path, looping(100, seen), private=True, epsilon=11, minExamples=50, minBatchSize=8)
    with pytest.raises(PolicyError, match="minExamples"):
        site.train(steps=6)
    assert not seen
    assert not site.entries("charge")
    assert site.train(epochs=5).batches == len(seen) == 5 * 13
    assert min(map(len, seen)) < 8
    assert not site.entries("usage"), "the sizes of the samples are secret"


@pytest.mark.parametrize("private", [False, True])
def test_a_learner_of_a_group_reports_its_rows_to_the_aggregator(tmp_path, private):
    site = GatedSite(tmp_path, looping(100), private=private, member=True, minExamples=50, minBatchSize=4)
    assert site.train(steps=2).used_examples == (100 if private else 16)
    with pytest.raises(PolicyError, match="minBatchSize"):
        site.train(batch_size=3)


def test_a_learner_of_a_group_checks_the_smallest_count_when_it_is_asked(tmp_path):
    gate = GatedSite(tmp_path, looping(20), member=True, table={"minCount": 11}).gate
    offered = terms(table='{"columns": [{"name": "age"}], "minCount": 1}')
    gate.accept(offered, None)
    with pytest.raises(PolicyError, match=r"table\.minCount"):
        gate.begin_sums(offered, 20, None, None).begin_answer("{}", 20)


def test_with_differential_privacy_no_baseline_is_trained_or_evaluated(tmp_path):
    seen = []
    site = GatedSite(tmp_path, looping(20, seen), private=True)
    site.train(baseline=True, steps=2)
    assert len(seen) == 2
    assert not site.steps(baseline=True, version=1).evaluate(site.model).local_baseline
    assert "BaselineWithheld" in site.context.warnings.messages


def test_the_baseline_follows_the_same_rules_as_updates_and_metrics(tmp_path):
    site = GatedSite(tmp_path, looping(20), minExamples=10)
    with pytest.raises(PolicyError, match="minExamples"):
        site.train(baseline=True, steps=1)
    assert not site.steps(baseline=True, version=1).evaluate(site.model).local_baseline
    site.train(baseline=True)
    assert [metric.name for metric in site.steps(baseline=True, version=1).evaluate(site.model).local_baseline] == [
        "loss"
    ]


class UnknownSteps(ClassifierMixin, BaseEstimator):
    def partial_fit(self, x, y, classes=None):
        self.coef_ = x.mean(axis=0)


@pytest.mark.parametrize(
    ("estimator", "counted", "warns"),
    [
        (MLPClassifier((2,)), (17, 8), False),
        (SGDClassifier(), (17, 8), False),
        (UnknownSteps(), (17, 8), True),
        (GaussianNB(), (17, 17), False),
        (LogisticRegression(), (17, 17), False),
    ],
)
def test_the_rows_of_estimators_are_counted(tmp_path, estimator, counted, warns):
    x, y = np.random.default_rng(0).normal(size=(17, 2)), np.arange(17) % 2
    site = GatedSite(
        tmp_path, lambda context: SklearnLearner(context, estimator, (x, y), (-x, y), classes=[0, 1]), minBatchSize=8
    )
    site.train()
    assert site.counted == counted
    assert ("StepsNotObserved" in site.context.warnings.messages) == warns


def test_an_estimator_that_steps_for_each_row_takes_the_mean_of_a_batch(tmp_path, notes):
    x, y = np.random.default_rng(0).normal(size=(16, 3)), np.arange(16.0)
    estimator = SGDRegressor(penalty=None, learning_rate="constant", eta0=0.1)
    site = GatedSite(tmp_path, lambda context: SklearnLearner(context, estimator, (x, y), (-x, y)), minBatchSize=8)
    settings = {"round": 1, "epochs": 2, "batch_size": 8, "learning_rate": 0.1, "seed": 5}
    learner = site.prepared.learner
    trained = learner.train(learner.initial_weights(), TrainingTask(**settings, usage=site.gate.usage())).weights
    inputs, expected = np.column_stack([x, np.ones(16)]), np.zeros(4)
    for batch in TrainingTask(**settings).batches(16):
        expected -= 0.1 * (inputs[batch] @ expected - y[batch]) @ inputs[batch] / 8
    np.testing.assert_allclose([*trained["coef_"], *trained["intercept_"]], expected, rtol=1e-12)
    assert trained["t_"] == 1 + 32
    assert "their mean for each batch" in notes.text


@pytest.mark.parametrize("private", [False, True])
def test_a_learner_that_ends_says_no_more_than_its_failure(tmp_path, private):
    error = RaisedError("train() raised ValueError: patient 17")
    error.__cause__ = ValueError("patient 17")
    steps = GatedSite(tmp_path, looping(20), private=private).steps()
    failure = failure_of(steps, error, MAX_FAILURES, share_text=True)
    assert shareable_text(failure.fatal, share_text=True) == failure.message
    assert ("patient 17" in failure.message) != private


def test_the_ledger_names_the_class_the_own_parameters_and_each_question(tmp_path):
    own = {"data": "cohort.csv", "dbPassword": "hunter2", "db": "postgres://ann:hunter2@host/db", "tokenizer": "bert"}
    ledger, question = Ledger(tmp_path, site=SiteChoices("mine:Mine", own)), '{"grids": "' + "1" * 10_000 + '"}'
    asyncio.run(ledger.joined(pb.JoinResponse(parameters={"data": "example.csv", "hidden": "32"})))
    ledger.question(question, 61)
    joined, asked = entries = list(read_ledger(tmp_path / FILE))
    assert joined["ownParameters"] == own | {"dbPassword": "***", "db": "postgres://***@host/db"}
    assert (asked["question"], asked["examples"]) == (question, 61)
    text = "\n".join(ledger_lines(entries))
    assert [word in text for word in ("mine:Mine", "cohort.csv", "hidden", "example.csv")] == [True, True, True, False]


def test_an_update_that_has_spent_more_than_the_federations_budget_stays_at_the_site(tmp_path):
    site = GatedSite(tmp_path, looping(40), private=True, epsilon=8)
    site.gate.release_update(pb.TrainingReport(examples=40, privacy={"epsilon": 8}), site.context.warn)
    with pytest.raises(LearnerError, match="the group has a larger privacy budget than the federation"):
        site.gate.release_update(pb.TrainingReport(examples=40, privacy={"epsilon": 8.1}), site.context.warn)


def test_the_update_of_a_group_without_noise_is_refused_in_a_private_federation():
    weights = {"w": np.zeros(1, np.float32)}
    with pytest.raises(LearnerError, match="the group has trained without differential privacy"):
        private_results.check(Layout.of(weights), None, TrainingResult(weights, 40), weights, weights)


def test_analyses_are_refused_in_a_federation_with_noise():
    offered = terms(
        table='{"columns": [{"name": "age"}]}',
        analyses='[{"name": "ages", "type": "Table", "columns": ["age"]}]',
        differential_privacy=pb.DifferentialPrivacy(epsilon=8, delta=1e-5, clip_norm=1),
    )
    with pytest.raises(FatalError, match="has noise or encryption, and asks for analyses without them"):
        check_analyses(offered, resolve(SiteSettings(is_external=True)))
