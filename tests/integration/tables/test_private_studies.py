"""Private statistics and metrics with real controllers and sessions, against NumPy and scikit-learn on all rows."""

import asyncio
import json

import numpy as np
import pandas as pd
import pytest
from sklearn.metrics import confusion_matrix, roc_auc_score

from metisfl import read_model
from metisfl.federation.fixed_fields import FixedFieldsError, check_adopted, check_resumed, fixed_values
from metisfl.sites.budget_file import FILE
from metisfl.spec import SpecError, parse_federation
from metisfl_learner.adapters.numpy import NumpyLearner
from metisfl_learner.exits import FatalError
from metisfl_learner.tables import read_inputs
from tests.integration.tables.statistics_sites import federation_of, frame, short_grace  # noqa: F401 - a fixture
from tests.support.in_process import federation
from tests.support.steppers import running
from tests.support.trackers import TRACKING, event_file, in_mlflow, server  # noqa: F401 - a fixture

COLUMNS = [
    {"name": "age", "min": "0", "max": "70"},
    {"name": "dose", "min": "0", "max": "20"},
    {"name": "ill", "type": "Category", "values": ["0", "1"]},
]
TABLE = {"columns": COLUMNS, "target": "ill", "statistics": "Private"}
TRAINING = {"batchSize": 500, "learningRate": "3"}
SIGMAS = 6.5


def privacy(masks=False, **settings):
    noise = {"differentialPrivacy": {"epsilon": "3", "metrics": "Private", **settings}}
    return noise | ({"secureAggregation": {}} if masks else {})


def rows_of(number, rows=2000):
    """The last site has ages above the declared max. A person has four rows."""
    return frame(number, rows).assign(id=[f"{number}-{row // 4}" for row in range(rows)])


def site(number, tables, rows=2000, classes=True):
    class Site(NumpyLearner):
        def __init__(self, context):
            table = tables[number] = context.table(rows_of(number, rows), held_out=0.4)
            predict = (
                (lambda at, x: np.column_stack([np.zeros(len(x)), x @ at["w"]])) if classes else lambda _, x: x[:, 0]
            )
            super().__init__(context, {"w": np.zeros(2)}, table.train, table.test, predict=predict)

        def gradient(self, weights, inputs, targets):
            return {"w": inputs.T @ (1 / (1 + np.exp(-inputs @ weights["w"])) - targets) / len(targets)}

        def measure(self, weights, inputs, targets):
            return {"loss": 0.25}

    return Site


def assert_private_results(statistics, status, tables, model, *, persons=False):
    per_unit = 4 if persons else 1
    x, y = (np.concatenate(each) for each in zip(*(table.test for table in tables.values()), strict=True))
    trained = np.concatenate([table.train.x for table in tables.values()])
    assert (statistics["learners"], statistics["rows"]) == (3, len(trained) // per_unit)
    age = statistics["columns"][0]
    assert 0 < abs(trained[:, 0].mean(dtype=np.float64)) * age["deviation"] < SIGMAS * age["meanError"]
    assert trained[:, 0].std() == pytest.approx(1, abs=0.3)
    assert x[:, 0].max() * age["deviation"] + age["mean"] == pytest.approx(70)

    logits = x @ read_model(model)["w"]
    exact = {"auc": roc_auc_score(y, logits), "accuracy": np.mean((logits > 0) == y)}
    assert [metric["name"] for metric in status["metrics"]] == list(exact)
    for metric in status["metrics"]:
        assert metric["examples"] == len(y) // per_unit
        assert 0 < abs(metric["value"] - exact[metric["name"]]) < SIGMAS * metric["error"]
    (matrix,) = status["confusionMatrices"]
    assert np.array(matrix["counts"]) == pytest.approx(
        confusion_matrix(y, logits > 0) / per_unit, abs=SIGMAS * matrix["error"]
    )
    assert exact["auc"] > 0.8
    assert status["privacy"]["epsilon"] == pytest.approx(3, abs=1e-3)
    assert status["privacy"]["covers"] == ["models", "updates", "statistics", "metrics"]
    assert (status["state"], status["warnings"]) == ("Complete", [])


@pytest.mark.parametrize("persons", [False, True], ids=["rows", "persons"])
async def test_a_masked_study_is_private_throughout_and_a_restart_asks_nothing_again(tmp_path, persons):
    tables, table = {}, TABLE | ({"person": "id"} if persons else {})
    spec = {"privacy": privacy(masks=True, unit="Person" if persons else "Example"), "training": TRAINING}
    async with federation_of(tmp_path, 3, table, **spec) as (start, get):
        await asyncio.gather(*(start(number, site(number, tables)) for number in range(3)))
        statistics, status, rounds = await get("statistics"), await get("federation"), await get("rounds")
        assert await get("evaluations") == []
    assert [(bool(each["metrics"]), each["trainMetrics"]) for each in rounds] == [(False, {}), (True, {})]
    model = tmp_path / "state" / status["globalModel"]["location"]
    assert_private_results(statistics, status, tables, model, persons=persons)
    assert read_inputs(model, pd.DataFrame({"age": [70, 99], "dose": 1})).std(axis=0).tolist() == [0, 0]

    budget = (tmp_path / "0" / FILE).read_text()
    async with federation_of(tmp_path, 3, table, **spec) as (start, get):
        await start(0, site(0, tables))
        again = await get("federation")
        assert await get("statistics") == statistics
    for name in ("metrics", "confusionMatrices", "privacy"):
        assert again[name] == status[name]
    assert (tmp_path / "0" / FILE).read_text() == budget


async def test_the_learners_behind_an_aggregator_add_the_noise(tmp_path):
    """Those of the group hold out too few rows for metrics of their own."""
    tables, spec = {}, {"table": TABLE, "privacy": privacy(evaluatedVersions=2), "training": TRAINING}
    members = [site(number, tables, 100) for number in (0, 1)]
    async with running(tmp_path, members, site(2, tables, 8000), **spec) as (root, _, tasks):
        await asyncio.gather(*tasks)
        statistics, status, rounds = [
            (await root.get(f"/v1/{name}")).json() for name in ("statistics", "federation", "rounds")
        ]
    assert all(each["metrics"] for each in rounds)
    assert status["confusionMatrices"][0]["error"] == pytest.approx(1.493 * np.sqrt(2 * 3 * 8 * 0.75), rel=0.01)
    assert status["metrics"][0]["examples"] == sum(len(table.test.y) for table in tables.values())
    assert statistics["countError"] == pytest.approx(6.68 * 3, rel=0.01)
    accounts = json.loads((tmp_path / "members" / "0" / FILE).read_text())["accounts"]
    assert sorted(each["federation"].endswith("/held-out") for each in accounts) == [False, True]
    assert not (tmp_path / "sites" / "0" / FILE).exists()
    assert (status["state"], status["warnings"]) == ("Complete", [])


async def test_too_few_rows_are_named_and_unfit_learners_are_refused_before_anything_is_spent(tmp_path):
    table = TABLE | {"statistics": "Disabled", "scaling": "Range"}
    async with federation_of(tmp_path, 1, table, privacy=privacy()) as (start, get):
        with pytest.raises(FatalError, match="logit for each class"):
            await start(0, site(0, {}, classes=False))
        assert not (tmp_path / "0" / FILE).exists()
        await start(0, site(0, {}, rows=40))
        status = await get("federation")
    assert (status["state"], status["metrics"], status["confusionMatrices"]) == ("Complete", [], [])
    assert [warning["reason"] for warning in status["warnings"]] == ["TooFewRows"]
    assert "too few rows for accuracy" in status["warnings"][0]["message"]


async def test_trackers_get_the_guarantee_what_is_spent_and_the_errors(tmp_path, server):  # noqa: F811 - a fixture
    async with federation_of(tmp_path, 1, TABLE, privacy=privacy(), training=TRAINING, tracking=TRACKING) as (
        start,
        get,
    ):
        await start(0, site(0, {}))
        status = await get("federation")
    guarantee = "ε at most 3 for each example, with δ 1e-05; covers models, updates, statistics, metrics; not the sizes"
    tags = {each["key"]: each["value"] for each in server.runs[0]["data"]["tags"]}
    assert tags["metisfl.privacy"].startswith(guarantee)
    assert guarantee.encode() in event_file(tmp_path).read_bytes()
    assert in_mlflow(server, "privacy/epsilon")[1] == (2, pytest.approx(3, abs=1e-3))
    assert in_mlflow(server, "error/auc") == [(2, status["metrics"][0]["error"])]


def test_a_run_does_not_continue_with_exact_metrics():
    before = fixed_values(parse_federation(federation(1, 2, privacy=privacy())))
    exact = parse_federation(federation(1, 2, privacy={"differentialPrivacy": {"epsilon": "3"}}))
    with pytest.raises(FixedFieldsError, match="metrics Private, which this federation does not set"):
        check_adopted(before, exact)
    with pytest.raises(FixedFieldsError, match='metrics was "Private"'):
        check_resumed(before, exact, has_model=False)


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ({"table": TABLE}, "statistics Private requires privacy.differentialPrivacy"),
        ({"table": TABLE | {"columns": [{"name": "ill"}, {"name": "age"}]}}, "Private requires min and max"),
        ({"table": TABLE, "privacy": privacy(unit="Person")}, "table.person must be set"),
        ({"privacy": privacy(unit="Learner")}, "requires a unit other than Learner"),
        ({"privacy": privacy(metrics="Exact", evaluatedVersions=2)}, "evaluatedVersions requires metrics Private"),
        ({"privacy": privacy(), "learnerGroups": [{"name": "a"}, {"name": "b", "role": "Evaluator"}]}, "are exact"),
        ({"privacy": privacy(), "termination": {"targetMetric": {"name": "auc", "atLeast": "1"}}}, "above 1"),
    ],
)
def test_validation_names_what_a_private_study_lacks(spec, message):
    with pytest.raises(SpecError, match=message):
        parse_federation(federation(3, 2, **spec))
