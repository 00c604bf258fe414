"""Sites add up their counts of hashed words, of which only coarse weights are kept."""

import asyncio
import json

import numpy as np
import pandas as pd
import pytest

from metisfl_controller.conductor.tables.sums.attempt import MaskedAttempt
from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.tables import read_inputs
from tests.integration.tables.statistics_sites import MASKS, federation_of, short_grace  # noqa: F401 - fixture
from tests.support.kernels import compile_once
from tests.support.steppers import running

compile_once()

COLUMNS = [{"name": "note", "type": "Text"}, {"name": "ill", "type": "Category", "values": ["0", "1"]}]
TABLE = {"columns": COLUMNS, "target": "ill", "text": {"buckets": 4096, "minTexts": 1}}


def site(number, seen):
    """Of all 192 notes, each has the word a, the 64 of the first site have b, and one has z."""
    texts = [f"{'a b' if number == 0 else 'a'} {100 * number + row}" for row in range(63)]
    frame = pd.DataFrame({"note": [*texts, ["a b z", "a Okafor", "a"][number]], "ill": 1})

    class Site(Learner):
        def __init__(self, context):
            super().__init__(context)
            seen[number] = context.table(frame, held_out=0).train.x[-1]
            self.train_examples = self.test_examples = len(frame)

        def initial_weights(self):
            return {"w": np.zeros(2)}

        def train(self, weights, task):
            return TrainingResult({"w": weights["w"] + 1}, len(frame))

        def evaluate(self, weights):
            return Evaluation(len(frame), {"loss": 1.0})

    return Site


def assert_weights_of_all_sites(row):
    """Check the words a, b and z, whose counts 192, 64 and at most 11 can be doubled 0, 1 and 4 times."""
    of_words = np.sort(row.weights[:3])
    np.testing.assert_allclose(of_words / of_words[0], 1 + np.log([1, 2, 16]), rtol=1e-6)


@pytest.mark.parametrize("spec", [{}, MASKS], ids=["clear", "masks"])
async def test_the_counts_are_masked_where_updates_are_and_never_published(tmp_path, monkeypatch, spec):
    seen, unmasked, open_sum = {}, [], MaskedAttempt.open

    async def keep(self):
        unmasked.append(await open_sum(self))
        return unmasked[-1]

    monkeypatch.setattr(MaskedAttempt, "open", keep)
    async with federation_of(tmp_path, 3, TABLE, **spec) as (start, get):
        await asyncio.gather(*(start(number, site(number, seen)) for number in range(3)))
        published = [await get(path) for path in ("statistics", "federation", "rounds")]

    assert_weights_of_all_sites(seen[0])
    assert any(len(total.counts) == 3 * 4096 for total in unmasked) is bool(spec)
    assert [column["name"] for column in published[0]["columns"]] == ["ill"]
    assert "rarities" not in json.dumps(published)
    assert [caveat["kind"] for caveat in published[1]["caveats"]] == ["RareWords"]
    stored = [file for file in (tmp_path / "state").rglob("*") if file.is_file()]
    assert not [file for file in stored if b"okafor" in file.read_bytes().lower()]

    model = max(file for file in stored if file.suffix == ".safetensors")
    assert_weights_of_all_sites(read_inputs(model, pd.DataFrame({"note": ["a b z"]}))[0])


async def test_an_aggregator_passes_the_counts_up_and_the_weights_down(tmp_path):
    seen = {}
    async with running(tmp_path, [site(0, seen), site(1, seen)], site(2, seen), table=TABLE) as (_, _, tasks):
        await asyncio.gather(*tasks)
    assert_weights_of_all_sites(seen[0])
