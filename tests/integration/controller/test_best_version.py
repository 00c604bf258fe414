"""The best version stays when later ones are deleted."""

from __future__ import annotations

import asyncio
import io
import json
import sqlite3
from contextlib import closing

import numpy as np
import pytest
import safetensors.numpy

from metisfl.archive import unpack
from metisfl_controller.conductor.learner_calls import LearnerCalls
from metisfl_learner import Evaluation
from metisfl_learner.pooling import PooledMetrics
from tests.support.controller_rest import get
from tests.support.in_process import controller, federation, learn
from tests.support.steppers import Stepper, stepper
from tests.support.waiting import HANG_SECONDS

# The model's values are the number of its version.
OVERFITS = stepper(evaluate=lambda _, weights: Evaluation(10, {"loss": abs(float(weights["w"][0]) - 2)}))
LOSS = {"metric": "loss", "goal": "Minimise"}


def document(rounds=6, termination=(), **spec):
    made = federation(1, rounds, controller={"keepVersions": 1}, **spec)
    made["spec"]["termination"].update(termination)
    return made


async def run(folder, made):
    async with controller(folder, made) as addresses:
        await learn(addresses["grpc"], 0, OVERFITS, folder)
        return (await get(addresses, "/v1/federation")).json()


@pytest.mark.parametrize(
    "made",
    [
        document(evaluation={"best": LOSS}),
        document(evaluation={"best": LOSS, "everyRounds": 2}),
        document(evaluation={"best": LOSS}, protocol={"type": "Asynchronous", "asynchronous": {"mixing": "1"}}),
        document(50, {"plateau": {**LOSS, "rounds": 4}}),
        document(6, {"targetMetric": {"name": "loss", "atMost": "-1"}}),
    ],
    ids=["given", "every second", "asynchronous", "plateau", "target"],
)
async def test_it_is_kept_through_a_restart_and_in_archives(tmp_path, made):
    found = await run(tmp_path, made)
    assert found["best"] == {"version": 2, "metric": "loss", "source": "Learners", "value": 0}
    assert found["globalModel"]["version"] == 6
    # The loss ends at twice its first value, which is within the wider limit for asynchronous runs.
    is_asynchronous = "asynchronous" in made["spec"].get("protocol", {})
    assert [each["reason"] for each in found["warnings"]] == ([] if is_asynchronous else ["ModelDiverged"])
    assert all("use the run's result, which is version 2" in each["message"] for each in found["warnings"])
    async with controller(tmp_path, made) as addresses:
        assert (await get(addresses, "/v1/federation")).json()["best"] == found["best"]
        best, archive = await asyncio.gather(get(addresses, "/v1/models/best"), get(addresses, "/v1/archive"))
    assert safetensors.numpy.load(best.content)["w"].tolist() == [2] * 4
    unpack(io.BytesIO(archive.content), tmp_path / "restored")
    kept = {file.name for file in (tmp_path / "restored" / "models").iterdir()}
    assert {"v000002.safetensors", "v000006.safetensors"} <= kept
    assert not {"v000001.safetensors", "v000003.safetensors"} & kept


class Classifier(Stepper):
    """Version 2 classifies all of its 40 examples correctly, and each version further from it five fewer."""

    test_examples = 40

    def evaluate(self, weights):
        distance = abs(int(weights["w"][0]) - 2)
        targets = np.arange(40) % 2
        risks = np.where(np.arange(40) < 5 * distance, 1 - targets, targets) * 0.8 + 0.1
        pooled = PooledMetrics(["confusion_matrix", "auc", "calibration"])
        pooled.add_classes(targets, (risks > 0.5).astype(int), 2)
        pooled.add_probabilities(targets, risks)
        return Evaluation(40, {"loss": 5 + distance}, sums=pooled.sums)


async def test_the_result_has_its_own_figures_and_evaluators_keep_their_counts(tmp_path):
    groups = [{"name": "site"}, {"name": "judge", "role": "Evaluator"}]
    made = document(4, evaluation={"best": LOSS}, learnerGroups=groups)
    async with controller(tmp_path, made) as addresses:
        judge = learn(addresses["grpc"], 0, Classifier, tmp_path / "judge", group="judge")
        await asyncio.gather(learn(addresses["grpc"], 0, Classifier, tmp_path), judge)
        found = (await get(addresses, "/v1/federation")).json()
        evaluations = (await get(addresses, "/v1/evaluations")).json()

    def of_learners(figures):
        return next(each for each in figures if each["source"] == "Learners")

    result = found["result"]
    assert of_learners(result["confusionMatrices"])["counts"] == [[20, 0], [0, 20]]
    assert of_learners(found["confusionMatrices"])["counts"] == [[15, 5], [5, 15]]
    assert (of_learners(result["rocCurves"])["auc"], of_learners(found["rocCurves"])["auc"]) == (1, 0.75)
    assert of_learners(result["calibrationCurves"])["error"] == pytest.approx(0.1)
    assert {each["version"] for figures in result.values() if isinstance(figures, list) for each in figures} == {2}

    async with controller(tmp_path, made) as addresses:
        restarted = (await get(addresses, "/v1/federation")).json()
        model = safetensors.numpy.load((await get(addresses, "/v1/models/result")).content)
    assert (restarted["result"], model["w"][0]) == (result, 2)
    judged = sum(each["learner"] == "judge-0" for each in evaluations)
    for (evaluator,) in (found["evaluators"], restarted["evaluators"]):
        assert [evaluator[key] for key in ("version", "evaluations", "missed", "testExamples")] == [
            4,
            judged,
            5 - judged,
            40,
        ]


async def test_with_personal_tensors_the_final_version_is_the_result_also_after_a_restart(tmp_path, monkeypatch):
    def report_personal_tensors(calls, learner, message):
        message.has_personal_tensors = True
        report(calls, learner, message)

    report = LearnerCalls.report
    monkeypatch.setattr(LearnerCalls, "report", report_personal_tensors)
    made = document(4, evaluation={"best": LOSS})
    async with controller(tmp_path, made) as addresses:
        await learn(addresses["grpc"], 0, OVERFITS, tmp_path)
    async with controller(tmp_path, made) as addresses:
        found = (await get(addresses, "/v1/federation")).json()
        model = safetensors.numpy.load((await get(addresses, "/v1/models/result")).content)
    assert (found["hasPersonalTensors"], found["best"]["version"]) == (True, 2)
    assert found["result"]["version"] == model["w"][0] == 4


async def test_it_is_delivered_with_the_published_version(tmp_path):
    await run(
        tmp_path, document(evaluation={"best": LOSS}, output={"url": f"file://{tmp_path}/out", "versions": "Best"})
    )
    (folder,) = (tmp_path / "out").iterdir()
    assert {file.name for file in folder.iterdir()} == {"lineage.json", "v000002.safetensors", "v000006.safetensors"}
    lineage = json.loads((folder / "lineage.json").read_text())
    assert (lineage["best"]["version"], lineage["published"], lineage["result"]) == (2, 6, 2)


async def test_a_metric_that_nobody_reports_gives_a_warning(tmp_path):
    found = await run(tmp_path, document(1, evaluation={"best": {**LOSS, "metric": "los"}}))
    assert found["best"] is None
    assert [each["message"] for each in found["warnings"]] == [
        "there is no best version: learners have not reported los; reported metrics: loss"
    ]


async def test_a_best_version_that_was_deleted_before_it_was_asked_for_gives_a_warning(tmp_path):
    await run(tmp_path, document(5))
    with closing(sqlite3.connect(tmp_path / "state" / "history.sqlite")) as history, history:
        history.execute("UPDATE federation SET state = '', published_version = NULL")  # as if it was interrupted
    found = await run(tmp_path, document(6, evaluation={"best": LOSS}))
    assert found["best"]["version"] == 4
    assert "version 2 had the best loss, 0, but is no longer stored" in found["warnings"][0]["message"]


async def test_a_metric_that_nobody_reports_is_named_while_the_run_goes_on(tmp_path):
    async with controller(tmp_path, document(100_000, evaluation={"best": {**LOSS, "metric": "los"}})) as addresses:
        learner = asyncio.create_task(learn(addresses["grpc"], 0, OVERFITS, tmp_path))
        async with asyncio.timeout(HANG_SECONDS):
            while not (warnings := (await get(addresses, "/v1/federation")).json()["warnings"]):
                assert not learner.done()
    learner.cancel()
    await asyncio.wait([learner])
    assert [each["reason"] for each in warnings] == ["BestVersionMissing"]
