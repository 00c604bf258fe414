"""Shared noise with real controllers and sessions in this process."""

import asyncio
import shutil

import numpy as np
import pytest
import safetensors.numpy

from metisfl.differential_privacy.accountant import divergences, epsilon_of
from metisfl.differential_privacy.budget import Budget
from metisfl.federation.fixed_fields import FixedFieldsError, check_adopted, check_resumed, fixed_values
from metisfl.spec import parse_federation
from metisfl_learner import Capability, Evaluation, Learner, TrainingResult
from tests.support.in_process import controller, federation, learn
from tests.support.noisy_learners import run

SIZE, ROUNDS = 100_000, 3


class Zero(Learner):
    """All gradients are zero, so a model is the sum of the noise."""

    supports = (Capability.PRIVATE_TRAINING, Capability.SHARED_NOISE)
    train_examples, test_examples = 40, 10

    def initial_weights(self):
        return {"w": np.zeros(SIZE, np.float32)}

    def train(self, weights, task):
        (batch,) = task.batches(self.train_examples)
        task.privacy.submit({"w": task.privacy.clipped_sum(np.zeros((len(batch), SIZE)))})
        return TrainingResult(weights, self.train_examples)

    def evaluate(self, weights):
        return Evaluation(10, {"deviation": float(weights["w"].std())})


class Large(Zero):
    train_examples = 120


class Jumping(Zero):
    """From the second round on, the sum of one parameter is too large for 16 bits."""

    def train(self, weights, task):
        list(task.batches(self.train_examples))
        task.privacy.submit({"w": np.zeros(SIZE)}, {"w": np.eye(1, SIZE)[0] * 20_000 * (task.round > 1)})
        return TrainingResult(weights, self.train_examples)


def bits(rounds):
    return [round(8 * each["bytesReceived"] / (3 * SIZE)) for each in rounds]


def shared(learners, sharing=True, **spec):
    noise = {"epsilon": "1", "clipNorm": "0.5", **({"sharedNoise": {}} if sharing else {})}
    privacy = {"secureAggregation": {}, "differentialPrivacy": noise}
    training = {"steps": 1, "batchSize": 50, "learningRate": "2"}
    return federation(learners, ROUNDS, privacy=privacy, training=training, **spec)


@pytest.mark.parametrize("codec", ["Float32", "Int4"])
async def test_a_sum_of_the_fewest_contributors_has_the_accounted_noise_and_one_colluders_share(tmp_path, codec):
    document = shared(3, output={"url": f"file://{tmp_path}/models"}, transport={"codec": codec})
    status, rounds, _ = await run(tmp_path, document, [Zero, Zero, Large])
    assert bits(rounds) == ([32, 16, 16] if codec == "Int4" else [32] * 3)
    noise = Budget(1, 1e-5).noise_for(0.25, 1, ROUNDS, ROUNDS)
    (file,) = (tmp_path / "models").rglob("*.safetensors")
    one_step = safetensors.numpy.load_file(file)["w"].std() / np.sqrt(ROUNDS)
    assert one_step / (2 * noise * 0.5 / 50) == pytest.approx(np.sqrt(3 / 2) * 1.0026, rel=0.012)
    privacy, exposed = status["privacy"], epsilon_of(divergences(0.25, noise / np.sqrt(2), ROUNDS), 1e-5)
    assert [privacy["epsilon"], privacy["epsilonWithoutMasks"]] == pytest.approx([1, exposed], rel=1e-4)
    assert (status["reason"], privacy["colluders"]) == ("MaxRoundsReached", 1)
    restarted, _, _ = await run(tmp_path, document, [])
    assert restarted["privacy"] == privacy


@pytest.mark.parametrize("ends", [False, True], ids=["crashes", "ends"])
async def test_rounds_without_the_largest_site_have_the_planned_noise(tmp_path, ends):
    trained = []

    class Missing(Zero):
        train_examples = 4880

        def train(self, weights, task):
            trained.append(task.round)
            if not ends:
                raise OSError("the file server did not answer")

    document = shared(4, protocol={"synchronous": {"quorumPercent": 75}}, output={"url": f"file://{tmp_path}/models"})
    async with controller(tmp_path, document) as addresses:
        learners = (learn(addresses["grpc"], i, kind, tmp_path) for i, kind in enumerate([Zero, Zero, Zero, Missing]))
        await asyncio.gather(*learners, return_exceptions=True)
    assert trained == ([1] if ends else [1, 2, 3]), "a private training is not repeated"
    noise = Budget(1, 1e-5).noise_for(50 / 5000, 1, ROUNDS, ROUNDS)
    (file,) = (tmp_path / "models").rglob("*.safetensors")
    one_step = safetensors.numpy.load_file(file)["w"].std() / np.sqrt(ROUNDS)
    assert one_step / (2 * noise * 0.5 / 50) == pytest.approx(np.sqrt(3 / 2), rel=0.02)


async def test_a_sum_that_wraps_is_repeated_with_new_noise_and_paid_for_again(tmp_path):
    document = shared(3, output={"url": f"file://{tmp_path}/models"}, transport={"codec": "Int4"})
    document["spec"]["privacy"]["differentialPrivacy"] |= {"epsilon": "100", "noiseMultiplier": "2"}
    status, rounds, _ = await run(tmp_path, document, [Jumping] * 3)
    assert [each["attempts"] for each in rounds] == [1, 2, 1]
    (file,) = (tmp_path / "models").rglob("*.safetensors")
    assert safetensors.numpy.load_file(file)["w"][0] == pytest.approx(-2 * 3 * 20_000 * 2 * 0.5 / 50, abs=1)
    paid = [epsilon_of(divergences(50 / 120, noise, ROUNDS + 1), 1e-5) for noise in (2, np.sqrt(2))]
    assert [status["privacy"]["epsilon"], status["privacy"]["epsilonWithoutMasks"]] == pytest.approx(paid, rel=1e-4)


async def test_steps_that_an_older_backup_lacks_count_without_masks_too(tmp_path):
    document, state = shared(3), tmp_path / "state"
    document["spec"]["privacy"]["differentialPrivacy"] |= {"epsilon": "100", "noiseMultiplier": "2"}
    await run(tmp_path, document, [])
    shutil.copytree(state, tmp_path / "backup")
    await run(tmp_path, document, [Zero] * 3)
    shutil.rmtree(state)
    shutil.copytree(tmp_path / "backup", state)
    for learners in ([Zero] * 3, []):
        privacy = (await run(tmp_path, document, learners))[0]["privacy"]
        paid = [epsilon_of(divergences(50 / 120, noise, 2 * ROUNDS), 1e-5) for noise in (2, np.sqrt(2))]
        assert [privacy["epsilon"], privacy["epsilonWithoutMasks"]] == pytest.approx(paid, rel=1e-4)


@pytest.mark.parametrize("before", [False, True])
def test_a_history_keeps_the_assumption_on_which_its_epsilon_rests(before):
    stored, now = fixed_values(parse_federation(shared(3, before))), parse_federation(shared(3, not before))
    if not before:
        del stored["privacy"]["differentialPrivacy"]["sharedNoise"]  # as in earlier releases
    with pytest.raises(FixedFieldsError, match="sharedNoise"):
        check_adopted(stored, now)
    with pytest.raises(FixedFieldsError, match="sharedNoise"):
        check_resumed(stored, now, has_model=True)
