"""Consenting sites, subgroups and the validation of models, with real controllers, sessions, masks and gates."""

import asyncio

import numpy as np
import pandas as pd
import pytest
from sklearn.metrics import roc_auc_score

from metisfl.sites.ledger import read_ledger
from metisfl.sites.settings import SiteSettings
from metisfl.text import site_names
from metisfl.wire.rpc import AGGREGATOR
from metisfl_cli.ledger_text import ledger_lines
from metisfl_learner.exits import FatalError
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.rules import PolicyError
from tests.integration.tables.analysis_sites import federation_of, get, study
from tests.integration.tables.statistics_sites import MASKS, short_grace  # noqa: F401
from tests.support.analyses_in_memory import patients, table_of
from tests.support.site_policies import policy

ROWS = patients(800).assign(centre=lambda each: pd.Categorical.from_codes(each.site, list("abcd")))
ROWS = ROWS[["site", "centre", "age", "arm", "stage", "ill", "pressure"]]
TABLE = table_of(ROWS).model_dump(mode="json", by_alias=True, exclude_unset=True, exclude_none=True)
LINEAR = {"type": "Glm", "family": "Gaussian", "outcome": "pressure", "terms": ["age"]}
LOGISTIC = {"type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["age", "arm"]}


async def results_of(folder, analyses, consenting, **options_of_last):
    async with federation_of(folder, 4, study(*analyses, table=TABLE, **MASKS)) as (start, api):
        sites = []
        for number, rows in ROWS.groupby("site"):
            gate = policy(
                folder / f"gate-{number}", analyses=["Glm"], expressions=True, showOwnSums=number in consenting
            )
            sites.append(start(number, rows, gate=gate, **options_of_last if number == 3 else {}))
        await asyncio.gather(*sites, return_exceptions=True)
        return await get(api, "analyses")


def slope(rows):
    return np.polyfit(rows.age, rows.pressure, 1)[0]


async def test_consenting_sites_are_shown_left_out_and_used_to_validate(tmp_path):
    analyses = [
        LINEAR | {"name": "all", "heterogeneity": True},
        LINEAR | {"name": "without", "where": "centre != 'a'"},
        LOGISTIC | {"name": "risk", "where": "centre != 'a'", "performance": True},
        LOGISTIC | {"name": "check", "where": "centre == 'a'", "validation": {"from": "risk"}},
    ]
    results = await results_of(tmp_path, analyses, consenting=range(4))
    shown = {each["site"]: each["estimate"] for each in results["all"]["siteEffects"]}
    assert shown == pytest.approx({f"site-{number}": slope(rows) for number, rows in ROWS.groupby("site")})
    assert results["without"]["terms"][1]["estimate"] == pytest.approx(slope(ROWS[ROWS.site != 0]))
    _, age, arm = (term["estimate"] for term in results["risk"]["terms"])
    first = ROWS[ROWS.site == 0]
    expected = roc_auc_score(first.ill, age * first.age + arm * first.arm.cat.codes)
    assert [(results[name]["sites"], results[name]["problems"]) for name in ("without", "check")] == [(3, []), (1, [])]
    assert results["check"]["performance"]["auc"]["estimate"] == pytest.approx(expected, abs=2e-3)
    lines = ledger_lines(read_ledger(next((tmp_path / "gate-0").rglob("ledger.jsonl"))))
    assert (
        sum("sent own estimates analysis all, 1 term, to be shown with this site's name" in line for line in lines) == 1
    )


@pytest.mark.parametrize(("validated", "is_split"), [("centre == 'c' and age > 50", True), ("centre == 'b'", False)])
async def test_a_split_into_development_and_validation_sites_leaves_no_site_out(tmp_path, validated, is_split):
    fit = LOGISTIC | {"name": "fit", "where": "centre != 'c' and age > 50"}
    check = LOGISTIC | {"name": "check", "where": validated, "validation": {"from": "fit"}}
    async with federation_of(tmp_path, 3, study(fit, check, table=TABLE)) as (start, api):
        await asyncio.gather(*(start(number, ROWS[ROWS.site == number]) for number in range(3)))
        results = await get(api, "analyses")
    assert ["SitesLeftOut" not in str(result["problems"]) for result in results.values()] == [is_split] * 2


@pytest.mark.parametrize(
    ("rules", "masks", "needed"),
    [
        ({}, {}, "Always"),
        ({"table": {"minCount": 1}, "rowSets": "Distinct"}, {}, "Always"),
        ({"table": {"minCount": 11}}, MASKS, "Masked"),
        ({"regressionDetails": "Masked"}, {}, "Always"),
        ({"regressionDetails": "Masked", "table": {"minCount": 11}}, MASKS, None),
        ({"regressionDetails": "Always", "table": {"minCount": 11}}, {}, None),
    ],
    ids=str,
)
async def test_deciles_and_small_subgroups_need_a_field_of_the_policy(tmp_path, rules, masks, needed):
    rows = ROWS.assign(site=ROWS.index % 3)
    rows = rows.drop(rows.index[rows.stage == "III"][9:])
    stages = LOGISTIC | {"name": "stages", "subgroups": {"of": "arm", "by": "stage"}}
    spec = study(stages, LOGISTIC | {"name": "risk", "performance": True}, table=TABLE, **masks)
    gates = [policy(tmp_path / "gate", analyses=["Glm"], **rules), Gate(), Gate()]
    async with federation_of(tmp_path, 3, spec) as (start, api):
        await asyncio.gather(*(start(number, own, gate=gates[number]) for number, own in rows.groupby("site")))
        results = await get(api, "analyses")
        status = str(await get(api, "federation"))
    risk = results["risk"]
    found = risk["performance"]
    assert sum(each["rows"] for each in found["calibration"]) == len(rows)
    has_effects = bool(results.get("stages", {}).get("subgroups"))
    details = [has_effects, found["binning"] == "Deciles", found["brierScore"] is not None, risk["smallCells"] == []]
    assert details == [needed is None] * 4
    if needed is None:
        assert risk["lacks"] is None
        return
    assert "the Brier score, exact deciles, the check for small cells" in risk["lacks"]
    for text in (risk["lacks"], results["stages"]["lacks"] if masks else status):
        assert f"regressionDetails: {needed}" in text
    assert masks or "use privacy.secureAggregation" in status
    assert "similarRows" not in next((tmp_path / "gate").rglob("ledger.jsonl")).read_text()


async def test_a_site_that_sends_no_cells_still_withholds_its_estimate_of_a_few_events(tmp_path):
    rows = ROWS.copy()
    rows.loc[rows.index[(rows.site == 0) & (rows.arm == "drug") & (rows.ill == 1)][4:], "ill"] = 0
    spec = study(LOGISTIC | {"name": "fit", "heterogeneity": True, "sites": "Pooled"}, table=TABLE)
    rules = {"analyses": ["Glm"], "table": {"minCount": 11}, "showOwnSums": True}
    async with federation_of(tmp_path, 4, spec) as (start, api):
        await asyncio.gather(
            *(
                start(number, own, gate=policy(tmp_path / f"gate-{number}", **rules))
                for number, own in rows.groupby("site")
            )
        )
        effects = (await get(api, "analyses"))["fit"]["siteEffects"]
    assert [each["term"] for each in effects if each["site"] == "site-0"] == ["age"]


def test_the_only_learner_of_a_group_has_the_name_of_the_group():
    assert list(site_names(["north-0", "south-0", "south-1"]).values()) == ["north", "south-0", "south-1"]


@pytest.mark.parametrize(
    ("consenting", "is_allowed"),
    [([0], True), ([1], False), ([0, 1, 2], False)],
    ids=["it consents", "another site consents", "subtraction could reveal the only site that objects"],
)
async def test_a_site_is_only_left_out_if_masks_hide_the_sites_that_object(tmp_path, consenting, is_allowed):
    analyses = [LINEAR | {"name": "all", "heterogeneity": True}, LINEAR | {"name": "without", "where": "centre != 'a'"}]
    results = await results_of(tmp_path, analyses, consenting)
    assert ("without" in results, results["all"]["siteEffects"]) == (is_allowed, [])


async def test_with_an_aggregator_heterogeneity_has_no_estimates_of_single_sites(tmp_path):
    results = await results_of(
        tmp_path, [LINEAR | {"name": "all", "heterogeneity": True}], range(4), framework=AGGREGATOR
    )
    assert (results["all"]["heterogeneity"][0]["sites"], results["all"]["siteEffects"]) == (4, [])


async def test_a_site_that_withholds_the_pooled_metrics_refuses_performance(tmp_path):
    spec = study(LOGISTIC | {"name": "fit", "performance": True}, table=TABLE)
    async with federation_of(tmp_path, 1, spec) as (start, _):
        with pytest.raises(PolicyError, match="sums of auc and calibration"):
            await start(0, ROWS, gate=policy(tmp_path / "gate", analyses=["Glm"], metrics=["auc"]))
    (folder := tmp_path / "other").mkdir()
    async with federation_of(folder, 1, spec) as (start, _):
        with pytest.raises(FatalError, match="--no-sums"):
            await start(0, ROWS, gate=Gate(SiteSettings(share_sums=False)))


async def test_a_site_refuses_a_type_for_which_it_has_no_rules(tmp_path, monkeypatch):
    monkeypatch.setattr("metisfl_learner.privacy.analyses._CHECKED_TYPES", ())
    async with federation_of(tmp_path, 1, study(LOGISTIC | {"name": "fit"}, table=TABLE)) as (start, _):
        with pytest.raises(FatalError, match="analysis fit has type Glm, for which sites have no rules"):
            await start(0, ROWS)


async def test_the_summary_names_two_tables_whose_difference_is_small(tmp_path):
    rows = ROWS.assign(ill=1.0 * (ROWS.index >= 3))
    table = {"type": "Table", "by": "arm", "columns": ["stage"]}
    spec = study(table | {"name": "everyone"}, table | {"name": "ill", "where": "ill == 1"}, table=TABLE)
    async with federation_of(tmp_path, 1, spec) as (start, api):
        await start(0, rows)
        assert (await get(api, "federation"))["message"].endswith("SmallDifference: everyone and ill")
