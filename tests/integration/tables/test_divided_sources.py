"""The controller checks that learners which divide one source have the same data."""

import asyncio
import threading

import numpy as np
import pytest

from metisfl_learner import Learner, TrainingResult
from tests.integration.tables.statistics_sites import TABLE, federation_of, frame, short_grace  # noqa: F401
from tests.support.waiting import HANG_SECONDS

WITHOUT_STATISTICS = {"columns": [{"name": "age"}], "statistics": "Disabled", "scaling": "None"}


def site(count_examples, before_training=lambda task: None):
    class Site(Learner):
        def __init__(self, context):
            super().__init__(context)
            self.train_examples, self.test_examples = count_examples(context), 0

        def initial_weights(self):
            return {"w": np.zeros(2)}

        def train(self, weights, task):
            before_training(task)
            return TrainingResult({"w": weights["w"] + 1}, self.train_examples)

        def evaluate(self, weights):
            raise NotImplementedError

    return Site


def with_table(rows, divide=True, **options):
    return site(lambda context: len(context.table(rows, held_out=0, divide=divide).train[0]), **options)


async def ended(get, *tasks):
    await asyncio.gather(*tasks)
    return await get("federation")


@pytest.mark.parametrize("table", [TABLE, WITHOUT_STATISTICS], ids=["before the statistics", "before the first round"])
async def test_different_tables_end_the_run_with_the_cause(tmp_path, table):
    async with federation_of(tmp_path, 2, table) as (start, get):
        status = await ended(get, *(start(number, with_table(frame(number))) for number in range(2)))
        assert "rows" not in await get("statistics")
        assert await get("rounds") == []
    assert (status["state"], status["reason"]) == ("Failed", "SourcesDiffer")
    assert "site-0 and site-1 divide" in status["message"]


async def test_different_folders_end_the_run(tmp_path):
    def with_folder(number):
        (tmp_path / f"images-{number}").mkdir()
        (tmp_path / f"images-{number}/0.png").write_text(str(number))
        return site(lambda context: context.partition_of(tmp_path / f"images-{number}").count)

    async with federation_of(tmp_path, 2, table=None) as (start, get):
        status = await ended(get, *(start(number, with_folder(number)) for number in range(2)))
    assert status["reason"] == "SourcesDiffer"


@pytest.mark.parametrize(
    ("tables", "divide"),
    [([frame(0), frame(0).iloc[::-1]], True), ([frame(0).iloc[:380], frame(0)], True), ([frame(0), frame(1)], False)],
    ids=["in another order", "with new rows", "not divided"],
)
async def test_one_table_and_tables_that_are_not_divided_cause_no_warning(tmp_path, tables, divide):
    async with federation_of(tmp_path, 2, WITHOUT_STATISTICS) as (start, get):
        status = await ended(get, *(start(number, with_table(rows, divide)) for number, rows in enumerate(tables)))
    assert (status["state"], status["warnings"]) == ("Complete", [])


@pytest.mark.parametrize(("has_trained", "expected"), [(True, []), (False, ["PartitionsChanged"])])
async def test_a_table_that_is_replaced_during_the_run_does_not_stop_it(tmp_path, has_trained, expected):
    in_second_round, is_replaced = threading.Event(), threading.Event()

    def hold_second_round(task):
        if task.round == 2:
            in_second_round.set()
            assert is_replaced.wait(HANG_SECONDS)

    selection = {"minLearners": 2 if has_trained else 1}
    async with federation_of(tmp_path, 2, WITHOUT_STATISTICS, selection=selection) as (start, get):
        first = start(0, with_table(frame(0), before_training=hold_second_round))
        earlier = [start(1, with_table(frame(0)))] if has_trained else []
        assert await asyncio.to_thread(in_second_round.wait, HANG_SECONDS)
        for task in earlier:
            task.cancel()
        await asyncio.gather(*earlier, return_exceptions=True)

        second = start(1, with_table(frame(1, rows=2000)))
        async with asyncio.timeout(HANG_SECONDS):
            while not any(each["trainExamples"] > 500 for each in (await get("federation"))["learners"]):  # noqa: ASYNC110
                await asyncio.sleep(0.02)
        is_replaced.set()
        status = await ended(get, first, second)
    assert status["state"] == "Complete"
    assert [each["reason"] for each in status["warnings"] if each["reason"] != "ExamplesLeftOut"] == expected
