"""Site intercepts, weights and the other options of models, with real controllers and sessions."""

import asyncio

import pandas as pd
import pytest

from metisfl_learner.privacy.rules import PolicyError
from tests.integration.tables.analysis_sites import federation_of, get, study
from tests.integration.tables.statistics_sites import COLUMNS, MASKS, frame, short_grace  # noqa: F401
from tests.support import published
from tests.support.site_policies import policy

GLM = {"name": "fit", "type": "Glm", "family": "Gaussian", "outcome": "dose", "terms": ["age"]}
COX = {"name": "fit", "type": "Cox", "time": "dose", "event": "ill", "terms": ["age"]}
PROPENSITY = GLM | {"name": "propensity", "family": "Binomial", "outcome": "ill"}
WEIGHTED = GLM | {"weights": {"from": "propensity"}}


async def test_a_weighted_study_with_masks_and_the_default_rules_has_the_values_of_r(tmp_path):
    spec, sites = published.nhefs(tmp_path)
    async with federation_of(tmp_path, 3, study(**spec, **MASKS)) as (start, api):
        await asyncio.gather(*(start(number, pd.read_csv(each["data"])) for number, each in enumerate(sites)))
        results = await get(api, "analyses")
    for entry in spec["analyses"]:
        published.assert_values_of_r("nhefs", entry["name"], results[entry["name"]])


@pytest.mark.parametrize(
    ("entry", "message"),
    [(WEIGHTED, "balance of the weights .* is a Table"), (COX | {"baseline": {"cuts": ["7", "8"]}}, "pieces below 7")],
)
async def test_a_policy_judges_the_sums_that_an_option_adds(tmp_path, entry, message):
    async with federation_of(tmp_path, 1, study(PROPENSITY, entry)) as (start, _):
        with pytest.raises(PolicyError, match=message):
            await start(0, gate=policy(tmp_path / "gate", analyses=["Glm", "Cox"], minTimeStep="7"))


async def test_the_incomplete_rows_of_one_person_are_not_counted(tmp_path):
    table = frame(0).dropna().reset_index(drop=True).assign(id=lambda rows: rows.index // 12)
    table.loc[table.id == 0, "dose"] = None
    declared = {"columns": COLUMNS, "person": "id", "analysedRows": "Complete"}
    async with federation_of(tmp_path, 1, study(GLM | {"errors": "Clustered"}, table=declared)) as (start, api):
        await start(0, table)
        result = (await get(api, "analyses"))["fit"]
    assert (result["rows"], result["rowsLeftOut"]) == (len(table) - 12, None)
