"""A site that joins with --no-report."""

import asyncio

import numpy as np
import pytest

from tests.support.controller_rest import MASKS, get
from tests.support.in_process import controller, federation, learn
from tests.support.steppers import stepper


@pytest.mark.parametrize("spec", [{}, MASKS], ids=["clear", "masked"])
async def test_its_metrics_count_in_the_means_and_are_neither_stored_nor_logged(tmp_path, caplog, spec):
    sites = [stepper(auc=0.5), stepper(auc=0.8765, train_examples=30, test_examples=30), stepper(auc=np.nan)]
    async with controller(tmp_path, federation(3, 1, **spec)) as addresses:
        await asyncio.gather(
            *(learn(addresses["grpc"], n, site, tmp_path, share_metrics=n == 0) for n, site in enumerate(sites))
        )
        (record,) = (await get(addresses, "/v1/rounds")).json()
    assert record["trainMetrics"]["auc"] == record["metrics"][0]["value"] == pytest.approx((0.5 + 3 * 0.8765) / 4)
    assert b"0.8765" not in (tmp_path / "state" / "history.sqlite").read_bytes()
    assert not [line for line in caplog.records if line.name == "controller" and "auc" in line.getMessage()]


async def test_a_single_hidden_site_cannot_be_computed_from_the_others(tmp_path):
    sites = [
        stepper(auc=0.6123),
        stepper(auc=0.7654, train_examples=30, test_examples=30),
        stepper(auc=0.8765),
    ]
    async with controller(tmp_path, federation(3, 1)) as addresses:
        await asyncio.gather(
            *(learn(addresses["grpc"], n, site, tmp_path, share_metrics=n != 2) for n, site in enumerate(sites))
        )
        (record,) = (await get(addresses, "/v1/rounds")).json()
        shown = "".join(
            [(await get(addresses, path)).text for path in ("/v1/federation", "/v1/evaluations", "/metrics")]
        )
    mean = (0.6123 + 3 * 0.7654 + 0.8765) / 5
    assert [record["trainMetrics"]["auc"], record["metrics"][0]["value"]] == pytest.approx([mean, mean])
    stored = (tmp_path / "state" / "history.sqlite").read_bytes().decode("latin-1")
    for text in (shown, stored):
        assert [value in text for value in ("0.6123", "0.7654", "0.8765")] == [True, False, False]
