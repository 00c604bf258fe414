"""A site pays for each noisy answer once, and no exact answer leaves it beside them."""

import json
from dataclasses import replace
from unittest.mock import Mock

import numpy as np
import pandas as pd
import pytest

from metisfl.differential_privacy.accountant import epsilon_of
from metisfl.differential_privacy.budget import Budget
from metisfl.differential_privacy.integer_noise import SCALE
from metisfl.differential_privacy.shares import statistics_cost
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.budget_file import FILE, BudgetFile, total
from metisfl.sites.policy import PolicySpec
from metisfl.sites.record import Record
from metisfl.sites.settings import SiteSettings
from metisfl.tables.private_statistics import PrivateDeviations, PrivateMeans
from metisfl.tables.questions import Moments, Presence
from metisfl.wire.sums import SumError, Summands
from metisfl_learner.exits import FatalError
from metisfl_learner.privacy.budgets import Budgets, ChargedSteps, SiteBudget
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.record import SiteRecord
from metisfl_learner.privacy.rules import PolicyError, PolicyRules
from metisfl_learner.privacy.safeguards import Safeguards
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_learner.tasks.execution import context_of
from metisfl_learner.tasks.warnings import WarningSender
from metisfl_learner.warnings.pending_warnings import PendingWarnings
from tests.support import accountant
from tests.unit.learner.privacy.policy_terms import LOG, terms
from tests.unit.learner.privacy.private_studies import COLUMNS, MEANS, TABLE, study

pytestmark = pytest.mark.extended

EXACT = Summands((2000, 0, 0, 0, 0, 0), np.ones(1, np.int64))
STRICT = {"maxEpsilon": "5", "metrics": "Private"}


def started(folder, offered=None, site=None, **policy):
    """The gate of a new process."""
    settings = SiteSettings(PolicySpec.model_validate(policy) if policy else None)
    gate = Gate(settings, budgets=Budgets(folder, site), safeguards=Safeguards(state_dir=folder))
    gate.accept(offered or study(), LOG)
    return gate


def asked(folder, offered=None, site=None):
    """The gate's part for sums, in a new process."""
    return started(folder, offered, site).begin_sums(offered or study(), 100, LOG, Mock())


def histogram(gate, version, evaluate=lambda: [0] * 32, warn=None):
    return [
        list(each.values)
        for each in gate.release_histogram(np.full(4, version, np.uint8), 50, evaluate, warn or Mock())
    ]


def spent(folder):
    return {each.federation: epsilon_of(each.divergences, 1e-5) for each in BudgetFile(folder / FILE).read()}


def test_the_same_question_gets_the_same_answer_after_a_restart_and_any_other_is_charged(tmp_path):
    first = asked(tmp_path).release_answer(MEANS.to_json(), EXACT).wide
    before = spent(tmp_path)
    other_rows = Summands((2001, SCALE, 0, 0, 0, 0), EXACT.counts)
    assert asked(tmp_path).release_answer(PrivateMeans().to_json(), other_rows).wide == first
    assert spent(tmp_path) == before
    assert first[0] == 2000
    assert all(first[1:])

    def ask(centre):
        question = PrivateDeviations(centres={"age": centre}).to_json()
        return asked(tmp_path).release_answer(question, Summands((2000, 0), EXACT.counts))

    with pytest.raises(SumError, match="privacy budget does not allow"):
        list(map(ask, np.linspace(0, 1, 20)))
    assert 2.7 < spent(tmp_path)["first"] <= 3


def test_the_noise_of_each_answer_has_the_deviation_that_was_charged(tmp_path):
    wide = {"columns": [{"name": f"x{index}", "min": "0", "max": "1"} for index in range(400)], "statistics": "Private"}
    offered = study(table=wide, evaluations=4)
    gate = started(tmp_path, offered)
    sums = gate.begin_sums(offered, 100, LOG, Mock())
    means = sums.release_answer(MEANS.to_json(), Summands((9, *[0] * 800), EXACT.counts)).wide[1:]
    question = PrivateDeviations(centres={column["name"]: 0 for column in wide["columns"]})
    deviations = sums.release_answer(question.to_json(), Summands((9, *[0] * 400), EXACT.counts)).wide[1:]
    counts, variances = np.reshape(histogram(gate, 1, lambda: [0] * 900), (2, -1))
    # A tenth of ε = 3 for two sums, and all of it for four histograms.
    assert np.std(means) / SCALE == pytest.approx(6.68 * 20, rel=0.16)
    assert np.std(deviations) / SCALE == pytest.approx(6.68 * 10, rel=0.22)
    assert counts.std() == pytest.approx(2.99, rel=0.15)
    assert variances == pytest.approx(2.99**2, rel=0.01)
    assert spent(tmp_path) == pytest.approx(
        {
            "first": accountant.epsilon(2 * accountant.divergences(1, 6.68), 1e-5),
            "first/held-out": accountant.epsilon(accountant.divergences(1, 2.99), 1e-5),
        },
        rel=0.01,
    )


def test_statistics_fix_the_order_that_suits_the_training(tmp_path):
    asked(tmp_path).release_answer(MEANS.to_json(), EXACT)
    asked(tmp_path).release_answer(PrivateDeviations(centres={"age": 0}).to_json(), Summands((2000, 0), EXACT.counts))
    charges = [
        Budgets(tmp_path).charge(study(), ChargedSteps(0.01, 100, left, 10), (), Mock()) for left in range(10, 0, -1)
    ]
    noise = charges[0].noise_multiplier
    assert noise == pytest.approx(Budget(3, 1e-5, statistics_cost(3, 1e-5)).noise_for(0.01, 100, 10, 10), rel=1e-5)
    expected = accountant.epsilon(
        2 * accountant.divergences(1, 6.68) + 1000 * accountant.divergences(0.01, noise), 1e-5
    )
    assert charges[-1].spent.epsilon == pytest.approx(expected, rel=0.01)
    assert 2.99 < charges[-1].spent.epsilon <= 3


def test_only_the_stated_versions_are_evaluated_also_in_a_federation_that_continues(tmp_path):
    with pytest.raises(KeyboardInterrupt):
        histogram(started(tmp_path), 1, Mock(side_effect=KeyboardInterrupt))
    assert spent(tmp_path)["first/held-out"] > 2, "an error is an answer, too"
    first, second = (histogram(started(tmp_path), version) for version in (1, 2))
    assert [] != first != second != []
    assert histogram(started(tmp_path), 1, Mock(side_effect=AssertionError)) == first
    for offered in (study(), study("restored", earlier_uids=["first"]), study(evaluations=1000)):
        warn = Mock()
        assert histogram(started(tmp_path, offered), 3, Mock(side_effect=AssertionError), warn) == []
        assert warn.call_args.args[0] == "MetricsWithheld"


def test_a_damaged_file_of_answers_ends_the_learner(tmp_path):
    histogram(started(tmp_path), 1)
    (tmp_path / "private-answers.json").write_text("{}")
    with pytest.raises(FatalError, match=r"private-answers\.json"):
        histogram(started(tmp_path), 1)


def test_the_data_sets_record_adds_both_accounts_and_training_leaves_room_for_the_metrics(tmp_path):
    record = Record(tmp_path, "tumours")
    site, warn = SiteBudget(SiteRecord(record), 4, 1e-5), Mock()
    for left in (2, 1):
        Budgets(tmp_path, site).charge(study(), ChargedSteps(0.1, 50, left, 2), (), warn)
    assert warn.call_args.args[0] == "NoiseRaised"
    assert all(histogram(started(tmp_path, site=site), version) for version in (1, 2))
    assert 3.95 < epsilon_of(total(record.budget.read()), 1e-5) <= 4
    with pytest.raises(PolicyError, match="budget is spent"):
        histogram(started(tmp_path / "new volume", study("second"), site), 1)


@pytest.mark.parametrize(
    ("policy", "offered", "message"),
    [
        ({"maxEpsilon": "5", "metrics": "Private"}, study(evaluations=0), "metrics: the federation must set it"),
        ({"maxEpsilon": "5", "metrics": "Private"}, terms(evaluator=True), "metrics: an evaluator's metrics are exact"),
        ({"maxEpsilon": "4"}, study(), r"maxEpsilon: training and private metrics .* add up to 4\.44"),
    ],
)
def test_a_policy_refuses_exact_metrics_and_two_accounts_that_exceed_it(tmp_path, policy, offered, message):
    with pytest.raises(PolicyError, match=message):
        started(tmp_path, offered, differentialPrivacy=policy)


def test_a_least_count_is_replaced_only_by_the_sites_own_budget(tmp_path):
    with pytest.raises(PolicyError, match=r"table\.minCount: private statistics"):
        started(tmp_path, table={"minCount": 11})
    started(tmp_path, table={"minCount": 20}, differentialPrivacy={"maxEpsilon": "5"})


def test_a_histogram_that_the_policy_drops_is_not_paid_for(tmp_path):
    assert histogram(started(tmp_path, metrics=["accuracy"]), 1) == []
    assert histogram(started(tmp_path, minExamples=51), 1) == []
    assert spent(tmp_path) == {}
    assert histogram(started(tmp_path, metrics=["accuracy", "auc", "confusion_matrix"]), 1)


@pytest.mark.parametrize("weaker", [study(evaluations=0), terms(evaluator=True)])
def test_metrics_that_had_noise_do_not_become_exact(tmp_path, weaker):
    started(tmp_path, study(evaluations=0))
    started(tmp_path)
    with pytest.raises(FatalError, match="metrics had noise before"):
        started(tmp_path, weaker)


def test_no_exact_question_is_answered_and_no_private_one_without_a_budget(tmp_path):
    for question in (Moments().to_json(), Presence().to_json(), "other"):
        with pytest.raises(FatalError, match="asks for exact statistics"):
            asked(tmp_path).begin_answer(question, 100)
    for table in (TABLE, {"columns": COLUMNS}):
        with pytest.raises(FatalError, match="has no privacy budget"):
            Gate().begin_sums(terms(table=json.dumps(table)), 100, LOG, Mock()).begin_answer(MEANS.to_json(), 100)
    with pytest.raises(FatalError, match="by their position"):
        started(tmp_path, replace(study(), stable_split=False))


def test_nothing_but_the_histogram_leaves_with_an_evaluation(tmp_path):
    metrics = [{"name": "loss", "value": 1}]
    sums = [pb.MetricSums(name=name, values=[1, 2]) for name in ("rmse", "noisy_counts", "auc")]
    message = pb.Evaluation(examples=9, metrics=metrics, local_baseline=metrics, undefined_metrics=["f1"], sums=sums)
    started(tmp_path).release_evaluation(message, Mock(), protected=True)
    assert message == pb.Evaluation(examples=9, sums=sums[1:2], only_for_means=True)


def contribution(offered, frame):
    tables = TableAccess(offered.table)
    context = context_of(offered, LOG, tables, state_dir=None, fixed_seeds=True, parameters={})
    with pytest.raises(StatisticsNeeded) as raised:
        context.table(frame, held_out=0)
    return raised.value.contribution, context


def test_values_beyond_the_declaration_are_clipped_and_only_the_site_is_told():
    rows, context = contribution(study(), pd.DataFrame({"age": [50, 250, -999, 75], "sex": ["f", "x", "m", "m"]}))
    assert rows.answer(MEANS.to_json()).wide == (4, 0, SCALE // 2, SCALE, SCALE, 2 * SCALE)
    assert "ValuesBeyondBounds" in context.warnings.messages
    context.warn("ValuesMissing", "more than half")
    context.warn("GpuNotUsed", "it has one")
    sent = WarningSender(context.warnings, share_text=True).attach(pb.SumMessage()).warnings
    assert [warning.reason for warning in sent] == ["GpuNotUsed"]


def test_with_unit_person_statistics_count_persons_and_need_their_column():
    frame = pd.DataFrame({"age": [100, 100, 0, 100, 50], "sex": "f", "id": list("aaaab")})
    rows, _ = contribution(study(table=TABLE | {"person": "id"}, persons=True), frame)
    assert rows.count_rows() == 2
    assert rows.answer(MEANS.to_json()).wide == (2, 0, SCALE // 2, 0, 2 * SCALE, 0)
    with pytest.raises(ValueError, match=r"requires table\.person"):
        contribution(study(persons=True), frame)


@pytest.mark.parametrize("name", ["table.missing", "table.missing.sex"])
def test_a_federation_cannot_count_a_value_by_declaring_it_missing(tmp_path, name):
    """Rows without a target are dropped, and the number of the others is sent exactly."""
    offered = study(parameters={name: "f"})
    for policy in ({}, {"parameters": {name: ["*"]}}):
        with pytest.raises(PolicyError, match=f"only the site may set the parameter '{name}'"):
            started(tmp_path, offered, differentialPrivacy=STRICT, **policy)
    started(tmp_path, offered, differentialPrivacy=STRICT, parameters={name: ["f"]})
    policy = PolicySpec.model_validate({"differentialPrivacy": STRICT})
    PolicyRules(policy, {name: "?"}).check_terms(offered)
    PolicyRules.of_member(policy).check_terms(offered)


def test_a_federation_cannot_count_a_value_by_holding_it_out_as_a_person(tmp_path):
    offered = study(table=TABLE | {"person": "diagnosis"})
    with pytest.raises(PolicyError, match=r"table\.person: with private metrics, the policy must name"):
        started(tmp_path, offered, differentialPrivacy=STRICT)
    started(tmp_path, offered, differentialPrivacy=STRICT, table={"person": "diagnosis"})


@pytest.mark.parametrize(("evaluations", "expected"), [(2, True), (0, False)])
def test_held_out_rows_that_become_training_rows_are_reported_if_they_have_paid(tmp_path, evaluations, expected):
    offered = study(evaluations=evaluations, table=TABLE | {"statistics": "Disabled", "scaling": "Range"})
    frame = pd.DataFrame({"age": range(100), "sex": "f"})
    for share in (0.5, 0.1):
        context = context_of(
            offered, LOG, TableAccess(offered.table), state_dir=tmp_path, fixed_seeds=True, parameters={}
        )
        context.table(frame, held_out=share)
    assert ("SplitChanged" in context.warnings.messages) == expected


def test_a_site_pays_for_no_statistics_of_a_study_in_which_it_cannot_train(tmp_path):
    record = Record(tmp_path, "tumours")
    site = SiteBudget(SiteRecord(record), 5, 1e-5)
    first = started(tmp_path, study(evaluations=1), site)
    first.begin_sums(study(evaluations=1), 100, LOG, Mock()).release_answer(MEANS.to_json(), EXACT)
    Budgets(tmp_path, site).charge(study(evaluations=1), ChargedSteps(0.01, 1000, 1, 1), (), Mock())
    assert histogram(first, 1)
    before = total(record.budget.read())
    with pytest.raises(PolicyError, match=r"budget is spent, or .* too little for this study with its private metrics"):
        asked(tmp_path / "fold 1", study("second"), site).release_answer(MEANS.to_json(), EXACT)
    assert np.array_equal(total(record.budget.read()), before)
    # Without metrics to pay for, the rest is enough.
    asked(tmp_path / "other", study("third", evaluations=0), site).release_answer(MEANS.to_json(), EXACT)


def test_statistics_warn_of_a_data_set_that_two_learners_use(tmp_path, caplog):
    record, warnings = Record(tmp_path / "records", "tumours"), {}
    for name in ("first", "second"):
        folder = tmp_path / name
        dataset = SiteRecord(record, record.attach(folder, {}))
        gate = Gate(budgets=Budgets(folder, dataset=dataset), safeguards=Safeguards(state_dir=folder))
        gate.accept(study(), LOG)
        warnings[name] = PendingWarnings()
        gate.begin_sums(study(), 100, LOG, warnings[name]).release_answer(MEANS.to_json(), EXACT)
    assert (list(warnings["first"].messages), list(warnings["second"].messages)) == ([], ["DatasetShared"])
    assert "may have cost more than the reported ε" in caplog.text
