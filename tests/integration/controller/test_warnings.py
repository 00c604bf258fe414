"""Which warnings a real controller and real learner sessions produce, and what they reveal."""

import asyncio
import io
import threading

import numpy as np
import pytest

from metisfl.archive import unpack
from metisfl_learner import Evaluation, Learner, TrainingResult
from tests.support.controller_rest import MASKS, get
from tests.support.in_process import controller, federation, learn
from tests.support.kernels import compile_once
from tests.support.waiting import HANG_SECONDS

compile_once()


def sites(steps=(1, 1, 1), examples=(10, 10, 10)):
    """A learner class whose site i changes the last value of a model of two chunks by steps[i]."""

    class Site(Learner):
        test_examples = 1

        def __init__(self, context):
            super().__init__(context)
            self.step, self.train_examples = steps[context.partition.index], examples[context.partition.index]

        def initial_weights(self):
            return {"w": np.ones(300_000, np.float32)}

        def train(self, weights, task):
            trained = weights["w"].copy()
            trained[-1] += self.step
            return TrainingResult({"w": trained}, self.train_examples)

        def evaluate(self, weights):
            return Evaluation(1, {"last": float(weights["w"][-1])})

    return Site


async def run(folder, site, rounds=2, fault=None, **spec):
    """The warnings of a run, whose archive is saved. Only site-0 shares the text of errors."""
    async with controller(folder, federation(3, rounds, **spec)) as addresses:
        await asyncio.gather(*(learn(addresses["grpc"], n, site, folder, share_errors=n == 0) for n in range(3)))
        document = (await get(addresses, "/v1/federation")).json()
        (folder / "run.tar").write_bytes((await get(addresses, "/v1/archive")).content)
    assert (document["state"], document.get("fault")) == ("Failed" if fault else "Complete", fault)
    assert document["globalModel"]["version"] > 0
    return sorted(document["warnings"], key=identity)


def identity(warning):
    return warning["reason"], warning["learner"], warning["rounds"]


@pytest.mark.parametrize("spec", [{}, MASKS], ids=["clear", "masked"])
async def test_a_run_without_problems_has_no_warnings(tmp_path, spec):
    assert await run(tmp_path, sites(examples=(80, 10, 10)), **spec) == []


async def test_a_site_with_nan_is_reported_also_after_a_restart_and_from_an_archive(tmp_path):
    accepted = {"accept": ["LearnerAlwaysFailed"]}
    warnings = await run(tmp_path, sites(steps=(np.nan, 1, 1)), rounds=4, **accepted)
    assert list(map(identity, warnings)) == [
        ("ExamplesLeftOut", "", 0),
        ("LearnerAlwaysFailed", "", 0),
        ("NeverContributed", "site-0", 4),
        ("TaskFailed", "site-0", 4),
    ]
    assert all("nan" in each["message"].lower() for each in warnings[1:])
    (tmp_path / "restored" / "state").mkdir(parents=True)
    unpack(io.BytesIO((tmp_path / "run.tar").read_bytes()), tmp_path / "restored" / "state")
    for folder in (tmp_path, tmp_path / "restored"):
        async with controller(folder, federation(3, 4, **accepted)) as addresses:
            assert sorted((await get(addresses, "/v1/federation")).json()["warnings"], key=identity) == warnings


@pytest.mark.parametrize(
    ("spec", "fault"),
    [
        ({}, "LearnerAlwaysFailed"),
        ({"protocol": {"type": "Asynchronous"}}, "LearnerAlwaysFailed"),
        ({"protocol": {"synchronous": {"quorumPercent": 60}}}, None),
        ({"aggregation": {"rule": "Median"}}, None),
    ],
    ids=["default", "asynchronous", "quorum", "robust"],
)
async def test_a_site_that_always_fails_makes_a_run_fail_that_needs_all_sites(tmp_path, spec, fault):
    has_failed = threading.Event()

    class Waiting(sites(steps=(np.nan, 1, 1))):
        def train(self, weights, task):
            if self.context.partition.index:
                assert has_failed.wait(HANG_SECONDS)
            has_failed.set()
            return super().train(weights, task)

    warnings = await run(tmp_path, Waiting, rounds=6, fault=fault, **spec)
    assert ("NeverContributed", "site-0") in [identity(each)[:2] for each in warnings]


async def test_never_contributed_is_withdrawn_when_the_site_contributes(tmp_path):
    class Late(sites()):
        def train(self, weights, task):
            self.step = np.nan if self.context.partition.index == 0 and task.round < 4 else 1
            return super().train(weights, task)

    assert list(map(identity, await run(tmp_path, Late, rounds=4))) == [("TaskFailed", "site-0", 3)]


@pytest.mark.parametrize("spec", [{}, MASKS, {"controller": {"memoryBudget": "1M"}}], ids=["clear", "masked", "mapped"])
async def test_a_run_fails_if_its_model_does_not_change(tmp_path, spec):
    warnings = await run(tmp_path, sites(steps=(0, 0, 0)), fault="ModelNeverChanged", **spec)
    assert list(map(identity, warnings)) == [("ModelUnchanged", "", 2)]


@pytest.mark.parametrize(("step", "expected"), [(0, [("ModelUnchanged", "", 2)]), (-1e-5, [])])
async def test_a_change_counts_even_if_the_download_rounds_it_away(tmp_path, step, expected):
    found = await run(
        tmp_path, sites(steps=[step] * 3), fault=None if step else "ModelNeverChanged", transport={"codec": "Int8"}
    )
    assert list(map(identity, found)) == expected


@pytest.mark.parametrize("clipping_range", ["2", "8"])
async def test_clipping_is_reported_and_the_number_of_values_stays_at_the_site(tmp_path, caplog, clipping_range):
    privacy = {"secureAggregation": {"clippingRange": clipping_range}}
    warnings = await run(tmp_path, sites(steps=(100, 100, 1)), privacy=privacy)
    assert list(map(identity, warnings)) == [("ValuesClipped", "site-0", 2), ("ValuesClipped", "site-1", 2)]
    assert all("clippingRange" in each["message"] and "300000" not in each["message"] for each in warnings)
    assert "1 of 300000 values" in caplog.text


@pytest.mark.parametrize(
    ("aggregation", "expected"), [({}, [("DominantWeight", "site-1", 2)]), ({"weighting": "Participants"}, [])]
)
async def test_a_site_with_most_of_the_weight_of_a_masked_sum_is_reported(tmp_path, aggregation, expected):
    warnings = await run(tmp_path, sites(examples=(10, 980, 10)), aggregation=aggregation, **MASKS)
    assert list(map(identity, warnings)) == expected
    assert all("98 %" in each["message"] for each in warnings)


async def test_a_learners_message_is_sent_only_if_the_site_shares_errors(tmp_path):
    class Dropping(sites()):
        def __init__(self, context):
            super().__init__(context)
            context.warn("RowsDropped", "rows of a\udcff.csv", private="patient 4711")

    warnings = await run(tmp_path, Dropping, rounds=1)
    assert list(map(identity, warnings)) == [("RowsDropped", f"site-{n}", 0) for n in range(3)]
    assert ["a?.csv" in each["message"] for each in warnings] == [True, False, False]
    assert b"patient" not in (tmp_path / "run.tar").read_bytes()


class UndefinedAtFirstSite(sites()):
    def train(self, weights, task):
        loss = np.inf if self.context.partition.index == 1 else 1.0
        return TrainingResult(super().train(weights, task).weights, 10, metrics={"loss": loss})

    def evaluate(self, weights):
        if self.context.partition.index == 0:
            return Evaluation(980, {"accuracy": np.nan})
        return Evaluation(10, {"accuracy": float(weights["w"][-1]) / 2})


async def test_a_target_that_is_met_without_a_sites_metric_names_that_site(tmp_path):
    termination = {"maxRounds": 5, "targetMetric": {"name": "accuracy", "atLeast": "0.95"}}
    evaluation, training = await run(tmp_path, UndefinedAtFirstSite, termination=termination)
    assert identity(evaluation)[:2] == ("MetricLeftOut", "site-0")
    assert "accuracy does not cover its 980 held-out examples" in evaluation["message"]
    assert (identity(training)[:2], training["message"][-4:]) == (("TrainingMetricLeftOut", "site-1"), "loss")


async def test_a_site_that_does_not_share_its_metrics_is_not_named_for_an_undefined_one(tmp_path):
    async with controller(tmp_path, federation(3, 1)) as addresses:
        await asyncio.gather(
            *(learn(addresses["grpc"], n, UndefinedAtFirstSite, tmp_path, share_metrics=False) for n in range(3))
        )
        (warning,) = (await get(addresses, "/v1/federation")).json()["warnings"]
    assert identity(warning) == ("MetricLeftOut", "", 1)
    assert "980" not in warning["message"]


async def test_a_metric_that_one_site_does_not_report_is_a_warning(tmp_path):
    class Silent(sites()):
        def evaluate(self, weights):
            return Evaluation(5, {"loss": 1.0} | ({"f1": 0.5} if self.context.partition.index else {}))

    assert list(map(identity, await run(tmp_path, Silent))) == [("MetricLeftOut", "site-0", 2)]


async def test_a_metric_of_the_termination_that_is_reported_later_leaves_no_warning(tmp_path):
    class Later(sites()):
        def evaluate(self, weights):
            return Evaluation(1, {"loss": 1.0} | ({"gain": 0.5} if weights["w"][-1] > 1 else {}))

    termination = {"maxRounds": 2, "targetMetric": {"name": "gain", "atLeast": "5"}}
    assert await run(tmp_path, Later, termination=termination) == []
