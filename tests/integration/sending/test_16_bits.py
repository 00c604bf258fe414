"""Federations of learners whose model is in bfloat16."""

import pytest
import torch

from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.exits import FatalError
from tests.integration.sending.sites import Tied, client_of
from tests.support.in_process import controller, federation, learn
from tests.support.kernels import compile_once

compile_once()


class Widening(TorchLearner):
    keeps = False

    def __init__(self, context):
        words = torch.arange(24)
        super().__init__(context, Tied().bfloat16(), (words, words), None, keep_bfloat16=self.keeps)


class Keeping(Widening):
    keeps = True


async def trained(folder, learner_class):
    """Return the federation's status, and whether its model has bfloat16."""
    async with controller(folder, federation(1, 1)) as addresses:
        await learn(addresses["grpc"], 0, learner_class, folder / "learners")
        async with client_of(addresses) as client:
            return (await client.get("/v1/federation")).json(), b"BF16" in (
                await client.get("/v1/models/latest")
            ).content


async def test_a_new_federation_has_float32_and_says_so(tmp_path):
    status, has_bfloat16 = await trained(tmp_path, Widening)
    (note,) = status["notes"]
    assert "float32" in note
    assert not has_bfloat16


async def test_a_learner_that_joins_a_stored_model_keeps_its_bfloat16(tmp_path):
    await trained(tmp_path, Keeping)
    status, has_bfloat16 = await trained(tmp_path, Widening)
    assert has_bfloat16
    assert not status["notes"]


async def test_a_learner_in_16_bits_is_told_how_to_join_a_federation_in_float32(tmp_path):
    await trained(tmp_path, Widening)
    with pytest.raises(FatalError, match="upgrade a site of release"):
        await trained(tmp_path, Keeping)
