"""Calibration and c_index against scikit-learn and their definitions, and what of them leaves a site."""

import numpy as np
import pytest
import torch
from scipy.special import expit
from sklearn.calibration import calibration_curve
from sklearn.linear_model import SGDClassifier, SGDRegressor

from metisfl.metrics import calibration
from metisfl.metrics.pooled import sums_of, total_of, values_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl_controller.rounds.values.evaluation import EvaluationReport, combined_metrics, totals
from metisfl_learner.adapters.sklearn import SklearnLearner
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.pooling import PooledMetrics
from metisfl_learner.privacy.gate import Gate
from tests.support.clinical import calibration_error, concordant_and_comparable, harrells_c
from tests.support.constant_learner import Constant

RANDOM = np.random.default_rng(0)
X = RANDOM.normal(size=(90, 2)).astype(np.float32)
ILL = (RANDOM.random(90) < expit(2 * X[:, 0])).astype(np.int64)
SURVIVAL = np.c_[RANDOM.exponential(np.exp(-X[:, 0])).round(1), RANDOM.random(90) < 0.7].astype(np.float32)


def pooled(name, add, *arrays, batches=1):
    metrics = PooledMetrics([name])
    for batch in zip(*(np.array_split(each, batches) for each in arrays), strict=True):
        getattr(metrics, add)(*batch)
    return metrics.sums[name]


def test_the_bins_of_all_sites_are_those_of_scikit_learn():
    risks = RANDOM.integers(21, size=500) / 20  # also on the edges
    targets = RANDOM.random(500) < risks**2
    sites = [
        pooled("calibration", "add_probabilities", targets[each], risks[each]) for each in np.split(np.arange(500), [9])
    ]
    total = total_of("calibration", sites)
    examples, predicted, events = total.reshape(3, -1)
    np.testing.assert_allclose(
        [events / examples, predicted / examples], calibration_curve(targets, risks, n_bins=10, strategy="uniform")
    )
    assert values_of({"calibration": total})["calibration"] == pytest.approx(calibration_error(targets, risks))


@pytest.mark.parametrize("seed", range(40))
def test_merged_bins_have_no_small_count_and_lose_no_example(seed):
    random = np.random.default_rng(seed)
    risks, least = random.beta(*random.uniform(0.3, 4, 2), random.integers(1, 400)), random.choice([1, 3, 11])
    targets = random.random(len(risks)) < risks
    exact = pooled("calibration", "add_probabilities", targets, risks)
    merged = calibration.merged(exact, least)
    if any(0 < count < least for count in (targets.sum(), (~targets).sum())):
        assert merged is None
        return
    examples, predicted, events = merged.reshape(3, -1)
    assert not any(0 < count < least for count in (*events, *(examples - events)))
    # Each bin has the next examples in the order of their risks.
    order, ends = np.argsort(risks), np.cumsum(examples).astype(int)[:-1]
    np.testing.assert_allclose(predicted, [each.sum() for each in np.split(risks[order], ends)])
    assert list(events) == [each.sum() for each in np.split(targets[order], ends)]
    assert least > 1 or np.array_equal(merged, exact)


@pytest.mark.parametrize(("rows", "is_warned"), [(130, True), (1000, None), (50_000, False)])
@pytest.mark.parametrize("seed", range(3))
def test_merged_bins_do_not_flatter_an_overconfident_model_without_a_warning(rows, is_warned, seed):
    random = np.random.default_rng(seed)
    x = random.normal(size=(3, rows))
    targets, risks = random.logistic(size=x.shape) < 0.3 * x - 1.5, expit(2.2 * x - 2.8)
    exact = [pooled("calibration", "add_probabilities", *site) for site in zip(targets, risks, strict=True)]
    sent = [calibration.merged(each, 11) for each in exact]
    warned = any(map(calibration.hides_error, exact, sent, strict=True))
    assert is_warned in (warned, None)
    right = calibration_error(targets.ravel(), risks.ravel())
    assert warned or calibration.error(sum(sent)) == pytest.approx(right, abs=0.01)


def released(sums, metrics=()):
    """What the controller gets of a site whose policy has a minCount of 11."""
    message = pb.Evaluation(
        examples=round(sums[: calibration.BINS].sum()),
        sums=[pb.MetricSums(name="calibration", values=sums.ravel())],
        metrics=[{"name": name, "value": mean.value} for name, mean in dict(metrics).items() if not mean.pooled],
    )
    gate = Gate(SiteSettings(PolicySpec.model_validate({"table": {"minCount": 11}, "metrics": ["calibration"]})))
    gate.release_evaluation(message, lambda *_, **__: None, protected=False)
    sent = {each.name: sums_of(each.name, each.values) for each in message.sums}
    return EvaluationReport(message.examples, {each.name: each.value for each in message.metrics}, sums=sent)


@pytest.mark.parametrize("sizes", [(130, 130, 130), (130, 130, 50_000), (50_000, 50_000)])
@pytest.mark.parametrize("seed", range(3))
def test_the_error_of_merged_bins_is_right_or_an_upper_bound_also_behind_an_aggregator(sizes, seed):
    random = np.random.default_rng(seed)
    x = random.normal(size=sum(sizes))
    targets, risks = random.logistic(size=x.shape) < 0.3 * x - 1.5, expit(2.2 * x - 2.8)
    sites = np.split(np.arange(len(x)), np.cumsum(sizes)[:-1])
    reports = [released(pooled("calibration", "add_probabilities", targets[each], risks[each])) for each in sites]
    group = released(totals(reports[:2])["calibration"].sums, combined_metrics(reports[:2]))
    right = calibration_error(targets, risks)
    for found in map(combined_metrics, (reports, [group, *reports[2:]])):
        if min(sizes) == 130:
            assert found["calibration"].value == found["calibration_at_most"].value
            assert right <= found["calibration"].value < right + 0.04
        else:
            assert found.keys() == {"calibration"}
            assert found["calibration"].value == pytest.approx(right, abs=0.01)


@pytest.mark.parametrize("seed", range(30))
def test_pairs_are_counted_as_by_their_definition_with_ties_and_in_any_batches(seed):
    random = np.random.default_rng(seed)
    count = random.integers(1, 130)
    targets = np.c_[random.integers(1 + seed, size=count), random.random(count) < random.random()]
    risks = random.integers(2 + seed, size=count)
    sums = pooled("c_index", "add_survival", targets, risks, batches=1 + seed % 4)
    assert list(sums.ravel()) == [*concordant_and_comparable(targets, risks), targets[:, 1].sum()]


def test_risks_that_are_not_numbers_give_no_value():
    risks = np.where(np.arange(90) == 3, np.nan, 0.5)
    assert values_of({"c_index": pooled("c_index", "add_survival", SURVIVAL, risks)}) == {}
    assert values_of({"calibration": pooled("calibration", "add_logits", ILL, risks)}) == {}


@pytest.mark.parametrize(("targets", "message"), [(SURVIVAL[:, 0], "set event"), (SURVIVAL[:, ::-1], "must be 0 or 1")])
def test_targets_that_are_no_survival_times_are_refused(targets, message):
    with pytest.raises(ValueError, match=message):
        pooled("c_index", "add_survival", targets, X[:, 0])


def values(learner):
    return values_of(learner.evaluate(learner.initial_weights()).sums)


def test_numpy_learner(make_context):
    def of(name, outputs, y):
        return values(
            Constant(make_context(), {}, (outputs, y), (outputs, y), pooled_metrics=[name], predict=lambda _, x: x)
        )

    assert of("c_index", X[:, 0], SURVIVAL) == {"c_index": harrells_c(SURVIVAL, X[:, 0])}
    expected = calibration_error(ILL, expit(X[:, 1].astype(float) - X[:, 0]))
    assert of("calibration", X, ILL) == {"calibration": pytest.approx(expected)}


def test_torch_learner(make_context):
    def of(name, width, y, loss):
        model, data = torch.nn.Linear(2, width), (X, y)
        learner = TorchLearner(make_context(), model, data, data, loss, pooled_metrics=[name])
        learner.check_one_batch()
        return model(torch.from_numpy(X)).detach().double(), values(learner)[name]

    risks, found = of(
        "c_index", 1, SURVIVAL, lambda risks, y: (risks[:, 0].exp() * y[:, 0] - risks[:, 0] * y[:, 1]).mean()
    )
    assert found == pytest.approx(harrells_c(SURVIVAL, risks.numpy()[:, 0]))
    logits, found = of("calibration", 2, ILL, torch.nn.functional.cross_entropy)
    assert found == pytest.approx(calibration_error(ILL, logits.softmax(1)[:, 1].numpy()), abs=1e-6)
    logits, found = of("calibration", 1, ILL[:, None].astype(np.float32), torch.nn.BCEWithLogitsLoss())
    assert found == pytest.approx(calibration_error(ILL, logits.sigmoid()[:, 0].numpy()), abs=1e-6)


def test_sklearn_learner(make_context):
    def of(name, estimator, y):
        classes = [0, 1] if y is ILL else None
        learner = SklearnLearner(make_context(), estimator, (X, y), (X, y), classes, pooled_metrics=[name])
        weights = learner.initial_weights()
        weights = weights | {
            "coef_": np.ones_like(weights["coef_"]),
            "intercept_": np.zeros_like(weights["intercept_"]),
        }
        return values_of(learner.evaluate(weights).sums)[name]

    margins = X.sum(axis=1)
    # The decision function of this loss is no logit.
    expected = calibration_error(ILL, (np.clip(margins, -1, 1) + 1) / 2)
    assert of("calibration", SGDClassifier(loss="modified_huber"), ILL) == pytest.approx(expected, abs=1e-6)
    with pytest.raises(ValueError, match="calibration cannot be computed"):
        of("calibration", SGDClassifier(loss="hinge"), ILL)
    times = SURVIVAL[:, 0]
    assert of("c_index", SGDRegressor(), times) == pytest.approx(harrells_c(np.c_[times, np.ones(90)], -margins))


@pytest.mark.parametrize(("rows", "sent"), [(90, ["calibration", "c_index"]), (12, [])])
def test_the_gate_applies_the_min_count_of_the_policy(rows, sent):
    sums = {
        "calibration": pooled("calibration", "add_logits", ILL[:rows], X[:rows, 0]),
        "c_index": pooled("c_index", "add_survival", SURVIVAL[:rows], X[:rows, 0]),
    }
    message = pb.Evaluation(examples=rows, sums=[pb.MetricSums(name=n, values=v.ravel()) for n, v in sums.items()])
    gate, warnings = Gate(SiteSettings(PolicySpec.model_validate({"table": {"minCount": 12}}))), []
    gate.release_evaluation(message, lambda reason, *_, **__: warnings.append(reason), protected=False)
    assert [each.name for each in message.sums] == sent
    assert warnings == (["CalibrationMerged"] if sent else ["MetricsWithheld"] * 2)
    if sent:
        examples, _, events = sums_of("calibration", message.sums[0].values).reshape(3, -1)
        assert min(count for count in (*events, *(examples - events)) if count) >= 12
        assert list(message.sums[1].values) == [*sums["c_index"][:2, 0], 0]
        # An aggregator's gate sees the sums of several such learners.
        before = message.SerializeToString()
        gate.release_evaluation(message, print, protected=False)
        assert message.SerializeToString() == before
