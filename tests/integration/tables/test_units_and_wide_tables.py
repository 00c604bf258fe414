"""Sites with another unit, an empty column or a wide table, with real controllers and sessions."""

import asyncio

import numpy as np
import pandas as pd
import pytest

from metisfl_learner.exits import ExitCode, FatalError, shareable_text
from tests.integration.tables import analysis_sites
from tests.integration.tables.statistics_sites import (
    MASKS,
    TABLE,
    federation_of,
    frame,
    short_grace,  # noqa: F401 - fixture
    site,
)
from tests.support.kernels import compile_once
from tests.support.site_policies import policy

compile_once()


def training_on(rows):
    class Site(site(0)):
        def __init__(self, context):
            super(Site.__base__, self).__init__(context)
            self.x, self.y = context.table(rows, held_out=0).train
            self.train_examples = self.test_examples = len(self.y)

    return Site


def alike(number):
    return frame(number).assign(age=lambda rows: rows.age - 20 * number)


async def warnings_of(folder, frames, gate=None, table=TABLE, **spec):
    """Train on these rows, and return the messages of the warnings by their reasons. The first site has the gate."""
    async with federation_of(folder, len(frames), table, **spec) as (start, get):
        gates = [gate] + [None] * (len(frames) - 1)
        sites = [start(n, training_on(rows), gate=gates[n], share_errors=True) for n, rows in enumerate(frames)]
        await asyncio.gather(*sites)
        return {warning["reason"]: warning["message"] for warning in (await get("federation"))["warnings"]}


def same_cases(number):
    """Unlike `alike`, these sites also have the same outcomes."""
    return frame(1).sample(400, random_state=number)


def in_months(rows):
    return rows.assign(age=rows.age * 12)


def roughly_doubled(rows):
    """These ages are too spread out to stop the site."""
    return rows.assign(age=rows.age * 3.2 - 45)


POLICIES = pytest.mark.parametrize(
    ("rules", "is_told"), [(None, True), ({}, False), ({"table": {"reportUnits": True}}, True)]
)


@POLICIES
async def test_the_policy_decides_who_hears_of_a_suspected_unit_under_masks(rules, is_told, tmp_path, caplog):
    gate = None if rules is None else policy(tmp_path / "site", **rules)
    frames = [roughly_doubled(same_cases(0)), *map(same_cases, (1, 2, 3))]
    warnings = await warnings_of(tmp_path, frames, gate, **MASKS)
    assert caplog.text.count("check its unit") == 1
    assert ("ValuesDiffer" in warnings) == is_told
    if is_told:
        assert "values of 'age' lie" in warnings["ValuesDiffer"]


@POLICIES
async def test_the_policy_decides_whether_an_accepted_unit_names_its_column(rules, is_told, tmp_path):
    gate = None if rules is None else policy(tmp_path / "site", **rules)
    frames = [in_months(same_cases(0)), same_cases(1), same_cases(2)]
    warnings = await warnings_of(tmp_path, frames, gate, accept=["UnitsDiffer"], **MASKS)
    assert ("'age'" in warnings["UnitsDiffer"]) == is_told


async def test_a_site_with_another_unit_stops_and_its_conversion_needs_new_statistics(tmp_path):
    async with federation_of(tmp_path, 3, TABLE, **MASKS) as (start, _):
        others = [asyncio.ensure_future(start(n, training_on(same_cases(n)))) for n in (1, 2)]
        for rows, cause in ((in_months(same_cases(0)), "another unit"), (same_cases(0), "its former values")):
            with pytest.raises(FatalError, match=f"UnitsDiffer: .*{cause}.*'age'") as stop:
                await start(0, training_on(rows))
            assert stop.value.code is ExitCode.FAULT
        assert not any(task.done() for task in others)
        for task in others:
            task.cancel()
        await asyncio.wait(others)


@pytest.mark.parametrize("spec", [{}, MASKS], ids=["clear", "masks"])
async def test_a_site_with_another_unit_stops_a_regression_until_it_is_accepted(spec, tmp_path):
    model = {"name": "fit", "type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["age", "dose"]}
    study = analysis_sites.study(model | {"sites": "Intercepts"}, **spec)
    frames = [in_months(same_cases(0)), same_cases(1), same_cases(2)]
    async with analysis_sites.federation_of(tmp_path, 3, study) as (start, api):
        odd, *others = map(start, range(3), frames, strict=True)
        with pytest.raises(FatalError, match=r"UnitsDiffer: .*'age' is 5\d\d.* here, and 4\d") as stop:
            await odd
        assert stop.value.code is ExitCode.FAULT
        assert "age" not in shareable_text(stop.value, share_text=True)
        assert not any(task.done() for task in others)

    async with analysis_sites.federation_of(tmp_path, 3, study | {"accept": ["UnitsDiffer"]}) as (start, api):
        await asyncio.gather(*map(start, range(3), frames, strict=True))
        result = (await analysis_sites.get(api, "analyses"))["fit"]
    assert (len(result["terms"]), result["problems"][0]["reason"]) == (2, "UnitsDiffer")


@pytest.mark.parametrize(
    ("terms", "outcome", "shares", "named"),
    [(["age"], "dose", True, "'age'"), (["dose"], "age", True, "the outcome"), (["age"], "dose", False, None)],
)
async def test_a_regression_warns_of_a_suspected_unit(terms, outcome, shares, named, tmp_path, caplog):
    model = {"name": "fit", "type": "Glm", "family": "Gaussian", "outcome": outcome, "terms": terms}
    frames = [roughly_doubled(same_cases(0)), same_cases(1), same_cases(2)]
    study = analysis_sites.study(model | {"sites": "Intercepts"})
    async with analysis_sites.federation_of(tmp_path, 3, study) as (start, api):
        await asyncio.gather(*(start(n, rows, share_errors=shares) for n, rows in enumerate(frames)))
        warnings = (await api.get("federation")).json()["warnings"]
    messages = [each["message"] for each in warnings if each["reason"] == "ValuesDiffer"]
    assert [f"values of {named} lie" in message for message in messages] == [True] * shares
    assert caplog.text.count("check its unit") == 1


@pytest.mark.parametrize("spec", [{}, MASKS], ids=["clear", "masks"])
async def test_a_column_that_is_constant_at_the_other_sites_has_no_other_unit(spec, tmp_path):
    for seed in range(3):
        rare = alike(2).assign(dose=0.0)
        rare.loc[:14, "dose"] = np.random.default_rng(seed).uniform(1, 9, 15)
        frames = [alike(0).assign(dose=0.0), alike(1).assign(dose=0.0), rare]
        assert "ValuesDiffer" not in await warnings_of(tmp_path / str(seed), frames, **spec)


async def test_an_empty_column_causes_one_warning(tmp_path):
    warnings = await warnings_of(tmp_path, [alike(0).assign(dose=np.nan), alike(1)])
    assert [reason for reason in warnings if reason.startswith("Values")] == ["ValuesWithheld"]


async def test_masks_train_without_a_number_that_too_few_sites_have(tmp_path):
    table = {**TABLE, "columns": [*TABLE["columns"], {"name": "lactate", "optional": True}]}
    frames = [alike(0), alike(1), alike(2).assign(lactate=lambda rows: rows.age / 9)]
    warnings = await warnings_of(tmp_path, frames, table=table, **MASKS)
    assert "the model ignores 'lactate'" in warnings["ValuesWithheld"]


@pytest.mark.parametrize("spec", [pytest.param({}, marks=pytest.mark.slow), MASKS], ids=["clear", "masks"])
async def test_a_wide_table_has_exact_moments_hides_small_counts_and_counts_once(spec, tmp_path):
    names = [f"g{number}" for number in range(1100)]
    frames = [pd.DataFrame(np.random.default_rng(n).normal(size=(40, 1100)), columns=names) for n in range(3)]
    frames = [rows.assign(age=rows.g0, g1099=[1] + [0] * 39, dose=rows.g1) for rows in frames]
    columns = [{"name": "age"}, {"name": "genes", "names": names}, {"name": "dose"}]
    async with federation_of(tmp_path, 3, {"columns": columns, "statistics": "Only"}, **spec) as (start, get):
        gates = [policy(tmp_path / f"site{n}", maxStatistics=1) for n in range(3)]
        await asyncio.gather(*(start(n, training_on(rows), gate=gates[n]) for n, rows in enumerate(frames)))
        age, *genes, mutation, dose = (await get("statistics"))["columns"]
    pooled = pd.concat(frames)
    assert [gene["mean"] for gene in genes] == pytest.approx(pooled[names[:-1]].mean().tolist())
    assert (mutation["mean"], mutation["rounded"]) == (0, True)
    assert [bool(column["histogram"]) for column in (age, genes[0], dose)] == [True, False, True]
