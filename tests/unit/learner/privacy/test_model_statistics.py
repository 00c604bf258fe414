"""The model has the statistics of all sites, or those of one site only with its consent."""

import numpy as np
import pytest
from sklearn.base import clone
from sklearn.cluster import MiniBatchKMeans
from sklearn.impute import SimpleImputer
from sklearn.linear_model import SGDClassifier
from sklearn.naive_bayes import GaussianNB
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import MaxAbsScaler, MinMaxScaler, RobustScaler, StandardScaler

from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl_learner.adapters.sklearn import SklearnLearner, load_model
from metisfl_learner.privacy.rules import PolicyError
from tests.support.model_statistics import EXTERNAL, SITES, first_version
from tests.unit.learner.adapters.sklearn_rounds import average, task

POOLED = np.concatenate([x for x, _ in SITES])


def linear(*steps):
    return make_pipeline(*steps, SGDClassifier(random_state=0))


def creating(model, site=0):
    x, y = SITES[site]
    classes = None if isinstance(model, MiniBatchKMeans) else [0, 1]
    return lambda context: SklearnLearner(context, model, (x, y), (x[:5] + 1, y[:5]), classes)


def versions(make_context, models, rounds=3):
    """Train with a model for each site, and yield each version."""
    learners = [creating(model, site)(make_context()) for site, model in enumerate(models)]
    weights = first_version(creating(models[0]), masked=True)
    for number in range(1, rounds + 1):
        assert all(np.isfinite(learner.evaluate(weights).metrics["accuracy"]) for learner in learners)
        yield (weights := average([learner.train(weights, task(number)) for learner in learners]))


@pytest.mark.parametrize("step", [StandardScaler, MinMaxScaler, MaxAbsScaler, RobustScaler, SimpleImputer])
def test_with_masks_version_0_is_the_same_at_every_site(step):
    first, second = (first_version(creating(linear(step()), site), masked=True) for site in (0, 1))
    assert all(np.array_equal(first[name], second[name]) for name in first)


@pytest.mark.parametrize("options", [{}, {"with_mean": False}, {"with_std": False}])
@pytest.mark.parametrize("is_fitted", [False, True])
def test_from_version_1_on_a_standard_scaler_is_that_of_the_pooled_rows(make_context, options, is_fitted):
    scaler = StandardScaler(**options)
    models = [linear(clone(scaler).fit(x) if is_fitted else scaler) for x, _ in SITES]
    for weights in versions(make_context, models):
        joint = load_model(linear(scaler), weights, POOLED[:2], [0, 1])[0]
        assert joint.transform(POOLED + 1) == pytest.approx(clone(scaler).fit(POOLED).transform(POOLED + 1))


def test_a_min_max_scaler_maps_the_mean_bounds_of_the_sites_to_its_range(make_context):
    model = linear(MinMaxScaler((-1, 1)))
    sizes = [len(x) for x, _ in SITES]
    bounds = np.average([[x[:, 0].min(), x[:, 0].max()] for x, _ in SITES], axis=0, weights=sizes)
    for weights in versions(make_context, [model] * 3):
        joint = load_model(model, weights, POOLED[:2], [0, 1])[0]
        assert joint.transform(np.tile(bounds[:, None], POOLED.shape[1]))[:, 0] == pytest.approx([-1, 1])


def test_an_imputer_fills_in_the_pooled_mean(make_context):
    model = linear(SimpleImputer(), StandardScaler())
    *_, weights = versions(make_context, [model] * 3)
    assert load_model(model, weights, POOLED[:2], [0, 1])[0].statistics_ == pytest.approx(POOLED.mean(axis=0))


@pytest.mark.parametrize(
    ("model", "masked"),
    [
        (linear(StandardScaler()), False),
        (linear(StandardScaler().fit(SITES[0][0])), False),
        (linear(SimpleImputer(strategy="most_frequent")), True),
        (make_pipeline(StandardScaler(), GaussianNB()), True),
        (MiniBatchKMeans(2, random_state=0), True),
    ],
)
def test_statistics_that_no_masked_sum_can_fit_need_the_consent_of_an_external_site(model, masked):
    create = creating(model)
    own = first_version(create, masked=masked, site=SiteSettings())
    option = {"allows_model_statistics": True}
    refusing = [
        SiteSettings(**EXTERNAL),
        SiteSettings(PolicySpec(), **EXTERNAL),
        SiteSettings(is_group_member=True),
        SiteSettings(PolicySpec(model_statistics=False), **EXTERNAL, **option),
    ]
    for site in refusing:
        with pytest.raises(PolicyError, match=r"spec\.modelStatistics: .* describe this site's examples"):
            first_version(create, masked=masked, site=site)

    policy = PolicySpec(model_statistics=True)
    consenting = [
        SiteSettings(**EXTERNAL, **option),
        SiteSettings(policy, **EXTERNAL),
        SiteSettings(policy, is_group_member=True),
    ]
    for site in consenting:
        sent = first_version(create, masked=masked, site=site)
        assert all(np.array_equal(sent[name], own[name]) for name in own)


@pytest.mark.parametrize(
    "model",
    [
        SGDClassifier(),
        linear(SimpleImputer(strategy="constant")),
        linear(StandardScaler().fit(POOLED)),
        MiniBatchKMeans(2, init=POOLED[:2], n_init=1),
    ],
)
def test_a_model_without_the_sites_statistics_needs_no_consent(make_context, model):
    sent, other = first_version(creating(model), masked=False), creating(model, 1)(make_context()).initial_weights()
    assert all(np.array_equal(sent[name], other[name]) for name in sent.keys() - {"examples"})


def test_a_group_that_is_too_small_for_masks_relies_on_those_of_its_federation():
    create = creating(linear(StandardScaler()))
    sent = first_version(create, masked=False, site=SiteSettings(is_group_member=True, is_group_masked=True))
    assert np.array_equal(sent["standardscaler.mean_"], first_version(create, masked=True)["standardscaler.mean_"])
