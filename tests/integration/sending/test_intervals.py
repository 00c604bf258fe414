"""The validation of a result, with a real controller and real sessions in this process."""

import asyncio

import numpy as np
import pandas as pd
import pytest
from safetensors.numpy import save_file
from scipy.special import expit
from sklearn import metrics as oracle

from metisfl.sites.settings import SiteSettings
from metisfl_controller.conductor.learner_calls import LearnerCalls
from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.pooling import PooledMetrics
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.ledger import Ledger
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, federation, learn
from tests.support.noisy_learners import Noisy, private, run
from tests.support.site_policies import entries, policy

SIZES = (400, 300, 200, 40)
COLUMNS = [
    {"name": "x"},
    {"name": "sex", "type": "Category", "values": ["f", "m"]},
    {"name": "ward", "type": "Category", "values": ["a", "b", "c"]},
    {"name": "ill", "type": "Category", "values": ["0", "1"]},
]
TABLE = {"columns": COLUMNS, "target": "ill", "subgroups": ["sex", "ward"], "statistics": "Disabled", "scaling": "None"}
MASKS = {"secureAggregation": {"type": "Masks"}}
MASKED_METRICS = {"secureAggregation": {"metrics": "Masked"}}
PLAIN = {"secureAggregation": {"type": "None"}}
PERMITTED = {"intervals": True, "subgroups": True, "maskedMetrics": ["calibration"], "metricDetails": False}


def patients(site):
    """Only the first site has ward c."""
    random, size = np.random.default_rng(site), SIZES[site]
    x = random.normal(-0.5, 1.5, size).round(3)
    sex, ward = random.choice(["f", "m"], size), random.choice(["a", "b", "c"][: 2 if site else 3], size)
    return pd.DataFrame({"x": x, "sex": sex, "ward": ward, "ill": (random.random(size) < expit(x)).astype(int)})


class Hospital(Learner):
    """Its model is the column x, whatever the weights are."""

    train_examples = 20
    held_out = {}

    def __init__(self, context):
        super().__init__(context)
        self.site = context.partition.index
        rows = patients(self.site)
        table = context.table(rows.assign(id=np.arange(len(rows)) // 4), held_out=0.5)
        self.x, self.y = table.test.x[:, 0].astype(float), table.test.y
        self.test_examples = len(self.y)
        inputs = pd.DataFrame(table.test.x, columns=table.features)
        self.held_out[self.site] = inputs.assign(ill=self.y)

    def initial_weights(self):
        return {"w": np.zeros(1, np.float32)}

    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + 0.5}, 20, batches=1)

    def evaluate(self, weights):
        pooled = PooledMetrics(["auc", "recall"])
        pooled.add_logits(self.y, self.x)
        pooled.add_decisions(self.y, self.x > 0)
        return Evaluation(
            len(self.y), {"accuracy": float(np.mean(self.y == (self.x > 0))), "own": 1.0}, sums=pooled.sums
        )


def own(folder):
    return Gate(ledger=Ledger(folder), state_dir=folder)


def without_policy(folder):
    return Gate(SiteSettings(is_external=True), Ledger(folder), state_dir=folder)


def with_policy(**fields):
    return lambda folder: policy(folder, **fields)


@pytest.fixture
def received(monkeypatch):
    evaluations = []
    take = LearnerCalls._evaluated
    monkeypatch.setattr(LearnerCalls, "_evaluated", lambda *given: (evaluations.append(given[2]), take(*given)))
    return evaluations


async def result_of(folder, gates, privacy, table=TABLE, learner=Hospital, **spec):
    async with controller(folder, federation(len(gates), 1, privacy=privacy, table=table, **spec)) as addresses:
        sites = [
            learn(addresses["grpc"], i, learner, folder, gate=gate(folder / str(i))) for i, gate in enumerate(gates)
        ]
        await asyncio.gather(*sites)
        async with plain_client(trust_env=False) as client:
            status = (await client.get(f"http://{addresses['http']}/v1/federation")).json()
    assert status["state"] == "Complete"
    return status["result"]


def assert_describes(row, rows):
    assert (row["examples"], row["events"]) == (len(rows), rows.ill.sum())
    auc = row["metrics"]["auc"]
    assert auc["value"] == pytest.approx(oracle.roc_auc_score(rows.ill, rows.x), abs=1e-3)
    assert auc["lower"] < auc["value"] < auc["upper"]
    assert row["metrics"]["observed_expected"]["value"] == pytest.approx(rows.ill.sum() / expit(rows.x).sum(), rel=1e-5)


@pytest.mark.parametrize(
    ("gate", "privacy"),
    [(own, PLAIN), (own, MASKS), (with_policy(**PERMITTED), MASKS), (with_policy(**PERMITTED), MASKED_METRICS)],
    ids=["plain", "own learners", "masks", "masked metrics"],
)
async def test_the_validation_is_that_of_the_pooled_rows(tmp_path, received, gate, privacy):
    result = await result_of(tmp_path, [gate] * 3, privacy)
    (validation,) = result["validations"]
    rows = pd.concat([Hospital.held_out[site] for site in range(3)])
    assert_describes(validation["overall"], rows)
    assert {metric["name"] for metric in result["metrics"] if "lower" in metric} == {"auc", "recall", "accuracy"}

    subgroups = {(row["column"], row["label"]): row for row in validation["subgroups"]}
    assert_describes(subgroups["sex", "m"], rows[rows["sex=m"] == 1])
    wards = [label for column, label in subgroups if column == "ward"]
    assert wards == (["a", "b", "c"] if privacy is PLAIN else ["a", "b or c"])

    assert any(each.validation.sums for each in received) == (gate is own)
    assert any(each.validation.own for each in received) == (privacy is not MASKED_METRICS)
    assert len(validation["sites"]) == (0 if privacy is MASKED_METRICS else 3)
    if gate is not own:
        totals = [entry["names"] for entry in entries(tmp_path / "0", "total")]
        assert totals[-4:] == [["intervals"], *[["subgroups"]] * 3]


async def test_a_small_site_withholds_its_own_intervals_and_persons_are_counted(tmp_path):
    result = await result_of(tmp_path, [own] * 4, PLAIN, TABLE | {"person": "id"})
    (validation,) = result["validations"]
    assert validation["persons"] == validation["examples"] // 4
    assert [row["label"] for row in validation["subgroups"] if row["column"] == "sex"] == ["f", "m"]
    assert [bool(row["metrics"]) for row in validation["sites"]] == [True, True, True, False]
    # A second site's events are hidden, so that those of the small one do not follow from the total.
    assert [row["events"] is None for row in validation["sites"]] == [False, False, True, True]


@pytest.mark.parametrize("permission", ["intervals", "subgroups"])
async def test_if_one_site_lacks_a_permission_it_trains_and_nobody_sends_those_sums(tmp_path, received, permission):
    lacking = {name: value for name, value in PERMITTED.items() if name != permission}
    result = await result_of(tmp_path, [with_policy(**PERMITTED)] * 2 + [with_policy(**lacking)], MASKS)
    (validation,) = result["validations"]
    assert (validation["overall"] is None, validation["subgroups"]) == (permission == "intervals", [])
    assert f"`{permission}: true`" in validation["notes"][0]
    assert not any(each.validation.sums for each in received)
    for site in range(3):
        assert entries(tmp_path / str(site), "update")
        assert [permission] not in [entry["names"] for entry in entries(tmp_path / str(site), "total")]


@pytest.mark.parametrize("has_persons", [False, True])
async def test_the_masked_total_hides_the_cells_of_a_few_persons_also_without_statistics(tmp_path, has_persons):
    class FewMissed(Hospital):
        def evaluate(self, weights):
            matrix = np.array([[len(self.y) - 8, 0], [8, 0]], float) if self.site < 2 else np.diag([len(self.y), 0.0])
            return Evaluation(len(self.y), {"loss": 1.0}, sums={"confusion_matrix": matrix})

    table = TABLE | ({"person": "id"} if has_persons else {})
    result = await result_of(tmp_path, [with_policy(**PERMITTED)] * 3, MASKS, table, FewMissed)
    (matrix,) = result["confusionMatrices"] + result["partialConfusionMatrices"]
    assert matrix["counts"][1][0] == (None if has_persons else 16)


@pytest.mark.parametrize("is_allowed", [False, True])
async def test_the_finer_histogram_of_scores_needs_its_own_permission(tmp_path, received, is_allowed):
    class Narrow(Hospital):
        def __init__(self, context):
            super().__init__(context)
            self.x = self.x / 200 - 4

    gate = with_policy(**PERMITTED, **({"fineScores": True} if is_allowed else {}))
    (validation,) = (await result_of(tmp_path, [gate] * 3, MASKS, learner=Narrow))["validations"]
    assert any("fine" in each.validation.shapes for each in received) == is_allowed
    assert any("`fineScores: true`" in note for note in validation["notes"]) != is_allowed

    rows = pd.concat([Hospital.held_out[site] for site in range(3)])
    exact, auc = oracle.roc_auc_score(rows.ill, rows.x), validation["overall"]["metrics"]["auc"]
    assert auc["lower"] < exact < auc["upper"]
    assert (abs(auc["value"] - exact) < 0.005) == is_allowed


@pytest.mark.parametrize(
    ("gate", "privacy", "needed"),
    [
        (without_policy, MASKS, "`intervals: true`"),
        (with_policy(metricDetails=False), MASKS, "`intervals: true`"),
        (with_policy(metricDetails=False), MASKED_METRICS, "`intervals: true`"),
        (with_policy(**PERMITTED | {"maskedMetrics": []}), MASKED_METRICS, "`calibration` in `maskedMetrics`"),
    ],
)
async def test_if_no_site_has_the_permission_the_result_says_so(tmp_path, received, gate, privacy, needed):
    result = await result_of(tmp_path, [gate] * 3, privacy)
    (validation,) = result["validations"]
    assert validation["overall"] is None
    assert needed in validation["notes"][0]
    assert not any(each.validation.ByteSize() for each in received)


async def test_a_regression_is_added_up_under_masks(tmp_path):
    class Regression(Hospital):
        def evaluate(self, weights):
            pooled = PooledMetrics(["rmse", "r2"])
            pooled.add_values(1e6 * (self.x + self.y), 1e6 * self.x)
            return Evaluation(len(self.y), {}, sums=pooled.sums)

    table = {name: value for name, value in TABLE.items() if name != "subgroups"}
    result = await result_of(tmp_path, [with_policy(**PERMITTED)] * 3, MASKS, table, Regression)
    rows = pd.concat([Hospital.held_out[site] for site in range(3)])
    found = result["validations"][0]["overall"]["metrics"]
    assert found["r2"]["value"] == pytest.approx(oracle.r2_score(rows.x + rows.ill, rows.x))
    assert {metric["name"] for metric in result["metrics"] if "lower" in metric} == {"rmse", "r2"}


async def test_a_private_study_sends_nothing_for_a_validation(tmp_path, received):
    class Private(Noisy):
        test_examples = 100

        def evaluate(self, weights):
            rows = patients(0)[:100]
            pooled = PooledMetrics(["recall"])
            pooled.add_decisions(rows.ill, rows.x > 0)
            return Evaluation(100, {}, sums=pooled.sums)

    status, _, _ = await run(tmp_path, federation(1, 1, **private()), [Private])
    assert (status["state"], status["result"]["validations"]) == ("Complete", [])
    assert any(each.sums for each in received)
    assert not any(each.HasField("validation") for each in received)


async def test_a_given_model_is_validated_by_evaluators_alone(tmp_path):
    save_file({"w": np.zeros(1, np.float32)}, tmp_path / "model.safetensors")
    given = {"from": "File", "file": str(tmp_path / "model.safetensors")}
    groups = [{"name": "site", "role": "Evaluator", "replicas": 1}]
    result = await result_of(tmp_path, [own], None, learnerGroups=groups, initialModel=given)
    (validation,) = result["validations"]
    assert (validation["source"], len(validation["subgroups"])) == ("Evaluators", 5)
    assert_describes(validation["overall"], Hospital.held_out[0])


class Precise(Hospital):
    """It misses two events at each site, and all of its risks are near 1 %."""

    def evaluate(self, weights):
        predicted = self.y.copy()
        predicted[np.flatnonzero(self.y)[:2]] = 0
        pooled = PooledMetrics(["auc", "recall", "confusion_matrix"])
        pooled.add_logits(self.y, 0.005 * self.x - 4.6)
        pooled.add_decisions(self.y, predicted)
        return Evaluation(len(self.y), {"accuracy": float(np.mean(self.y == predicted))}, sums=pooled.sums)


async def test_a_masked_total_resolves_narrow_risks_and_no_metric_gives_its_hidden_cell(tmp_path):
    result = await result_of(tmp_path, [with_policy(**PERMITTED, fineScores=True)] * 3, MASKS, learner=Precise)
    rows = pd.concat([Hospital.held_out[site] for site in range(3)])
    values = {metric["name"]: metric["value"] for metric in result["metrics"]}
    assert values.pop("auc") == pytest.approx(oracle.roc_auc_score(rows.ill, rows.x), abs=2e-3)
    assert values == pytest.approx(
        {
            f"{name}_{bound}": 1 - errors / total
            for name, total in (("accuracy", len(rows)), ("recall", rows.ill.sum()))
            for bound, errors in (("at_least", 10), ("at_most", 1))
        }
    )
    (validation,) = result["validations"]
    overall = validation["overall"]["metrics"]
    assert overall.keys().isdisjoint({"accuracy", "recall", "f1"})
    assert overall["precision"]["value"] == overall["specificity"]["value"] == 1, "an empty cell is not hidden"
    for row in (*validation["subgroups"], *validation["sites"]):
        assert row["metrics"].keys().isdisjoint({"accuracy", "recall", "precision", "f1", "specificity"})
    for metric in result["metrics"]:
        assert metric["lower"] < metric["value"] < metric["upper"]
    assert not validation["notes"][0].startswith("the scores")
