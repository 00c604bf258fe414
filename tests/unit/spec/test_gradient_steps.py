"""Which settings rule out gradient steps, and the rates of the steps."""

import pytest

from metisfl.display.training import training_line
from metisfl.metrics.bounds import Reading
from metisfl.sites.study_terms import StudyTerms
from metisfl.spec import parse_federation
from metisfl.spec.gradient_steps import excluding_setting, scheduled_rate
from metisfl.spec.training import GradientStepsSpec
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.termination.plateau import PlateauWatch
from metisfl_controller.rounds.policies.termination.work import one_round_each
from metisfl_controller.rounds.values.votes import Lead
from tests.support.in_process import federation

KEY = {"modelKeySecretRef": {"name": "key"}}
BUDGET = {"epsilon": "8", "delta": "0.00001", "clipNorm": "1"}


def with_steps(training=None, **spec):
    training = {"epochs": 2, "gradientSteps": {}} if training is None else {"gradientSteps": {}, **training}
    return parse_federation(federation(5, 60, training=training, **spec))


@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ({"training": {"steps": 5}}, "training.steps"),
        ({"training": {"proximalMu": "0.1"}}, "proximalMu"),
        ({"aggregation": {"rule": "Scaffold"}}, "rule other than FedAvg"),
        ({"aggregation": {"rule": "Median"}}, "rule other than FedAvg"),
        ({"aggregation": {"rule": "Custom", "custom": {"entrypoint": "mine:Rule"}}}, "rule other than FedAvg"),
        ({"aggregation": {"serverOptimizer": {"type": "Adam"}}}, "server optimiser"),
        ({"aggregation": {"clipNorm": "1"}}, "clipNorm"),
        ({"protocol": {"type": "Asynchronous"}}, "Asynchronous"),
        ({"protocol": {"type": "SemiSynchronous"}, "training": {}}, "SemiSynchronous"),
        ({"protocol": {"synchronous": {"overlap": True}}}, "overlap"),
        ({"protocol": {"synchronous": {"lateUpdates": "NextRound", "quorumPercent": 60}}}, "late updates"),
        ({"selection": {"type": "Random", "random": {"fraction": "0.5"}}}, "Random"),
        ({"transport": {"codec": "Int8"}}, "Int8"),
        ({"transport": {"codec": "Int8"}, "privacy": {"secureAggregation": {}}}, "Int8"),
        ({"privacy": {"secureAggregation": {"type": "Ckks"}}, "security": KEY}, "CKKS"),
        ({"topology": {"type": "Swarm"}, "security": KEY}, "swarm"),
        ({"privacy": {"differentialPrivacy": BUDGET}}, "differential privacy"),
        ({"learnerGroups": [{"name": "site", "replicas": 2, "aggregator": {"learners": 2}}]}, "aggregators"),
    ],
)
def test_a_setting_that_rules_out_the_steps_is_accepted_and_named(settings, named):
    spec = with_steps(**settings).spec
    assert named in training_line(spec).partition("all rounds train locally, because gradientSteps")[2]
    assert Plan.of(spec).gradient_steps is None


@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"training": {"epochs": 5, "batchSize": 8, "learningRate": "0.1", "seed": 3}},
        {"privacy": {"secureAggregation": {"metrics": "Masked"}}},
        {"protocol": {"synchronous": {"quorumPercent": 60}}},
        {"evaluation": {"localBaseline": True}},
    ],
)
def test_other_settings_keep_the_steps(settings):
    assert excluding_setting(with_steps(**settings).spec) is None


def test_the_rate_rises_stays_and_falls():
    rates = [scheduled_rate(GradientStepsSpec(), number, 60) for number in range(11, 61)]
    assert rates[:3] == pytest.approx([0.02 / 3, 0.04 / 3, 0.02])
    assert set(rates[2:34]) == {0.02}
    assert rates[34:] == sorted(set(rates[34:]), reverse=True)
    assert 0.002 < rates[-1] < 0.004


def test_the_rate_of_counted_steps_falls_before_the_last_one():
    counted = GradientStepsSpec.model_validate({"count": 30})
    for number in range(11, 41):
        assert scheduled_rate(counted, number, 100) == scheduled_rate(GradientStepsSpec(), number, 40)


@pytest.mark.parametrize(("training", "last"), [({}, 30), ({"proximalMu": "0.1"}, 3)])
def test_no_plateau_ends_the_run_before_twenty_steps(training, last):
    termination = {"maxRounds": 60, "plateau": {"metric": "loss", "goal": "Minimise", "rounds": 3}}
    plateau = Plan.of(with_steps(training, termination=termination).spec).plateau
    watch = PlateauWatch(plateau)
    assert next(version for version in range(61) if watch.observe(version, Reading(1.0, 1.0))) == last
    leads = [Lead(version, best=0, later_versions=version) for version in range(61)]
    assert next(lead.version for lead in leads if plateau.by_votes(lead, ("loss", False), one_round_each)) == last


def test_an_offer_does_not_have_the_field_that_earlier_sites_would_refuse():
    study = with_steps(learner={"entrypoint": "a:B", "dataset": "rows"})
    terms = StudyTerms.of(study, "uid", study.spec.learner_groups[0])
    assert "gradientSteps" not in terms.model_dump_json(by_alias=True, exclude_none=True)
