"""What crashes and divergence do to the final version, and what the run says about it."""

import asyncio
import ctypes

import numpy as np
import pytest
from safetensors.numpy import load_file

from metisfl.spec.transport import CodecName
from metisfl_learner import Evaluation, Learner, TrainingResult
from tests.support.in_process import controller, federation, learn
from tests.support.noisy_learners import run

MASKS = {"privacy": {"secureAggregation": {}}}


class Small(Learner):
    train_examples, test_examples = 50, 1

    def initial_weights(self):
        return {"w": np.zeros(1, np.float32)}

    def train(self, weights, task):
        return TrainingResult(weights, self.train_examples)

    def evaluate(self, weights):
        return Evaluation(1, {"w": float(weights["w"][0])})


def large(*crashes, overwrites=False):
    """A site with 85 % of the examples, which adds 1. It crashes once for each round that is listed."""
    pending = list(crashes)

    class Large(Small):
        train_examples = 850

        def train(self, weights, task):
            if task.round in pending:
                pending.remove(task.round)
                if overwrites:
                    ctypes.memset(weights["w"].ctypes.data, 0, 4)
                raise OSError("the file server did not answer")
            return TrainingResult({"w": weights["w"] + 1}, self.train_examples)

    return Large


async def outcome(folder, sites, rounds=2, **spec):
    """The first metric of the final version, and the messages of the warnings by reason."""
    status, _, _ = await run(folder, federation(len(sites), rounds, **spec), sites)
    assert status["state"] == "Complete"
    return status["metrics"][0]["value"], {each["reason"]: each["message"] for each in status["warnings"]}


@pytest.mark.parametrize("spec", [{}, MASKS], ids=["clear", "masked"])
async def test_one_crash_does_not_change_the_model(tmp_path, spec):
    value, warnings = await outcome(tmp_path, [large(2), *[Small] * 3], **spec)
    assert value == pytest.approx(2 * 0.85, abs=1e-5)
    assert list(warnings) == ["TaskRepeated"]


async def test_a_crash_in_the_evaluation_does_not_cost_the_training(tmp_path):
    errors = [OSError()]

    class Flaky(large()):
        def evaluate(self, weights):
            if errors:
                raise errors.pop()
            return super().evaluate(weights)

    value, _ = await outcome(tmp_path, [Flaky, *[Small] * 3])
    assert value == pytest.approx(2 * 0.85)


@pytest.mark.parametrize(("crashes", "overwrites"), [((2, 2), False), ((2,), True)], ids=["twice", "overwrites"])
async def test_the_share_of_examples_that_the_final_version_lacks_is_reported(tmp_path, crashes, overwrites):
    value, warnings = await outcome(tmp_path, [large(*crashes, overwrites=overwrites), *[Small] * 3])
    assert value == pytest.approx(0.85)
    assert (
        "no recent training on 85 % of the training examples (850 of 1,000), which are at site-0 (1 of 2 rounds"
        in warnings["ExamplesLeftOut"]
    )


async def test_a_learner_that_has_ended_in_an_earlier_round_is_still_missing(tmp_path):
    document = federation(4, 6, protocol={"synchronous": {"quorumPercent": 75}})
    async with controller(tmp_path, document) as addresses:
        sites = [large(2, 2, 3, 3, 4, 4), *[Small] * 3]
        learners = (learn(addresses["grpc"], index, site, tmp_path) for index, site in enumerate(sites))
        await asyncio.gather(*learners, return_exceptions=True)
    status, _, _ = await run(tmp_path, document, [])
    warnings = {each["reason"]: each["message"] for each in status["warnings"]}
    assert "version 6 was made with little or no recent training on 85 %" in warnings["ExamplesLeftOut"]


@pytest.mark.parametrize("spec", [{}, {"selection": {"type": "RoundRobin", "roundRobin": {"learners": 2}}}])
async def test_earlier_failures_and_the_selection_leave_no_examples_out(tmp_path, spec):
    # The selection does not come back to the only site that changes the model.
    _, warnings = await outcome(tmp_path, [large(1, 1), *[Small] * 3], accept=["ModelNeverChanged"], **spec)
    assert "TaskFailed" in warnings
    assert "ExamplesLeftOut" not in warnings


async def verdict(folder, sites, **spec):
    """The state of a run of two rounds, the reasons of its warnings, and all messages."""
    status, _, _ = await run(folder, federation(len(sites), 2, **spec), sites)
    messages = [status["message"], *(each["message"] for each in status["warnings"])]
    return status["state"], [each["reason"] for each in status["warnings"]], " ".join(messages)


@pytest.mark.parametrize(
    ("held_out", "rate", "expected"),
    [
        ("loss", "0.3", ("Complete", [])),
        ("error", "0.3", ("Complete", [])),
        ("loss", "1.5", ("Failed", [])),
        ("error", "1.5", ("Complete", ["LossHasRisen"])),
    ],
)
async def test_gradient_descent_diverges_if_its_steps_are_too_large(tmp_path, held_out, rate, expected):
    class Quadratic(Small):
        def train(self, weights, task):
            error = weights["w"] - 1
            trained = {"w": weights["w"] - task.learning_rate * 2 * error}
            return TrainingResult(trained, self.train_examples, metrics={"train_loss": float(error[0] ** 2)})

        def evaluate(self, weights):
            return Evaluation(1, {held_out: float((weights["w"][0] - 1) ** 2)})

    state, reasons, _ = await verdict(tmp_path, [Quadratic] * 2, training={"learningRate": rate})
    assert (state, reasons) == expected


@pytest.mark.parametrize(
    ("held_out", "training", "state", "diagnosis"),
    [
        ((2.3, 0.7, 2.3), (1.7, 7e33), "Complete", "to 7e+33, so the model is probably unusable"),
        ((2.3, 0.7, np.nan), (1.7, 0.9), "Failed", "no learner has reported a finite loss for version 2"),
        ((0.79, 0.09, 0.72), (0.2, 0.001), "Complete", "the model has overfitted"),
    ],
)
async def test_the_run_says_what_has_happened_to_the_loss(tmp_path, held_out, training, state, diagnosis):
    class Replay(Small):
        def train(self, weights, task):
            return TrainingResult({"w": weights["w"] + 1}, 50, metrics={"train_loss": training[task.round - 1]})

        def evaluate(self, weights):
            return Evaluation(1, {"accuracy": 0.5, "loss": held_out[round(weights["w"][0])]})

    found, _, messages = await verdict(tmp_path, [Replay] * 2)
    assert (found, diagnosis in messages) == (state, True)


async def test_a_model_whose_first_version_is_its_best_has_overfitted_if_the_training_loss_falls(tmp_path):
    class Memorising(Small):
        def train(self, weights, task):
            return TrainingResult({"w": weights["w"] + 1}, 50, metrics={"train_loss": (0.58, 0.15)[task.round - 1]})

        def evaluate(self, weights):
            return Evaluation(1, {"loss": (0.38, 1.15, 1.31)[round(weights["w"][0])]})

    best = {"best": {"metric": "loss", "goal": "Minimise"}}
    state, _, messages = await verdict(tmp_path, [Memorising] * 2, evaluation=best)
    assert state == "Failed"
    assert "1.15 at version 1, while the training loss has fallen to 0.15: the model has overfitted" in messages


@pytest.mark.parametrize(
    ("codec", "spec"),
    [
        *((codec.value, {}) for codec in CodecName),
        ("Int8", MASKS),
        ("Int8", {"termination": {"maxRounds": 9, "targetMetric": {"name": "w", "atLeast": "0.45"}}}),
    ],
)
async def test_the_final_metrics_are_those_of_the_saved_model(tmp_path, codec, spec):
    class Rounded(Small):
        def initial_weights(self):
            return {"w": np.linspace(0.3, 9, 64, dtype=np.float32)}

        def train(self, weights, task):
            return TrainingResult({"w": weights["w"] + 0.1}, self.train_examples)

    value, warnings = await outcome(tmp_path, [Rounded] * 3, transport={"codec": codec}, **spec)
    saved = load_file(max(tmp_path.rglob("models/*.safetensors")))
    assert value == pytest.approx(float(saved["w"][0]), abs=1e-7)
    assert not warnings
