"""The rounds of analyses with real controllers and sessions: contributors, restarts, masks, aggregators, failures."""

import asyncio
import io
import json
import shutil
import sqlite3
import tarfile
from collections import Counter
from contextlib import asynccontextmanager, closing

import numpy as np
import pandas as pd
import pytest
from click.testing import CliRunner

from metisfl.archive import unpack
from metisfl.federation.sources import Sources
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl.spec import parse_federation
from metisfl.spec.studies import ENTRYPOINT
from metisfl_analyses.runner import AnalysisRunner
from metisfl_cli.main import main
from metisfl_controller.conductor.tables.sums.attempt import MaskedAttempt
from metisfl_controller.conductor.tables.sums.streams import SumStreams
from metisfl_learner.aggregator.learner import Aggregator
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.masking import Masks
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.process.run import run_learner
from metisfl_learner.process.settings import Settings
from metisfl_learner.user_code.worker import Worker
from tests.integration.tables.analysis_sites import HELD, HOLD, SPREAD, federation_of, get, site, spread, study
from tests.integration.tables.statistics_sites import COLUMNS, MASKS, frame, short_grace  # noqa: F401
from tests.support.analyses_in_memory import patients
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, federation, learn
from tests.support.masking_sessions import identities
from tests.support.site_policies import entries, policy
from tests.support.steppers import running
from tests.support.waiting import HANG_SECONDS, until

FAST = {"protocol": {"synchronous": {"roundDeadlineSeconds": 1}}}


def assert_spread(result, sites, column="dose"):
    values = pd.concat(map(frame, sites))[column].dropna()
    expected = {"n": len(values), "mean": values.mean(), "deviation": values.std(ddof=0)}
    assert result["values"] == pytest.approx(expected, rel=1e-12)


@pytest.fixture
def opened(monkeypatch):
    """The totals whose masks were removed."""
    totals, open_sum = [], MaskedAttempt.open

    async def keep(self):
        totals.append(await open_sum(self))
        return totals[-1]

    monkeypatch.setattr(MaskedAttempt, "open", keep)
    return totals


@pytest.fixture
def round_trips(monkeypatch):
    """Their number for each attempt at a sum, by its task."""
    counts, ask = Counter(), SumStreams.ask

    def count(self, tasks, *others):
        counts[next(iter(tasks.values())).task_id] += 1
        return ask(self, tasks, *others)

    monkeypatch.setattr(SumStreams, "ask", count)
    return counts


@pytest.fixture
def hold():
    HOLD.set()
    HELD.clear()
    yield
    HOLD.clear()


@pytest.mark.parametrize("spec", [{}, MASKS], ids=["clear", "masked"])
async def test_results_reach_the_api_the_archive_and_the_output(tmp_path, spec):
    output = {"url": (tmp_path / "out").as_uri()}
    (tmp_path / "out").mkdir()
    async with federation_of(tmp_path, 3, study(spread("dose"), spread("age"), output=output, **spec)) as (start, api):
        await asyncio.gather(*map(start, range(3)))
        results, status, archive = await get(api, "analyses"), await get(api, "federation"), await api.get("archive")
        assert (await api.get("statistics")).status_code == 404
    assert (status["state"], status["reason"], status["warnings"]) == ("Complete", "AnalysesComplete", [])
    assert status["message"] == "2 analyses of the tables of 3 learners"
    assert list(results) == ["dose", "age"]
    for column, result in results.items():
        assert_spread(result, range(3), column)
    assert json.loads(next((tmp_path / "out").glob("*/results.json")).read_text()) == results
    with tarfile.open(fileobj=io.BytesIO(archive.content)) as members:
        (tmp_path / "archived.sqlite").write_bytes(members.extractfile("history.sqlite").read())
    with closing(sqlite3.connect(tmp_path / "archived.sqlite")) as history:
        stored = history.execute("SELECT name, question, result FROM analyses").fetchall()
    assert {name: (question, json.loads(result)) for name, question, result in stored} == {
        name: (None, result) for name, result in results.items()
    }
    (tmp_path / "study.tar").write_bytes(archive.content)
    assert json.loads(CliRunner().invoke(main, ["results", str(tmp_path / "study.tar"), "--json"]).stdout) == results
    (tmp_path / "restored/state").mkdir(parents=True)
    assert unpack(io.BytesIO(archive.content), tmp_path / "restored/state").content == "the results"
    async with federation_of(tmp_path / "restored", 3, study(spread("dose"), spread("age"), **spec)) as (_, api):
        assert await get(api, "analyses") == results


async def test_no_total_is_opened_without_a_contributor_who_is_named(tmp_path, opened, hold):
    spec = study(spread("dose"), spread("age"), selection={"minLearners": 3}, **MASKS, **FAST)
    async with federation_of(tmp_path, 4, spec) as (start, api):
        *staying, leaving = map(start, range(4))
        await asyncio.to_thread(HELD.wait, HANG_SECONDS)
        leaving.cancel()
        await asyncio.wait([leaving])
        HOLD.clear()
        while "waiting for site-3" not in (status := await get(api, "federation"))["message"]:
            assert status["reason"] == "Analysing"
            await asyncio.sleep(0.05)
        await asyncio.gather(*staying)
        status = await get(api, "federation")
    assert (status["state"], status["reason"]) == ("Failed", "AnalysisFailed")
    assert "have not returned: site-3" in status["message"]
    assert len(opened) == 2  # the census and step 1


SITES = {"learnerGroups": [{"name": "site", "external": True, "maxLearners": 3}], "selection": {"minLearners": 3}}


async def status_when(api, condition):
    async with asyncio.timeout(HANG_SECONDS):
        while not condition(status := await get(api, "federation")):  # noqa: ASYNC110 - the API has no event for it
            await asyncio.sleep(0.05)
    return status


async def test_termination_limits_the_wait_for_a_site_and_not_an_analysis_that_has_all_sites(
    tmp_path, hold, stopped_clock
):
    limit = 8
    spec = study(termination={"tooFewLearnersSeconds": limit}, **SITES)
    async with federation_of(tmp_path, 3, spec) as (start, api):
        *_, leaving = map(start, range(3))
        await asyncio.to_thread(HELD.wait, HANG_SECONDS)
        await stopped_clock.pass_time(limit + 1)
        assert (await get(api, "federation"))["reason"] == "Analysing"
        leaving.cancel()
        await asyncio.wait([leaving])
        HOLD.clear()
        await status_when(api, lambda status: status["awaited"] == ["site-2"])
        await stopped_clock.pass_time(limit + 1)
        stopped_clock.start()
        status = await status_when(api, lambda status: status["state"] == "Failed")
    assert (status["reason"], status["awaited"]) == ("TooFewLearners", [])
    assert status["message"].endswith("missing: site-2")


@pytest.mark.parametrize(
    ("prepare", "expected"),
    [
        (Masks.prepare_sum, [4, 2, 2]),
        (lambda *_: None, [4, 4, 4]),
        (lambda *_: pb.MaskingReply(keys=pb.MaskingKeys(mask_key=b"short")), [4, 4, 4]),
    ],
    ids=["valid", "missing", "invalid"],
)
async def test_a_masked_sum_prepares_the_keys_of_the_next(tmp_path, monkeypatch, round_trips, prepare, expected):
    monkeypatch.setattr(Masks, "prepare_sum", prepare)
    async with federation_of(tmp_path, 3, study(**MASKS)) as (start, api):
        await asyncio.gather(start(0, gate=policy(tmp_path / "gate", analyses=[SPREAD])), start(1), start(2))
        assert_spread((await get(api, "analyses"))["dose"], range(3))
    assert list(round_trips.values()) == expected
    for task_id in round_trips:
        steps = [entry["step"] for entry in entries(tmp_path / "gate", "masking") if entry["taskId"] == task_id]
        assert steps[-3:] == ["keys", "shares", "opened"]


async def test_identity_keys_confirm_sums_whose_keys_were_prepared(tmp_path, round_trips):
    async with federation_of(tmp_path, 3, study(**MASKS)) as (start, api):
        await asyncio.gather(*(start(number, identities=keys) for number, keys in enumerate(identities(3))))
        assert_spread((await get(api, "analyses"))["dose"], range(3))
    assert list(round_trips.values()) == [5, 3, 3]


async def test_a_site_that_has_lost_its_prepared_keys_gets_a_new_exchange(tmp_path, opened, hold):
    async with federation_of(tmp_path, 3, study(spread("dose"), spread("age"), **MASKS)) as (start, api):
        *staying, leaving = map(start, range(3))
        await asyncio.to_thread(HELD.wait, HANG_SECONDS)
        leaving.cancel()
        await asyncio.wait([leaving])
        HOLD.clear()
        await asyncio.gather(*staying, start(2))
        for column, result in (await get(api, "analyses")).items():
            assert_spread(result, range(3), column)
    assert len(opened) == 5


@pytest.mark.parametrize("stops_again", [False, True])
async def test_a_result_says_that_sites_could_not_compare_their_tables(tmp_path, hold, stops_again):
    async with federation_of(tmp_path, 2, study()) as (start, _):
        start(0), start(1)
        await asyncio.to_thread(HELD.wait, HANG_SECONDS)
    for record in list(tmp_path.rglob("analysed-*")):
        record.unlink()
    changed = frame(0).assign(dose=lambda rows: rows.dose + 1)
    if stops_again:
        async with federation_of(tmp_path, 2, study()) as (start, _):
            start(0, changed), start(1)
            await until(lambda: len(list(tmp_path.rglob("analysed-*.sha256"))) == 2)
    HOLD.clear()
    async with federation_of(tmp_path, 2, study()) as (start, api):
        await asyncio.gather(start(0, changed), start(1))
        results, status = await get(api, "analyses"), await get(api, "federation")
    (problem,) = results["dose"]["problems"]
    assert problem["reason"] == "TableNotCompared"
    assert "create another federation" in problem["message"]
    assert {warning["learner"] for warning in status["warnings"]} == {"site-0", "site-1"}


@pytest.mark.parametrize("masks", [{}, MASKS], ids=["clear", "masked"])
async def test_an_error_in_the_choice_of_rows_fails_the_census(tmp_path, masks):
    """A stored census with guessed counts of sites would still be used after the code is corrected."""
    spec = study(spread("age", complete="typo"), spread("dose"), **masks)
    async with federation_of(tmp_path, 3, spec) as (start, api):
        await asyncio.gather(*map(start, range(3)))
        results, status = await get(api, "analyses"), await get(api, "federation")
    assert results == {}
    assert "analysis age has no result" in status["message"]
    assert "KeyError" in status["message"]


async def test_analyses_that_begin_again_do_not_repeat_earlier_warnings(tmp_path, hold):
    async with federation_of(tmp_path, 3, study(selection={"minLearners": 2})) as (start, api):
        start(0), start(1)
        await asyncio.to_thread(HELD.wait, HANG_SECONDS)
        assert [each["reason"] for each in (await get(api, "federation"))["warnings"]] == ["AnalysesIncomplete"]
    HOLD.clear()
    async with federation_of(tmp_path, 3, study(spread("dose"), spread("age"))) as (start, api):
        await asyncio.gather(*map(start, range(3)))
        results, status = await get(api, "analyses"), await get(api, "federation")
    assert_spread(results["dose"], range(3))
    assert results["dose"]["problems"] == []
    assert [each["reason"] for each in status["warnings"]] == ["SettingsChanged"]


async def test_a_group_that_has_lost_its_state_says_that_its_tables_were_not_compared(tmp_path, hold):
    sites = [site(tmp_path, number) for number in range(3)]
    async with running(tmp_path, sites[:2], sites[2], **study()):
        await asyncio.to_thread(HELD.wait, HANG_SECONDS)
    HOLD.clear()
    for name in ("group", "members"):
        shutil.rmtree(tmp_path / name)
    sites[0] = site(tmp_path, 0, frame(0).assign(dose=lambda rows: rows.dose + 1))
    async with running(tmp_path, sites[:2], sites[2], **study()) as (root, _, tasks):
        await asyncio.gather(*tasks)
        results, warnings = await get(root, "/v1/analyses"), (await get(root, "/v1/federation"))["warnings"]
    assert [each["reason"] for each in results["dose"]["problems"]] == ["TableNotCompared"]
    assert [each["reason"] for each in warnings if "/" in each["learner"]] == ["TableNotCompared"] * 2


@pytest.mark.parametrize("changed", [False, True], ids=["same-rows", "changed-row"])
async def test_a_restarted_controller_asks_the_stored_question_of_the_same_sites(tmp_path, hold, changed):
    spec = study(selection={"minLearners": 2})
    async with federation_of(tmp_path, 3, spec) as (start, _):
        start(0), start(1)
        await asyncio.to_thread(HELD.wait, HANG_SECONDS)
    HOLD.clear()
    table = frame(0)
    table.loc[0, "dose"] = 77 if changed else table.loc[0, "dose"]
    async with federation_of(tmp_path, 3, spec) as (start, api):
        gates = [policy(tmp_path / f"gate-{number}", analyses=[SPREAD]) for number in range(3)]
        await asyncio.gather(start(0, table, gate=gates[0]), start(1, gate=gates[1]), start(2, gate=gates[2]))
        results, status = await get(api, "analyses"), await get(api, "federation")
    assert [warning["reason"] for warning in status["warnings"]] == ["AnalysesIncomplete"]
    assert "site-2" in status["warnings"][0]["message"]
    assert [[entry["step"] for entry in entries(tmp_path / f"gate-{n}", "analysis")] for n in (1, 2)] == [[2], []]
    if changed:
        assert "site-0: the site's table has changed" in status["message"]
        assert not entries(tmp_path / "gate-0", "sums")
    else:
        assert_spread(results["dose"], range(2))
        assert [problem["reason"] for problem in results["dose"]["problems"]] == ["AnalysesIncomplete"]


@pytest.mark.parametrize("change", ["person", "earlier record"])
async def test_a_restarted_site_compares_its_persons_if_it_has_recorded_them(tmp_path, hold, change):
    spec = study(table={"columns": COLUMNS, "person": "id"})
    tables = [frame(number).assign(id=lambda rows: rows.index // 2) for number in range(2)]
    async with federation_of(tmp_path, 2, spec) as (start, _):
        start(0, tables[0]), start(1, tables[1])
        await asyncio.to_thread(HELD.wait, HANG_SECONDS)
    HOLD.clear()
    if change == "person":
        tables[0].loc[4, "id"] = 3  # Both are on the same side of the split.
    else:
        for record in tmp_path.rglob("analysed-*"):
            record.write_text(record.read_text()[:64])
    async with federation_of(tmp_path, 2, spec) as (start, api):
        await asyncio.gather(start(0, tables[0]), start(1, tables[1]))
        if change == "person":
            assert "site-0: the site's table has changed" in (await get(api, "federation"))["message"]
        else:
            assert_spread((await get(api, "analyses"))["dose"], range(2))


async def test_after_a_restart_weights_have_the_coefficient_that_their_model_hides(tmp_path, hold):
    model = {"name": "model", "type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["age", "rare"]}
    model["sites"] = "Pooled"
    weighted = model | {"family": "Gaussian", "outcome": "age", "terms": ["ill"], "weights": {"from": "model"}}
    entries = (model, weighted | {"name": "before"}, spread("dose"), weighted | {"name": "after"})
    spec = study(*entries, table={"columns": [*COLUMNS, {"name": "rare"}]}, **MASKS)
    tables = [frame(number).assign(rare=lambda rows: 1 * (rows.index < 3)) for number in range(3)]
    async with federation_of(tmp_path, 3, spec) as (start, _):
        for number, table in enumerate(tables):
            start(number, table)
        await asyncio.to_thread(HELD.wait, HANG_SECONDS)
    HOLD.clear()
    async with federation_of(tmp_path, 3, spec) as (start, api):
        await asyncio.gather(*map(start, range(3), tables, strict=True))
        results = await get(api, "analyses")
    assert (results["model"]["terms"][-1]["estimate"], "predictor" in results["model"]) == (None, False)
    assert results["after"]["terms"] == results["before"]["terms"] != []


async def test_an_analysis_that_fails_quotes_no_row_and_the_others_have_their_results(tmp_path):
    few = frame(1).assign(age=lambda table: table["age"].where(table.index < 5))
    spec = study(spread("dose", "broken", **{"raise": ""}), spread("age"), spread("dose"))
    async with federation_of(tmp_path, 2, spec) as (start, api):
        await asyncio.gather(start(0, share_errors=True), start(1, few))
        results, status = await get(api, "analyses"), await get(api, "federation")
    assert (status["reason"], list(results)) == ("AnalysisFailed", ["dose"])
    assert "site-0: the analysis raised KeyError" in status["message"]
    assert "secret" not in json.dumps(status)
    assert "site-1: the site has fewer than 11 rows" in status["message"]
    assert_spread(results["dose"], range(2))


@pytest.mark.parametrize(
    ("column", "values", "problem"),
    [
        ("dose", [1.5, None, None, np.nan], "fewer than minContributors (3) sites have rows for it"),
        ("ill", [0, 0, 0, 1], "column 'ill' has one value at each site"),
        ("dose", [0, 1, 0, 0], "column 'dose' has one value at each site"),
    ],
)
async def test_masks_are_not_undone_by_columns_that_single_out_sites(tmp_path, opened, column, values, problem):
    tables = [frame(number).assign(**{column: value}) for number, value in enumerate(values)]
    async with federation_of(tmp_path, 4, study(spread(column), **MASKS)) as (start, api):
        await asyncio.gather(*(start(number, table) for number, table in enumerate(tables)))
        assert problem in (await get(api, "federation"))["message"]
    assert len(opened) == 1


@pytest.mark.parametrize("values", [[1, 2, 3], [0, None, None]])
async def test_a_custom_result_names_a_column_that_may_single_out_sites(tmp_path, values):
    tables = [frame(site) if value is None else frame(site).assign(dose=value) for site, value in enumerate(values)]
    async with federation_of(tmp_path, 3, study(spread("dose"), spread("age"), **MASKS)) as (start, api):
        await asyncio.gather(*(start(number, table) for number, table in enumerate(tables)))
        results = await get(api, "analyses")
    (problem,) = results["dose"]["problems"]
    assert (problem["reason"], problem["terms"]) == ("DisclosureNotChecked", ["dose"])
    assert results["age"]["problems"] == []


@pytest.mark.parametrize("first_site", ["objects", "consents"])
async def test_a_group_of_one_site_is_only_shown_with_its_consent(tmp_path, first_site):
    tables = [frame(0), *(frame(number).assign(ill=0) for number in (1, 2))]
    gates = [policy(tmp_path / "gate", analyses=["Table"], showOwnSums=first_site == "consents"), None, None]
    spec = study({"name": "baseline", "type": "Table", "by": "ill", "columns": ["age"]}, **MASKS)
    async with federation_of(tmp_path, 3, spec) as (start, api):
        await asyncio.gather(*(start(number, tables[number], gate=gates[number]) for number in range(3)))
        result = (await get(api, "analyses"))["baseline"]
    expected = {"objects": ["FewSites"], "consents": []}[first_site]
    assert [problem["reason"] for problem in result["problems"]] == expected
    assert result["groups"][1]["rows"] == (None if first_site == "objects" else tables[0].ill.sum())


@pytest.mark.parametrize(("spec", "who"), [({}, "site-3"), (MASKS, "1 site")], ids=["clear", "masked"])
async def test_a_site_without_one_column_is_named_with_the_cause(tmp_path, spec, who):
    tables = [*map(frame, range(3)), frame(3).assign(age=np.nan)]
    model = {"name": "fit", "type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["dose", "age"]}
    async with federation_of(tmp_path, 4, study(model, spread("dose"), **spec)) as (start, api):
        await asyncio.gather(*map(start, range(4), tables, strict=True))
        fit, dose = (await get(api, "analyses")).values()
    assert (fit["sites"], fit["eventValue"], fit["eventReference"], dose["sites"]) == (3, "1", "0", 4)
    problem = fit["problems"][0]
    assert (problem["reason"], problem["terms"], dose["problems"]) == ("SitesLeftOut", ["age"], [])
    assert f"3 of 4 sites: no row of {who} can be used" in problem["message"]


@pytest.mark.parametrize("entry", [{"type": "Table"}, {"type": "BoostedTrees", "outcome": "ill"}], ids=str)
async def test_a_site_refuses_a_question_without_the_rules_on_disclosure(tmp_path, monkeypatch, entry):
    first = AnalysisRunner.first

    def without_rules(*arguments, **options):
        step = first(*arguments, **options)
        return step.model_copy(
            update={"arrays": {name: step.arrays[name] for name in step.arrays.keys() - {"min_sites"}}}
        )

    monkeypatch.setattr(AnalysisRunner, "first", without_rules)
    async with federation_of(tmp_path, 1, study(entry | {"name": "it"})) as (start, api):
        await asyncio.gather(start(0), return_exceptions=True)
        status = await get(api, "federation")
    assert status["reason"] == "AnalysisFailed"
    assert "without the rules on disclosure; upgrade it and all sites to release 0.11.0" in status["message"]


async def test_policies_without_analyses_are_refused_by_name(tmp_path):
    async with federation_of(tmp_path, 1, study()) as (start, api):
        with pytest.raises(PolicyError, match=r"spec.analyses: .*Spread, of analysis dose, is not allowed"):
            await start(0, gate=policy(tmp_path / "refusing", minExamples=1))
        await start(0, gate=policy(tmp_path / "agreeing", analyses=[SPREAD], maxSums=3, sendStatistics=False))
        assert_spread((await get(api, "analyses"))["dose"], [0])
    assert [len(entries(tmp_path / name, "sums")) for name in ("refusing", "agreeing")] == [0, 3]


@asynccontextmanager
async def whole_learner(folder, learners, **limits):
    """Runs one site with `run_learner`, which also calls Leave when it ends. Yields its task, and a client."""
    frame(0).to_csv(folder / "site.csv", index=False)
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "SitePolicy", "spec": {"analyses": [SPREAD], **limits}}
    (folder / "policy.yaml").write_text(json.dumps(document))
    async with (
        controller(folder, federation(learners, 1, **study())) as address,
        plain_client(base_url=f"http://{address['http']}/v1", trust_env=False) as api,
    ):
        environment = {
            "METISFL_CONTROLLER": address["grpc"],
            "METISFL_ENTRYPOINT": ENTRYPOINT,
            "METISFL_LEARNER_GROUP": "site",
            "METISFL_LEARNER_ORDINAL": "0",
            "METISFL_STATE_DIR": str(folder / "site"),
            "METISFL_PARAMETERS": json.dumps({"data": str(folder / "site.csv")}),
            "METISFL_POLICY": str(folder / "policy.yaml"),
            "METISFL_BUDGET_DIR": str(folder / "records"),
        }
        yield asyncio.create_task(run_learner(Settings.from_environment(environment), Worker())), api


async def test_the_controller_learns_why_a_site_has_refused_a_question(tmp_path):
    async with whole_learner(tmp_path, 1, maxSums=1) as (learning, api):
        with pytest.raises(PolicyError, match=r"spec\.maxSums") as refusal:
            await learning
        (learner,) = (await get(api, "federation"))["learners"]
        assert (learner["state"], learner["message"]) == ("Refused", refusal.value.message)


async def test_a_site_that_is_stopped_while_it_waits_for_others_has_left(tmp_path):
    async with whole_learner(tmp_path, 2) as (learning, api):
        await until(lambda: get(api, "federation"), accept=lambda status: "1 of at least 2" in status["message"])
        learning.cancel()
        await asyncio.wait([learning])
        (learner,) = (await get(api, "federation"))["learners"]
        assert learner["state"] == "Left"


async def test_sums_pass_through_an_aggregator_whose_policy_judges_the_group(tmp_path, monkeypatch):
    def with_policy(address, ordinal, kind, folder, **options):
        gate = policy(tmp_path / "gate", analyses=[SPREAD], minExamples=700) if issubclass(kind, Aggregator) else None
        return learn(address, ordinal, kind, folder, gate=gate, **options)

    monkeypatch.setattr("tests.support.steppers.learn", with_policy)
    sites = [site(tmp_path, number) for number in range(3)]
    async with running(tmp_path, sites[:2], sites[2], **study()) as (root, _, tasks):
        await asyncio.gather(*tasks)
        assert_spread((await get(root, "/v1/analyses"))["dose"], range(3))
    assert [entry["examples"] for entry in entries(tmp_path / "gate", "analysis")] == [900] * 3


def survival_study(*between):
    curves = {"name": "curves", "type": "KaplanMeier", "time": "time", "event": "died"}
    model = curves | {"name": "hazards", "type": "Cox", "terms": ["age"]}
    table = {"columns": [{"name": "age"}, {"name": "dose"}, {"name": "time", "max": "1100"}, {"name": "died"}]}
    return study(curves, *between, model, table=table, **MASKS)


async def test_the_pooled_curve_outlasts_a_restart_and_is_in_no_result(tmp_path, hold):
    spec, tables = survival_study(spread("dose")), [patients(100, number) for number in range(3)]
    async with federation_of(tmp_path, 3, spec) as (start, _):
        for number, table in enumerate(tables):
            start(number, table)
        await asyncio.to_thread(HELD.wait, HANG_SECONDS)
    HOLD.clear()
    async with federation_of(tmp_path, 3, spec) as (start, api):
        await asyncio.gather(*map(start, range(3), tables, strict=True))
        results = await get(api, "analyses")
    assert results["hazards"]["proportionalHazards"][0]["timeScale"] == "PooledCurve"
    assert "pooledSurvival" not in results["curves"]


@pytest.mark.parametrize(
    ("first_site", "scale"),
    [
        ({}, "PooledCurve"),
        ({"framework": Aggregator.framework}, "SiteCurves"),
    ],
)
async def test_hazards_are_tested_along_the_pooled_curve_unless_a_site_is_an_aggregator(tmp_path, first_site, scale):
    async with federation_of(tmp_path, 3, survival_study()) as (start, api):
        first = start(0, patients(100), **first_site)
        await asyncio.gather(first, start(1, patients(100, 1)), start(2, patients(100, 2)))
        assert (await get(api, "analyses"))["hazards"]["proportionalHazards"][0]["timeScale"] == scale


async def test_a_model_is_reviewed_and_fitted_through_an_aggregator(tmp_path):
    sites = [site(tmp_path, number) for number in range(3)]
    model = {"name": "fit", "type": "Glm", "family": "Gaussian", "outcome": "dose", "terms": ["age"]}
    async with running(tmp_path, sites[:2], sites[2], **study(model)) as (root, _, tasks):
        await asyncio.gather(*tasks)
        result = (await get(root, "/v1/analyses"))["fit"]
    rows = pd.concat(map(frame, range(3))).dropna()
    assert [problem["reason"] for problem in result["problems"]] == ["RowsLeftOut"]
    assert result["terms"][1]["estimate"] == pytest.approx(np.polyfit(rows.age, rows.dose, 1)[0])


@pytest.mark.parametrize(
    ("groups", "expected"),
    [
        ([{"parameters": {"data": "a.csv"}}, {"parameters": {"data": "b.csv"}}], []),
        ([{"parameters": {"data": "a.csv"}}, {"parameters": {"data": "./a.csv"}}], ["g0", "g1"]),
        ([{"parameters": {"data": "a.csv"}, "aggregator": {"learners": 2}}, {"parameters": {"data": "b.csv"}}], ["g0"]),
        (
            [{"parameters": {"data": "a.csv"}}, {"parameters": {"data": "a.csv"}, "external": True, "maxLearners": 2}],
            [],
        ),
    ],
)
def test_groups_that_read_one_table_are_found(groups, expected):
    named = [{"name": f"g{index}", **group} for index, group in enumerate(groups)]
    spec = parse_federation(federation(2, 1, **study(learnerGroups=named))).spec
    assert Sources.on_one_machine(spec).sharing_data() == expected


async def test_replicas_that_read_one_table_stop_the_study_unless_it_accepts_that(tmp_path):
    spec = study(learner={"parameters": {"data": "a.csv"}})
    async with federation_of(tmp_path / "stopped", 2, spec) as (_, api):
        status = await status_when(api, lambda status: status["state"] == "Failed")
    assert status["message"].startswith("RowsRepeated: several learners have the same parameter data")
    assert status["fault"] == "RowsRepeated"

    async with federation_of(tmp_path, 2, spec | {"accept": ["RowsRepeated"]}) as (start, api):
        await asyncio.gather(*map(start, range(2)))
        assert [each["reason"] for each in (await get(api, "analyses"))["dose"]["problems"]] == ["RowsRepeated"]


@pytest.mark.parametrize(("accept", "state"), [({}, "Failed"), ({"accept": ["EstimatesMissing"]}, "Complete")])
async def test_an_analysis_without_estimates_fails_the_study_unless_it_accepts_that(tmp_path, accept, state):
    model = {"name": "fit", "type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["age"]}
    tables = [frame(number).assign(ill=lambda rows, n=number: 1 * (rows.index % 5 <= n)) for number in range(3)]
    async with federation_of(tmp_path, 3, study(model, spread("dose"), **accept)) as (start, api):
        await asyncio.gather(*map(start, range(3), tables, strict=True))
        results, status = await get(api, "analyses"), await get(api, "federation")
    assert (status["state"], results["fit"]["terms"]) == (state, [])
    assert "no estimates for fit" in status["message"]
    assert ("`sites: Intercepts`" in status["message"]) == (state == "Failed")
    assert_spread(results["dose"], range(3))


async def test_complete_rows_are_the_same_for_all_analyses(tmp_path):
    table = frame(0).assign(age=lambda rows: rows.age.mask(rows.index < 15), dose=np.arange(len(frame(0)), dtype=float))
    spec = study(spread("dose"), spread("age"), {"name": "baseline", "type": "Table", "columns": ["dose"]})
    spec["table"] = {"columns": COLUMNS, "analysedRows": "Complete"}
    async with federation_of(tmp_path, 1, spec) as (start, api):
        await start(0, table)
        results = await get(api, "/analyses")
    complete = table.dropna(subset=["age", "dose"])
    assert results["dose"]["values"]["mean"] == pytest.approx(complete.dose.mean())
    assert results["dose"]["values"]["n"] == results["age"]["values"]["n"] == len(complete)
    assert (results["baseline"]["rows"], results["baseline"]["rowsLeftOut"]) == (
        len(complete),
        len(table) - len(complete),
    )


async def test_a_policy_binds_the_parameters_of_a_custom_analysis(tmp_path):
    async with federation_of(tmp_path, 1, study(spread("dose", oldest="96"))) as (start, _):
        for allowed in ({}, {"oldest": ["120"]}):
            with pytest.raises(PolicyError, match="parameters: analysis dose may not set the parameter 'oldest'"):
                await start(0, gate=gate_with(analyses=[SPREAD], parameters=allowed))
        await start(0, gate=gate_with(analyses=[SPREAD], parameters={"oldest": ["96"]}))


def gate_with(**fields):
    # The site's own parameter of the same name does not reach the analysis.
    return Gate(SiteSettings(PolicySpec.model_validate(fields), {"oldest": "120"}))


@pytest.mark.slow
async def test_a_failure_says_how_many_sites_and_analyses_it_does_not_name(tmp_path):
    spec = study(*(spread("dose", name, **{"raise": ""}) for name in "abcd"))
    async with federation_of(tmp_path, 6, spec) as (start, api):
        await asyncio.gather(*(start(number, frame(0, 50 + number)) for number in range(6)))
        message = (await get(api, "federation"))["message"]
    assert "; and 1 more (tried" in message
    assert message.endswith("; and 1 more without a result")


async def test_the_output_gets_the_publication(tmp_path):
    spec = study({"name": "doses", "type": "Table", "columns": ["dose"]}, output={"url": (tmp_path / "out").as_uri()})
    async with federation_of(tmp_path, 3, spec) as (start, _):
        await asyncio.gather(*map(start, range(3)))
    (folder,) = (tmp_path / "out").glob("*/publication")
    doses, published = pd.concat(map(frame, range(3))).dose, pd.read_csv(folder / "doses.csv").iloc[0]
    assert published["count"] == 5 * round(doses.count() / 5)
    assert 1e-9 < abs(published["mean"] - doses.mean()) < doses.sem()
    assert json.loads((folder / "results.json").read_text())["doses"]["forPublication"]
    assert "Results for publication" in (folder / "index.html").read_text()
