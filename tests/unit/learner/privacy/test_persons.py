"""Unit Person: whose the rows are, what a site reports, and which budgets count."""

import json
from unittest.mock import Mock

import numpy as np
import pandas as pd
import pytest
from sklearn.linear_model import LogisticRegression

from metisfl.differential_privacy.budget import Budget
from metisfl.federation.fixed_fields import FixedFieldsError, check_adopted, fixed_values
from metisfl.federation.terms import required_capabilities
from metisfl.metrics.pooled import values_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.budget_file import FILE, BudgetFile
from metisfl.sites.policy import PolicySpec
from metisfl.sites.record import Link, Record, limits_of
from metisfl.sites.settings import SiteSettings
from metisfl.spec import parse_federation
from metisfl.wire.capabilities import announced, refusal
from metisfl_learner import Capability, TrainingResult
from metisfl_learner.adapters.sklearn import SklearnLearner
from metisfl_learner.context.persons import ROWS_PER_STEP, Persons
from metisfl_learner.exits import FatalError
from metisfl_learner.privacy.budgets import Budgets, ChargedSteps, SiteBudget
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.record import SiteRecord
from metisfl_learner.privacy.rules import PolicyError, PolicyRules
from metisfl_learner.privacy.safeguards import Safeguards
from metisfl_learner.private_training import PrivateTraining
from metisfl_learner.tables.group_rows import GroupRows, SameRowsError
from metisfl_learner.tasks.execution import prepare
from metisfl_learner.tasks.local import local_context
from metisfl_learner.tasks.private_results import count_persons
from metisfl_learner.tasks.steps import TaskSteps, admit
from metisfl_learner.updates.results import ReceivedModel
from metisfl_learner.user_code.checks import LearnerError, OutOfBudgetError
from metisfl_learner.user_code.loading import EntrypointError
from metisfl_site.record_text import left_lines, left_of
from tests.support.persons import person_terms

pytestmark = pytest.mark.extended

COLUMNS = [{"name": "age", "min": "0", "max": "1000"}, {"name": "ill", "type": "Category", "values": ["no", "yes"]}]
TABLE = {"columns": COLUMNS, "target": "ill", "person": "Patient", "scaling": "Range", "statistics": "Disabled"}
FOR_PERSONS = {"differentialPrivacy": {"maxEpsilon": "8", "unit": "Person"}}
STEPS = ChargedSteps(0.1, 10, 1, 1)


def visits(each):
    """Of 200 persons. The age tells whose a row is."""
    ages = np.tile(np.arange(200), each)
    return pd.DataFrame({"patient": [f"p{age}" for age in ages], "age": ages, "ill": np.where(ages > 99, "yes", "no")})


def on_table(frame, change=lambda context, table: None, kind=SklearnLearner):
    def create(context):
        table = context.table(frame)
        change(context, table)
        return kind(context, LogisticRegression(), table.train, table.test, range(2), pooled_metrics=["f1", "auc"])

    return create


def site(folder, create, terms=None, rounds=1, **policy):
    """The steps of a training, and the first model."""
    terms = terms or person_terms(TABLE)
    context = local_context(terms, {})
    gate = Gate(SiteSettings(PolicySpec.model_validate(policy)), budgets=Budgets(folder))
    gate.accept(terms, context.logger)
    prepared = admit(prepare("test:Class", create, context), gate)
    training = pb.Training(epochs=2, batch_size=20, learning_rate=0.1)
    task = pb.Task(kind=pb.TASK_KIND_TRAIN, round=1, training=training, privacy=pb.PrivacyPlan(rounds=rounds))
    return TaskSteps(task, prepared, gate, context.logger), prepared.pack("", prepared.learner.initial_weights())


def test_nothing_that_a_site_reports_depends_on_the_number_of_rows(tmp_path):
    sent = []
    for each in (1, 50):
        steps, model = site(tmp_path / str(each), on_table(visits(each)))
        description, evaluation = steps.prepared.description, steps.evaluate(model)
        report = steps.train(ReceivedModel(model), steps.charge()).report
        assert description.train_examples + description.test_examples == 200
        assert (report.examples, evaluation.examples) == (description.train_examples, description.test_examples)
        assert (report.batches, report.epochs) == (2 * -(-report.examples // 20), 2)
        figures = [*(metric.value for metric in evaluation.metrics), *(v for s in evaluation.sums for v in s.values)]
        sent.append([report.examples, report.batches, report.privacy.epsilon, evaluation.examples, *figures])
    assert sent[1] == pytest.approx(sent[0])


def test_sums_keep_their_metrics_when_they_count_persons():
    sums = {"r2": np.array([[40.0], [8], [1000], [32]]), "rmse": np.array([[40.0], [8]])}
    message = pb.Evaluation(examples=40, sums=[pb.MetricSums(name=n, values=s.ravel()) for n, s in sums.items()])
    message.metrics.add(name="of_some", examples=20)
    count_persons(message, 10)
    assert (message.examples, message.metrics[0].examples, message.sums[0].values) == (10, 5, [10, 2, 1000, 8])
    assert values_of({each.name: np.array(each.values)[:, None] for each in message.sums}) == values_of(sums)


def test_the_epsilon_is_that_of_dp_accounting(tmp_path):
    def hundreds(context, table):
        context.set_persons(np.arange(len(table.train.x)) % 400, -1 - np.arange(len(table.test.x)))

    steps, _ = site(tmp_path, on_table(visits(50), hundreds), person_terms(TABLE, noise=1.5))
    spent = [steps.charge().spent.epsilon for _ in range(5)]
    # Its RdpAccountant, for 40 and 200 Poisson-sampled Gaussian steps with the rate 0.05, at δ = 0.00001.
    assert (spent[0], spent[4]) == pytest.approx((1.2861, 2.6026), rel=0.01)


def test_the_limits_of_a_policy_count_persons(tmp_path):
    with pytest.raises(PolicyError, match="minExamples"):
        site(tmp_path, on_table(visits(50)), minExamples=200)
    with pytest.raises(PolicyError, match="minBatchSize"):
        site(tmp_path, on_table(visits(50)), minBatchSize=200)[0].charge()


def test_a_person_is_sampled_as_a_whole():
    ids = np.random.default_rng(0).permutation(np.repeat(np.arange(4), [1, 3, ROWS_PER_STEP, 50]))
    privacy, uses = PrivateTraining(4, 0.25, 2000, 1, 1, Persons(ids)), np.zeros(len(ids))
    for batch in privacy.batches(len(ids)):
        for rows in privacy.units(batch):
            assert len(set(ids[rows])) == 1
            assert len(set(rows)) == min(ROWS_PER_STEP, np.sum(ids == ids[rows[0]]))
        uses[batch] += 1
    expected = 500 * np.where(ids == 3, ROWS_PER_STEP / 50, 1)
    assert (np.abs(uses - expected) < 6.5 * np.sqrt(expected)).all()


def test_ids_are_compared_as_people_type_them():
    assert Persons([7, 7.0, " 7", "AB", "ab "]).of_rows.tolist() == [0, 0, 0, 1, 1]
    assert Persons([7]).overlaps(Persons(["7"]))
    assert Persons([7]).digests() == Persons([7.0]).digests()
    for ids in ([1, np.nan], ["a", None], ["a", " "], pd.array([1, None], "Int64"), [[1], [2]]):
        with pytest.raises(ValueError, match=r"one id for each row|every row needs one"):
            Persons(ids)


@pytest.mark.parametrize(
    ("change", "table", "message"),
    [
        (lambda _, table: np.random.default_rng(0).shuffle(table.train.x), TABLE, "train rows are not known"),
        (lambda *_: None, TABLE | {"person": None}, "train rows are not known"),
        (lambda context, table: context.set_persons(table.train_persons), TABLE, "test rows are not known"),
        (lambda context, table: context.set_persons([1], table.test_persons), TABLE, "one id for each of the train"),
        (lambda context, t: context.set_persons(t.train.y, t.test.y), TABLE, "both training rows and held-out rows"),
    ],
)
def test_a_learner_whose_persons_are_not_known_is_refused(tmp_path, change, table, message):
    with pytest.raises(EntrypointError, match=message):
        site(tmp_path, on_table(visits(3), change), person_terms(table))


def test_a_loop_that_clips_rows_sends_nothing(tmp_path):
    class ClipsRows(SklearnLearner):
        def train(self, weights, task):
            for _ in task.batches(self.train_examples):
                task.privacy.noise(10)
            return TrainingResult(weights, self.train_examples)

    steps, model = site(tmp_path, on_table(visits(3), kind=ClipsRows))
    with pytest.raises(LearnerError, match="cannot have clipped the gradient of each person"):
        steps.train(ReceivedModel(model), steps.charge())


@pytest.mark.parametrize(
    ("policy", "terms", "refused"),
    [
        (FOR_PERSONS, person_terms(), None),
        (FOR_PERSONS, person_terms(persons=False), "differentialPrivacy.unit"),
        (FOR_PERSONS, person_terms(TABLE), "table.person"),
        (FOR_PERSONS | {"table": {"person": "patient", "columns": ["age", "ill"]}}, person_terms(TABLE), None),
        (FOR_PERSONS | {"table": {"person": "patient"}}, person_terms(TABLE | {"person": "visit"}), "table.person"),
        (
            FOR_PERSONS | {"table": {"person": "patient"}},
            person_terms(TABLE, parameters={"table.heading.Patient": "visit"}),
            "table.person",
        ),
        ({"differentialPrivacy": {"maxEpsilon": "8"}}, person_terms(TABLE), None),
    ],
)
def test_a_policy_can_require_the_unit_and_chooses_the_column(policy, terms, refused):
    rules = PolicyRules(PolicySpec.model_validate(policy))
    if refused is None:
        rules.check_terms(terms)
    else:
        with pytest.raises(PolicyError, match=f"spec.{refused}:"):
            rules.check_terms(terms)


@pytest.mark.parametrize("earlier", [{"persons": False}, {"table": TABLE | {"person": "visit"}}])
@pytest.mark.parametrize("with_policy", [True, False])
def test_a_budget_for_persons_never_counts_another_epsilon_as_its_own(tmp_path, earlier, with_policy):
    record, state = Record(tmp_path, "visits"), tmp_path / "state"
    policy = PolicySpec.model_validate(FOR_PERSONS | {"table": {"person": "patient"}})
    rows = SiteBudget(SiteRecord(record), 8, 1e-5) if with_policy else None
    Budgets(state, rows).charge(person_terms(**earlier, noise=2), STEPS, (), Mock())
    source = record.attach(state, limits_of(policy))
    persons = SiteBudget(SiteRecord(record, source), 8, 1e-5, person=policy.protected_person)
    with pytest.raises(PolicyError, match="the ε of a person is not known"):
        Budgets(tmp_path / "new", persons).charge(person_terms(TABLE, uid="second", noise=2), STEPS, (), Mock())
    assert "not known for a person" in list(left_lines(left_of(Link.read(state))))[-1]
    for continued in ({}, {"uid": "second", "earlier_uids": ["first"]}):
        with pytest.raises(FatalError, match="start a new federation"):
            Budgets(state).charge(person_terms(TABLE, noise=2, **continued), STEPS, (), Mock())


def test_the_epsilon_of_persons_adds_up_and_also_counts_for_rows(tmp_path):
    record = SiteRecord(Record(tmp_path, "visits"))

    def trainings(terms, person):
        for done in range(100):
            try:
                Budgets(tmp_path / "state", SiteBudget(record, 3, 1e-5, person=person)).charge(terms, STEPS, (), Mock())
            except PolicyError, OutOfBudgetError:
                return done
        return None

    done = [
        trainings(person_terms(TABLE, noise=2, epsilon=2), "patient"),
        trainings(person_terms(TABLE, uid="second", noise=2, epsilon=1), "patient"),
        trainings(person_terms(uid="third", noise=2, persons=False), None),
    ]
    assert sum(done) == Budget(3, 1e-5).trainings(STEPS.rate, 2, STEPS.count)
    assert [account.person for account in record.record.budget.read()] == ["patient", "patient", None]


def test_rows_under_the_same_uid_leave_no_account_of_persons(tmp_path):
    for persons in (True, False):
        Budgets(tmp_path).charge(person_terms(noise=2, persons=persons), STEPS, (), Mock())
    assert BudgetFile(tmp_path / FILE).read()[0].person is None
    assert "person" not in json.loads((tmp_path / FILE).read_text())["accounts"][0]


def test_a_learner_that_has_protected_persons_refuses_rows(tmp_path):
    Safeguards(state_dir=tmp_path).accept(person_terms(persons=False), Mock())
    Safeguards(state_dir=tmp_path).accept(person_terms(), Mock())
    with pytest.raises(FatalError, match="unit was Person before"):
        Safeguards(state_dir=tmp_path).accept(person_terms(persons=False), Mock())


def test_learners_behind_an_aggregator_must_have_different_persons(tmp_path):
    for ordinal, ids in enumerate(([1, 2], [3], [3])):
        GroupRows(tmp_path, min(ordinal, 1)).claim_persons(set(Persons(ids).digests()))
    with pytest.raises(SameRowsError, match="same person"):
        GroupRows(tmp_path, 2).claim_persons(set(Persons(["4", "2"]).digests()))


def federation(unit="Person", table=TABLE):
    spec = {
        "learner": {"entrypoint": "module:Class"},
        "learnerGroups": [{"name": "a", "replicas": 2}],
        "termination": {"maxRounds": 3},
        "table": table,
        "privacy": {"differentialPrivacy": {"epsilon": "3", "unit": unit}},
    }
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "study"}}
    return parse_federation(head | {"spec": spec})


def test_a_federation_continues_only_with_the_same_persons():
    stored = fixed_values(federation())
    assert check_adopted(stored, federation()) == []
    for other in (federation("Example"), federation(table=TABLE | {"person": "visit"})):
        with pytest.raises(FixedFieldsError, match="do not add up"):
            check_adopted(stored, other)


def test_classes_without_noise_are_refused_by_name():
    needs = required_capabilities(federation().spec)
    assert "(capability PrivateTraining)" in refusal(needs, announced())
    assert refusal(needs, announced(list(Capability))) is None


def test_an_aggregator_passes_on_the_numbers_of_its_learners(tmp_path):
    class Group(SklearnLearner):
        framework = "aggregator"

    x, y = np.zeros((6, 1)), np.arange(6) % 2
    steps, _ = site(tmp_path, lambda c: Group(c, LogisticRegression(), (x, y), (x, y), range(2)), person_terms())
    assert (steps.prepared.description.train_examples, steps.charge()) == (6, None)
