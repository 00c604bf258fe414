"""Sites with tables, and studies that analyse them in this process."""

import asyncio
import threading
from contextlib import asynccontextmanager
from dataclasses import replace

import numpy as np

from metisfl.extensions import Analysis, Question
from metisfl_learner.adapters.statistics import StatisticsLearner
from tests.integration.tables.statistics_sites import COLUMNS, frame
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, federation, learn
from tests.support.waiting import eventually

HOLD, HELD = threading.Event(), threading.Event()
SPREAD = f"{__name__}:Spread"


def spread(column, name=None, **parameters):
    return {"name": name or column, "type": "Custom", "entrypoint": SPREAD, "columns": [column]} | (
        {"parameters": parameters} if parameters else {}
    )


def study(*analyses, **spec):
    return {"learner": {}, "table": {"columns": COLUMNS}, "analyses": list(analyses or [spread("dose")]), **spec}


def site(folder, number, table=None):
    file = folder / f"site-{number}.csv"
    (frame(number) if table is None else table).to_csv(file, index=False)

    class Site(StatisticsLearner):
        def __init__(self, context):
            context.state_dir.mkdir(parents=True, exist_ok=True)
            super().__init__(replace(context, parameters={"data": str(file)}))

    return Site


@asynccontextmanager
async def federation_of(folder, learners, spec):
    """Yields a function that starts a site, and a client. Leaving the block stops the sites."""
    tasks = []
    async with (
        controller(folder, federation(learners, 1, **spec)) as address,
        plain_client(base_url=f"http://{address['http']}/v1", trust_env=False) as api,
    ):

        def start(number, table=None, **options):
            kind = site(folder, number, table)
            tasks.append(asyncio.create_task(learn(address["grpc"], number, kind, folder, **options)))
            return tasks[-1]

        try:
            yield start, api
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


async def get(api, path):
    return (await api.get(path)).json()


class Spread(Analysis):
    """The mean, and then the deviation around it. With `hold`, sites stop in step 2 while HOLD is set."""

    def first(self):
        return Question(power=1, centre=0.0)

    def used(self, rows):
        return rows.complete(self.parameters.get("complete", self.columns[0]))

    def contribute(self, rows, question):
        values = rows[self.columns[0]][self.used(rows)]
        if len(values) and "raise" in self.parameters:
            raise KeyError(f"secret {values[0]}")
        if len(values) and question["power"] == 2 and HOLD.is_set():
            HELD.set()
            eventually(lambda: not HOLD.is_set(), "the test continues")
        return {"n": len(values), "sum": ((values - question["centre"]) ** question["power"]).sum()}

    def step(self, question, totals):
        mean = totals["sum"] / totals["n"]
        if question["power"] == 1:
            return Question(power=2, centre=mean)
        return {"n": totals["n"], "mean": question["centre"], "deviation": np.sqrt(mean)}
