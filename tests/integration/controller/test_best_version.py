"""The best version stays when later ones are deleted."""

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

# The model's values are the number of its version.
OVERFITS = stepper(evaluate=lambda _, weights: Evaluation(10, {"loss": abs(float(weights["w"][0]) - 2)}))
LOSS = {"metric": "loss", "goal": "Minimise"}


def document(rounds=6, termination=(), **spec):
    made = federation(1, rounds, controller={"keepVersions": 1}, **spec)
    made["spec"]["termination"].update(termination)
    return made


def reopen(folder):
    with closing(sqlite3.connect(folder / "state" / "history.sqlite")) as history, history:
        history.execute("UPDATE federation SET state = '', published_version = NULL")  # as if it was interrupted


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
    assert (found["state"], found["warnings"]) == ("Complete", [])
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
    # A validation has no version of its own, because only the result has one.
    lists = [figures for name, figures in result.items() if isinstance(figures, list) and name != "validations"]
    assert {each["version"] for figures in lists for each in figures} == {2}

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


@pytest.mark.parametrize(
    ("setting", "versions"), [({}, [2]), ({"versions": "Final"}, [2, 6]), ({"versions": "Best"}, [2, 6])]
)
async def test_the_result_is_always_delivered(tmp_path, setting, versions):
    await run(tmp_path, document(evaluation={"best": LOSS}, output={"url": f"file://{tmp_path}/out", **setting}))
    (folder,) = (tmp_path / "out").iterdir()
    assert sorted(safetensors.numpy.load_file(file)["w"][0] for file in folder.glob("*.safetensors")) == versions
    lineage = json.loads((folder / "lineage.json").read_text())
    assert (lineage["best"]["version"], lineage["published"], lineage["result"]) == (2, 6, 2)


async def test_a_metric_that_nobody_reports_stops_the_run_until_that_is_accepted(tmp_path):
    misspelt = {"best": {**LOSS, "metric": "los"}}
    found = await run(tmp_path, document(3, evaluation=misspelt))
    assert (found["state"], found["reason"], found["committedRounds"]) == ("Failed", "TerminationMetricMissing", 1)
    assert found["fault"] == "TerminationMetricMissing"
    assert "evaluation.best depends on los, which learners do not report; choose one of loss" in found["message"]

    reopen(tmp_path)
    found = await run(tmp_path, document(3, evaluation=misspelt, accept=["TerminationMetricMissing"]))
    assert (found["state"], found["best"], found["result"]["version"]) == ("Complete", None, 3)
    assert {each["reason"] for each in found["warnings"]} == {"BestVersionMissing", "TerminationMetricMissing"}


async def test_a_result_whose_loss_has_doubled_fails_until_that_is_accepted(tmp_path):
    found = await run(tmp_path, document(7))
    assert (found["state"], found["reason"], found["warnings"]) == ("Failed", "ModelDiverged", [])
    assert found["fault"] == "ModelDiverged"
    assert "A repair needs a new run. To go on anyway, add ModelDiverged to the list spec.accept" in found["message"]

    reopen(tmp_path)
    found = await run(tmp_path, document(7, accept=["ModelDiverged"]))
    assert (found["state"], found["fault"], found["result"]["version"]) == ("Complete", None, 7)
    assert [each["kind"] for each in found["caveats"]] == ["AcceptedFaults"]


async def test_a_last_version_whose_loss_has_doubled_does_not_spoil_the_result(tmp_path):
    found = await run(tmp_path, document(9, evaluation={"best": LOSS}))
    assert (found["state"], found["result"]["version"], found["warnings"]) == ("Complete", 2, [])


async def test_a_best_version_that_was_deleted_before_it_was_asked_for_gives_a_warning(tmp_path):
    await run(tmp_path, document(5))
    reopen(tmp_path)
    found = await run(tmp_path, document(6, evaluation={"best": LOSS}))
    assert found["best"]["version"] == 4
    assert "version 2 had the best loss, 0, but is no longer stored" in found["warnings"][0]["message"]


def with_optimum(optimum, examples):
    def evaluate(_, weights):
        return Evaluation(examples, {"loss": examples + abs(float(weights["w"][0]) - optimum)})

    return stepper(test_examples=examples, evaluate=evaluate)


@pytest.mark.parametrize(
    "spec",
    [
        {},
        {"protocol": {"type": "Asynchronous", "asynchronous": {"mixing": "1"}}},
        {"privacy": {"secureAggregation": {"type": "Masks"}}, "learnerGroups": [{"name": "site", "replicas": 3}]},
    ],
    ids=["synchronous", "asynchronous", "masks"],
)
async def test_the_result_stays_when_the_examples_change_until_a_version_beats_it(tmp_path, spec):
    for rounds, examples, optimum, expected in ((4, 20, 2, 2), (7, 21, 1, 2), (8, 22, 3, 2), (10, 23, 9, 9)):
        made = document(rounds, evaluation={"best": LOSS}, **spec)
        sites = range(made["spec"]["learnerGroups"][0]["replicas"])
        async with controller(tmp_path, made) as addresses:
            await asyncio.gather(
                *(learn(addresses["grpc"], n, with_optimum(optimum, examples), tmp_path) for n in sites)
            )
            found = (await get(addresses, "/v1/federation")).json()
            model = safetensors.numpy.load((await get(addresses, "/v1/models/result")).content)
        (loss,) = found["result"]["metrics"]
        assert (loss["version"], round(model["w"][0]), loss["examples"]) == (expected, expected, len(sites) * examples)
        assert loss["value"] == pytest.approx(examples + abs(expected - optimum), abs=0.01)
        assert found["warnings"] == []
        reopen(tmp_path)


@pytest.mark.parametrize(("optimum", "is_doubtful"), [(2, True), (4, False)])
async def test_a_result_that_only_selected_sites_have_evaluated_gives_a_warning(tmp_path, optimum, is_doubtful):
    selection = {"type": "Random", "random": {"fraction": "0.5"}}
    made = federation(2, 4, evaluation={"best": LOSS}, selection=selection)
    async with controller(tmp_path, made) as addresses:
        await asyncio.gather(*(learn(addresses["grpc"], n, with_optimum(optimum, 20), tmp_path) for n in range(2)))
        found = (await get(addresses, "/v1/federation")).json()
    assert found["best"]["version"] == optimum
    messages = [each["message"] for each in found["warnings"] if each["reason"] == "BestVersionMissing"]
    assert len(messages) == is_doubtful
    assert all("evaluated on 20, and version 4 on 40" in message for message in messages)


async def test_the_newest_version_stays_the_best_if_a_site_is_not_back_after_a_restart(tmp_path):
    def fail(_, weights):
        raise RuntimeError("the volume is not mounted yet")

    present = with_optimum(2, 20)
    for rounds, other in ((2, present), (3, stepper(test_examples=20, evaluate=fail))):
        async with controller(tmp_path, federation(2, rounds, evaluation={"best": LOSS})) as addresses:
            await asyncio.gather(
                learn(addresses["grpc"], 0, present, tmp_path), learn(addresses["grpc"], 1, other, tmp_path)
            )
            (loss,) = (await get(addresses, "/v1/federation")).json()["result"]["metrics"]
        assert (loss["version"], loss["examples"]) == (2, 40)
        reopen(tmp_path)


async def test_evaluators_with_new_examples_evaluate_the_earlier_result_again(tmp_path):
    groups = [{"name": "site"}, {"name": "judge", "role": "Evaluator"}]
    for rounds, examples in ((1, 20), (3, 20), (5, 21)):
        made = document(rounds, evaluation={"best": {**LOSS, "source": "Evaluators"}}, learnerGroups=groups)
        async with controller(tmp_path, made) as addresses:
            judge = learn(addresses["grpc"], 0, with_optimum(1, examples), tmp_path / "judge", group="judge")
            await asyncio.gather(learn(addresses["grpc"], 0, Stepper, tmp_path), judge)
            best = (await get(addresses, "/v1/federation")).json()["best"]
        assert (best["version"], best["value"]) == (1, examples)
        reopen(tmp_path)


@pytest.mark.parametrize(("is_given", "expected"), [(False, 1), (True, 0)])
async def test_version_0_is_only_the_result_if_it_was_given(tmp_path, is_given, expected):
    file = tmp_path / "given.safetensors"
    safetensors.numpy.save_file({"w": np.zeros(4, np.float32)}, file)
    initial = {"from": "File", "file": str(file)} if is_given else {}
    async with controller(tmp_path, document(3, evaluation={"best": LOSS}, initialModel=initial)) as addresses:
        await learn(addresses["grpc"], 0, with_optimum(0, 2), tmp_path)
        found = (await get(addresses, "/v1/federation")).json()
        model = safetensors.numpy.load((await get(addresses, "/v1/models/result")).content)
    assert (found["state"], found["result"]["version"], model["w"][0]) == ("Complete", expected, expected)
    (caveat,) = found["caveats"]
    assert ("is the initial model" if is_given else "the untrained version 0 has a better loss") in caveat["text"]


@pytest.mark.parametrize("patience", [1, 2])
async def test_initial_weights_do_not_reach_a_target(tmp_path, patience):
    found = await run(tmp_path, document(6, {"targetMetric": {"name": "loss", "atMost": "9", "patience": patience}}))
    assert (found["reason"], found["result"]["version"]) == ("TargetMetricReached", patience)
    assert found["message"].endswith("; so did the untrained version 0")


async def test_a_run_that_ends_without_a_round_fails_and_has_no_result(training):
    async with training(termination={"maxDurationSeconds": 1}) as (table, (player,), _):
        await player.task("DISCARD")
        await player.evaluate(await player.task("EVALUATE"), accuracy=0.5)
        status = await table.until_status(lambda status: status["state"] == "Failed")
        assert "there is no trained model" in status["message"]
        assert [(await table.get(f"/v1/models/{name}")).status_code for name in ("result", 0)] == [404, 200]
