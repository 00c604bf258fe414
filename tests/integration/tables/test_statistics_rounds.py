"""Statistics and scaling with real controllers and sessions, against NumPy on all rows."""

import asyncio
import sqlite3
from contextlib import closing
from dataclasses import replace
from unittest.mock import Mock

import numpy as np
import pandas as pd
import pytest
from sklearn.metrics import roc_auc_score

from metisfl import read_model
from metisfl.encryption.files import decrypt_file
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.identities import Identities
from metisfl.spec.table import TableSpec
from metisfl.tables.counted import Counted
from metisfl.tables.questions import Moments, Presence, ValuePresence
from metisfl.wire.sums import Summands
from metisfl_controller.conductor.tables.sums.attempt import MaskedAttempt
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.state.statistics import StatisticsTables, StoredSum
from metisfl_learner import Evaluation, Learner
from metisfl_learner.aggregator.learner import Aggregator
from metisfl_learner.aggregator.sums import GroupStatistics
from metisfl_learner.connection.client import SumStream
from metisfl_learner.exits import FatalError
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.privacy.safeguards import Safeguards
from metisfl_learner.tables import read_inputs
from metisfl_learner.tables.site_rows import SiteRows
from metisfl_learner.warnings.pending_warnings import PendingWarnings
from tests.integration.tables.statistics_sites import (
    MASKS,
    ONLY,
    TABLE,
    federation_of,
    frame,
    short_grace,  # noqa: F401 - fixture
    site,
    step,
)
from tests.support.encrypted import CKKS, KEY
from tests.support.in_process import learn
from tests.support.kernels import compile_once
from tests.support.masking_sessions import identities
from tests.support.site_policies import entries, policy
from tests.support.steppers import running
from tests.support.table_statistics import total_of
from tests.support.waiting import HANG_SECONDS, until

compile_once()


def assert_statistics(document, sites):
    everything = pd.concat(map(frame, sites))
    assert (document["learners"], document["rows"]) == (len(sites), len(everything))
    for column in document["columns"][:2]:
        values = everything[column["name"]].dropna().to_numpy()
        assert (column["mean"], column["deviation"]) == pytest.approx((values.mean(), values.std()), rel=1e-12)
        assert (column["count"], column["missing"]) == (len(values), len(everything) - len(values))
    assert [each["count"] for each in document["columns"][2]["categories"]] == np.bincount(everything["ill"]).tolist()


async def test_a_column_with_typos_gets_a_narrower_histogram(tmp_path, monkeypatch):
    def with_typos(number, clean=frame):
        return clean(number).assign(age=lambda rows: rows.age.mask(rows.index == 0, 1e7))

    monkeypatch.setattr("tests.integration.tables.statistics_sites.frame", with_typos)
    async with federation_of(tmp_path, 3, **MASKS) as (start, get):
        await asyncio.gather(*map(start, range(3)))
        age = (await get("statistics"))["columns"][0]
    assert age["quantiles"]["50"] == pytest.approx(pd.concat(map(with_typos, range(3))).age.median(), abs=0.5)
    assert len(age["histogram"]) > 5


@pytest.mark.parametrize("spec", [{}, MASKS], ids=["clear", "masked"])
async def test_training_and_prediction_use_the_scaling_of_all_rows(tmp_path, spec):
    learner = {"entrypoint": "any:Class", "parameters": {"pooled": "auc"}}
    async with federation_of(tmp_path, 3, TABLE, learner=learner, **spec) as (start, get):
        await asyncio.gather(*map(start, range(3)))
        assert_statistics(await get("statistics"), range(3))
        status = await get("federation")
    assert {warning["reason"] for warning in status["warnings"]} == ({"ScoresNotMasked"} if spec else set())
    everything = pd.concat(map(frame, range(3)))
    numbers = everything[["age", "dose"]]
    x = ((numbers - numbers.mean()) / numbers.std(ddof=0)).fillna(0).to_numpy()
    file, y = tmp_path / "state/models/v000002.safetensors", everything["ill"].to_numpy()
    np.testing.assert_allclose(read_inputs(file, numbers), x, atol=1e-6)
    np.testing.assert_allclose(read_model(file)["w"], step(step(np.zeros(2), x, y), x, y), atol=1e-6)
    assert status["rocCurves"][0]["auc"] == pytest.approx(roc_auc_score(y, x @ read_model(file)["w"]), abs=1e-3)
    assert read_model(file).input_names.names("columns") == ("age", "dose")
    with closing(sqlite3.connect(tmp_path / "state/history.sqlite")) as history:
        assert history.execute("SELECT * FROM sums").fetchall() == []


@pytest.mark.parametrize(
    ("missing", "spec", "is_indicated"),
    [((4, 4, 3), MASKS, True), ((40, 40, 0), MASKS, False), ((40, 0, 0), {}, True)],
)
async def test_a_number_that_enough_rows_and_sites_miss_gets_an_indicator(tmp_path, missing, spec, is_indicated):
    doses = [np.r_[[np.nan] * count, np.linspace(0, 1, 400 - count)] for count in missing]
    frames = [frame(number, 400).assign(dose=own) for number, own in enumerate(doses)]

    def with_rows(number):
        class Site(site(number)):
            def __init__(self, context):
                Learner.__init__(self, context)
                self.x, self.y = context.table(frames[number], held_out=0).train
                self.train_examples = self.test_examples = len(self.y)

            def initial_weights(self):
                return {"w": np.zeros(self.x.shape[1])}

        return Site

    async with federation_of(tmp_path, 3, {**TABLE, "missingIndicators": True}, **spec) as (start, get):
        await asyncio.gather(*(start(number, with_rows(number)) for number in range(3)))
        assert "indicators" not in await get("statistics")
    everything = pd.concat(frames)
    numbers = everything[["age", "dose"]]
    x = ((numbers - numbers.mean()) / numbers.std(ddof=0)).fillna(0)
    if is_indicated:
        x["dose=(missing)"] = numbers.dose.isna().astype(float)
    file, y = tmp_path / "state/models/v000002.safetensors", everything["ill"].to_numpy()
    assert read_model(file).input_names.names("columns") == tuple(x)
    np.testing.assert_allclose(read_inputs(file, numbers), x, atol=1e-6)
    expected = step(step(np.zeros(x.shape[1]), x.to_numpy(), y), x.to_numpy(), y)
    np.testing.assert_allclose(read_model(file)["w"], expected, atol=1e-6)


def visiting(number, visits, held_out=0.0):
    """The first person alone is ill, and has the dose 777."""
    person = np.arange(600) // visits
    rows = frame(number, 600).assign(id=person, ill=1 * (person == 0) * (number == 0))
    rows["dose"] = np.where(rows["ill"], 777, np.random.default_rng(number).random(600))

    class Visits(site(number)):
        def __init__(self, context):
            Learner.__init__(self, context)
            self.x, self.y = context.table(rows, held_out=held_out).train
            self.train_examples = self.test_examples = len(self.y)

        def evaluate(self, weights):
            return Evaluation(600, {"loss": 1.0}, sums={"confusion_matrix": np.array([[285, 15], [150, 150.0]])})

    return Visits


@pytest.mark.parametrize(
    ("visits", "min_count", "spec", "shown"), [(1, 11, {}, 11), (15, 11, {}, 256), (15, 11, MASKS, 256), (15, 1, {}, 1)]
)
async def test_statistics_count_persons(tmp_path, visits, min_count, spec, shown):
    async with federation_of(tmp_path, 3, {**ONLY, "person": "id", "minCount": min_count}, **spec) as (start, get):
        await asyncio.gather(*(start(number, visiting(number, visits)) for number in range(3)))
        document, warnings = await get("statistics"), (await get("federation"))["warnings"]
    _, dose, ill = document["columns"]
    assert document["minCount"] == shown
    assert [each["count"] for each in ill["categories"]] == ([1785, 15] if min_count == 1 else [1800])
    assert (dose["mean"] < 0.6) == (min_count > 1)
    assert "PersonsNotCounted" not in [each["reason"] for each in warnings]


@pytest.mark.parametrize(("lost_at", "has_its_rows"), [("RowsOfPersons", False), ("Histograms", True)])
async def test_statistics_count_the_persons_of_a_lost_learner_or_lack_its_rows(
    tmp_path, monkeypatch, lost_at, has_its_rows
):
    answer = SiteRows.answer

    def fail_at_second_site(self, question):
        if self.rows == 600 and lost_at in question:
            raise ValueError("lost")
        return answer(self, question)

    monkeypatch.setattr(SiteRows, "answer", fail_at_second_site)
    async with federation_of(tmp_path, 2, {**ONLY, "person": "id"}, selection={"minLearners": 1}) as (start, get):
        sites = [reading(frame(0).assign(id=lambda rows: rows.index)), visiting(1, 15)]
        await asyncio.gather(*map(start, range(2), sites, strict=True))
        document = await get("statistics")
    assert (document["learners"], document["minCount"]) == ((2, 256) if has_its_rows else (1, 11))


@pytest.mark.parametrize("has_statistics", [True, False])
async def test_a_confusion_matrix_counts_persons_or_warns(tmp_path, has_statistics):
    table = {**TABLE, "person": "id"} | ({} if has_statistics else {"statistics": "Disabled", "scaling": "None"})
    async with federation_of(tmp_path, 1, table) as (start, get):
        await start(0, visiting(0, 15, held_out=0.2))
        status = await get("federation")
    assert bool(status["partialConfusionMatrices"]) == has_statistics
    assert ("PersonsNotCounted" in [each["reason"] for each in status["warnings"]]) != has_statistics


@pytest.mark.parametrize("consents", [False, True])
async def test_a_number_that_varies_at_one_site_is_rounded_unless_the_site_consents(tmp_path, consents):
    frames = [frame(0), frame(1).assign(age=0), frame(2).assign(age=0)]
    gates = [policy(tmp_path / "site", showOwnSums=consents, secureAggregation={}), Gate(), Gate()]
    async with federation_of(tmp_path, 3, **MASKS) as (start, get):
        await asyncio.gather(*(start(number, reading(frames[number]), gate=gates[number]) for number in range(3)))
        age = (await get("statistics"))["columns"][0]
    assert age["mean"] == pytest.approx(frames[0]["age"].sum() / 1500 if consents else 0)
    assert bool(age.get("histogram")) == bool(age.get("quantiles")) == consents


async def test_values_are_masked_and_identity_keys_confirm_them(tmp_path, monkeypatch):
    sent, send = [], SumStream.send
    monkeypatch.setattr(SumStream, "send", lambda self, message: (sent.append(message), send(self, message))[1])
    async with federation_of(tmp_path, 3, **MASKS) as (start, get):
        await asyncio.gather(*(start(number, identities=keys) for number, keys in enumerate(identities(3))))
        assert_statistics(await get("statistics"), range(3))
        status = await get("federation")
        assert (status["reason"], status["maxRounds"]) == ("StatisticsCollected", 0)
    values = [np.frombuffer(message.values, np.uint32) for message in sent if message.values]
    assert len(values) == sum(bool(message.masking.confirmed) for message in sent) == 3 * 5  # sites and questions
    assert all(len(set(words)) >= len(words) - 1 for words in values)


async def test_with_identity_keys_a_sum_is_opened_although_a_contributor_does_not_confirm(tmp_path, monkeypatch):
    known, confirm = identities(4), Identities.confirm

    def fails_at_one_site(self, *arguments):
        if self is known[0]:
            raise SecureAggregationError("the keys are gone")
        return confirm(self, *arguments)

    monkeypatch.setattr(Identities, "confirm", fails_at_one_site)
    async with federation_of(tmp_path, 4, **MASKS) as (start, get):
        await asyncio.gather(*(start(number, identities=keys) for number, keys in enumerate(known)))
        assert_statistics(await get("statistics"), range(4))


async def test_with_ckks_the_values_are_masked_and_the_decrypted_model_has_its_scaling(tmp_path, monkeypatch):
    sent, send = [], SumStream.send
    monkeypatch.setattr(SumStream, "send", lambda self, message: (sent.append(message), send(self, message))[1])
    async with federation_of(tmp_path, 3, TABLE, **CKKS) as (start, get):
        await asyncio.gather(*(start(number, gate=Gate(safeguards=Safeguards(key=KEY))) for number in range(3)))
        assert_statistics(await get("statistics"), range(3))
    values = [np.frombuffer(message.values, np.uint32) for message in sent if message.values]
    assert values
    assert all(len(set(words)) >= len(words) - 1 for words in values)
    everything, file = pd.concat(map(frame, range(3))), tmp_path / "model.safetensors"
    decrypt_file(tmp_path / "state/models/v000002.safetensors", file, KEY)
    x, y = read_inputs(file, everything[["age", "dose"]]), everything["ill"].to_numpy()
    np.testing.assert_allclose(read_model(file)["w"], step(step(np.zeros(2), x, y), x, y), atol=1e-6)


@pytest.mark.parametrize("spec", [{}, MASKS], ids=["clear", "masked"])
async def test_a_lost_learner_is_named_and_gets_the_statistics_when_it_returns(tmp_path, monkeypatch, spec):
    answer, loop = SiteRows.answer, asyncio.get_running_loop()

    def lose_the_last(self, question):
        if self.rows == len(frame(3)):
            loop.call_soon_threadsafe(lost.cancel)
        return answer(self, question)

    monkeypatch.setattr(SiteRows, "answer", lose_the_last)
    async with federation_of(tmp_path, 4, selection={"minLearners": 3}, **spec) as (start, get):
        *others, lost = map(start, range(4))
        await asyncio.gather(*others)
        await start(3)
        assert_statistics(await get("statistics"), range(3))
        (warning,) = (await get("federation"))["warnings"]
        assert (warning["reason"], "site-3" in warning["message"]) == ("StatisticsIncomplete", True)


async def test_a_restarted_controller_repeats_a_sum_only_with_its_contributors(tmp_path, monkeypatch):
    opening, spec = asyncio.Event(), {"selection": {"minLearners": 3}, **MASKS}

    async def never_open(_) -> Summands:
        opening.set()
        await asyncio.Event().wait()

    with monkeypatch.context() as patch:
        patch.setattr(MaskedAttempt, "open", never_open)
        async with federation_of(tmp_path, 4, **spec) as (start, _):
            list(map(start, range(3)))
            await asyncio.wait_for(opening.wait(), HANG_SECONDS)
    async with federation_of(tmp_path, 4, **spec) as (start, get):
        await asyncio.gather(*map(start, (3, 2, 1, 0)))
        document = await get("statistics")
        assert_statistics(document, range(3))
    async with federation_of(tmp_path, 4, **spec) as (start, get):
        assert await get("statistics") == document


async def test_the_statistics_of_an_asynchronous_run_wait_for_a_late_site(tmp_path, monkeypatch):
    of = Plan.of
    monkeypatch.setattr(Plan, "of", lambda *arguments: replace(of(*arguments), gather_grace=0.0))
    groups = [{"name": "site", "replicas": 1}, {"name": "late", "external": True, "maxLearners": 2}]
    spec = {"protocol": {"type": "Asynchronous"}, "learnerGroups": groups}
    async with federation_of(tmp_path, 2, TABLE, **spec) as (start, get):
        first = start(0)
        waiting = "collecting statistics: 1 of 2 learners have read their tables; waiting for late-0"
        await until(lambda: get("federation"), accept=lambda status: status["message"].startswith(f"{waiting} since "))
        await asyncio.gather(first, start(1, group="late"))
        assert_statistics(await get("statistics"), range(2))


async def test_a_late_learner_is_scaled_like_the_others(tmp_path):
    spec = {"selection": {"minLearners": 2}, "termination": {"maxRounds": 100_000}}
    async with federation_of(tmp_path, 3, TABLE, **spec) as (start, get):
        start(0), start(1)
        await until((tmp_path / "state/models/v000000.safetensors").exists)
        start(2)

        async def of_late_learner():
            return [each for each in await get("evaluations?limit=1000") if each["learner"] == "site-2"]

        late = await until(of_late_learner)
    ages = pd.concat(map(frame, range(2)))["age"]
    assert late[0]["metrics"]["age"] == pytest.approx((frame(2)["age"].mean() - ages.mean()) / ages.std(ddof=0))


@pytest.mark.parametrize("table", [TABLE, ONLY], ids=["training", "only"])
async def test_sums_pass_through_an_aggregator(tmp_path, table):
    async with running(tmp_path, [site(0), site(1)], site(2), table=table) as (root, group, tasks):
        await asyncio.gather(*tasks)
        document, status = (await root.get("/v1/statistics")).json(), (await root.get("/v1/federation")).json()
        assert_statistics(document, range(3))
        assert (await group.get("/v1/statistics")).json() == document
    assert status["state"] == "Complete"
    assert [metric["value"] for metric in status["metrics"]] == [pytest.approx(0, abs=1e-6)] * (table is TABLE)


async def test_learners_are_told_of_the_end_without_waiting_for_the_next_progress_message(tmp_path, monkeypatch):
    monkeypatch.setattr("metisfl_controller.server.sums_call.WAIT_SECONDS", 3600)
    async with federation_of(tmp_path, 1, ONLY) as (start, get), asyncio.timeout(HANG_SECONDS):
        await start(0)
        assert (await get("federation"))["reason"] == "StatisticsCollected"


async def test_too_few_values_for_scaling_fail_the_federation(tmp_path):
    async with federation_of(tmp_path, 1, {**TABLE, "minCount": 390}) as (start, get):
        await start(0)
        status = await get("federation")
    assert (status["state"], status["reason"]) == ("Failed", "StatisticsFailed")
    assert "column 'dose' cannot be scaled" in status["message"]


async def test_a_site_policy_refuses_statistics_and_the_ledger_lists_them(tmp_path):
    async with federation_of(tmp_path, 2, selection={"minLearners": 1}) as (start, get):
        for field, value in (("sendStatistics", False), ("minExamples", 10_000)):
            with pytest.raises(PolicyError, match=field):
                await start(1, gate=policy(tmp_path / "refusing", **{field: value}))
        await start(1, gate=policy(tmp_path / "agreeing"))
        assert_statistics(await get("statistics"), [1])
    assert [len(entries(tmp_path / name, "statistics")) for name in ("refusing", "agreeing")] == [0, 2]


async def test_min_examples_applies_to_the_rows_of_an_aggregators_group(tmp_path, monkeypatch):
    def with_policy(address, ordinal, kind, folder, **more):
        options = {"gate": policy(tmp_path / "site", minExamples=901)} if issubclass(kind, Aggregator) else {}
        return learn(address, ordinal, kind, folder, **options, **more)

    monkeypatch.setattr("tests.support.steppers.learn", with_policy)
    with pytest.raises(ExceptionGroup) as raised:
        async with running(tmp_path, [site(0), site(1)], site(2), table=ONLY) as (_, _, tasks):
            await asyncio.gather(*tasks)
    assert raised.group_contains(PolicyError, match="statistics need at least 901")
    assert not entries(tmp_path / "site", "statistics")


def reading(table):
    class Reading(site(0)):
        def __init__(self, context):
            context.table(table, held_out=0)

    return Reading


@pytest.mark.parametrize("having", [2, 3])
async def test_a_column_of_fewer_than_min_contributors_sites_is_not_added_up(tmp_path, monkeypatch, having):
    opened, open_sum = [], MaskedAttempt.open

    async def keep(self):
        opened.append(await open_sum(self))
        return opened[-1]

    monkeypatch.setattr(MaskedAttempt, "open", keep)
    frames = [frame(number) if number < having else frame(number).assign(dose=np.nan) for number in range(4)]
    async with federation_of(tmp_path, 4, **MASKS) as (start, get):
        await asyncio.gather(*(start(number, reading(each)) for number, each in enumerate(frames)))
        (age, dose, _), status = (await get("statistics"))["columns"], await get("federation")
    assert age["mean"] == pytest.approx(pd.concat(frames)["age"].mean())
    assert dose["mean"] == (pytest.approx(pd.concat(frames)["dose"].mean()) if having == 3 else None)
    assert [warning["reason"] for warning in status["warnings"]] == ["ValuesWithheld"]
    assert any(opened[1].wide[3:]) == (having == 3), "the controller has seen the sums of dose"


@pytest.mark.parametrize("is_lost", [False, True])
async def test_sums_that_were_stored_without_counted_columns_are_repeated_only_by_all(tmp_path, monkeypatch, is_lost):
    """Release 0.2 began with the moments."""
    stored = {Moments().to_json(): StoredSum(frozenset(f"site-{number}" for number in range(4)))}
    monkeypatch.setattr(StatisticsTables, "sums", lambda *_: stored)
    answer = SiteRows.answer

    def fail_after_presence(self, question):
        if is_lost and self.rows == len(frame(0)) and "Presence" not in question:
            raise ValueError("lost")
        return answer(self, question)

    monkeypatch.setattr(SiteRows, "answer", fail_after_presence)
    async with federation_of(tmp_path, 4, selection={"minLearners": 3}, **MASKS) as (start, get):
        await asyncio.gather(*map(start, range(4)))
        if is_lost:
            assert "3 learners have contributed, and 4 are needed" in (await get("federation"))["message"]
        else:
            assert_statistics(await get("statistics"), range(4))


async def test_a_site_that_is_lost_does_not_leave_a_column_to_too_few(tmp_path, monkeypatch):
    opened, answer, open_sum = [], SiteRows.answer, MaskedAttempt.open

    def fail_after_presence(self, question):
        if self.rows == len(frame(0)) and "Presence" not in question:
            raise ValueError("lost")
        return answer(self, question)

    monkeypatch.setattr(SiteRows, "answer", fail_after_presence)
    monkeypatch.setattr(MaskedAttempt, "open", lambda self: (opened.append(self), open_sum(self))[1])
    frames = [frame(0), frame(1), frame(2), frame(3).assign(dose=np.nan)]
    async with federation_of(tmp_path, 4, selection={"minLearners": 3}, **MASKS) as (start, get):
        await asyncio.gather(*(start(number, reading(each)) for number, each in enumerate(frames)))
        assert ((await get("federation"))["reason"], len(opened)) == ("StatisticsFailed", 1)


@pytest.mark.parametrize("spec", [{}, MASKS], ids=["clear", "masked"])
async def test_a_constant_column_is_reported_and_shared_values_are_exact_quantiles(tmp_path, spec):
    frames = [frame(0), frame(1).assign(dose=0.7, ill=1), frame(2).assign(dose=lambda rows: rows["dose"] * 1e3)]
    async with federation_of(tmp_path, 3, **spec) as (start, get):
        await asyncio.gather(*(start(number, reading(each), share_errors=True) for number, each in enumerate(frames)))
        document, warnings = await get("statistics"), (await get("federation"))["warnings"]
    (warning,) = (each for each in warnings if each["reason"] != "ValuesMerged")
    assert len(warnings) == 1 + bool(spec)
    assert ("training scales it coarsely" in str(warnings)) == bool(spec)
    # With masks, a reader could subtract the constant, and have the sums of two sites.
    assert document["columns"][1].get("quantiles", {}).get("25") == (None if spec else 0.7)
    assert (warning["reason"], warning["learner"]) == ("ColumnConstant", "site-1")
    assert ": 'dose';" in warning["message"]  # A category may well have one value.


@pytest.mark.parametrize("consents", [False, True])
async def test_a_value_of_one_site_is_merged_unless_the_site_consents(tmp_path, consents):
    frames = [frame(0), frame(1).assign(ill=0), frame(2).assign(ill=0)]
    gates = [policy(tmp_path / "site", showOwnSums=consents, secureAggregation={}), Gate(), Gate()]
    async with federation_of(tmp_path, 3, **MASKS) as (start, get):
        await asyncio.gather(*(start(number, reading(frames[number]), gate=gates[number]) for number in range(3)))
        document, warnings = await get("statistics"), (await get("federation"))["warnings"]
    values = [each["values"] for each in document["columns"][2]["categories"]]
    assert values == ([["0"], ["1"]] if consents else [["0", "1"]])
    assert ("ValuesMerged" in [each["reason"] for each in warnings]) != consents
    assert "training" not in str(warnings)  # Only a number is scaled.


async def test_one_patient_with_another_value_is_merged_without_a_warning(tmp_path):
    ward = {"name": "ward", "type": "Category", "values": ["east", "west", "(other)"], "other": "(other)"}
    frames = [frame(number, 100).assign(ward=["east", "west"] * 50) for number in range(3)]
    frames[2].loc[0, "ward"] = "isolation"
    async with federation_of(tmp_path, 3, {**ONLY, "columns": [*ONLY["columns"], ward]}, **MASKS) as (start, get):
        await asyncio.gather(*(start(number, reading(each)) for number, each in enumerate(frames)))
        document, warnings = await get("statistics"), (await get("federation"))["warnings"]
    assert [each["count"] for each in document["columns"][3]["categories"]] == [150, 150]
    assert "ValuesMerged" not in [each["reason"] for each in warnings]


async def test_warnings_from_reading_arrive_although_nothing_is_trained(tmp_path):
    class Marking(site(0)):
        def __init__(self, context):
            context.table(frame(0).assign(dose=np.arange(400) % 4), held_out=0, missing=["0"])

    async with federation_of(tmp_path, 1) as (start, get):
        await start(0, Marking)
        warnings = (await get("federation"))["warnings"]
    assert ("ValuesTakenAsMissing", "site-0") in [(each["reason"], each["learner"]) for each in warnings]


def test_an_aggregator_is_one_site_for_the_contributors_of_a_column():
    table = TableSpec.model_validate(TABLE)
    columns = {"age": np.arange(20.0), "dose": np.full(20, np.nan), "ill": np.zeros(20, np.int32)}
    member = Counted(table, columns, np.arange(20))
    group = Mock(call=lambda request: request())
    group.context.warnings = PendingWarnings()
    constant = Mock(reason="ColumnConstant", learner="ward-0", message="'ill'", rounds=1)
    group.controller.federation.return_value.warnings = [constant]
    group.controller.sum.return_value = (
        total_of([Moments().answer(member)] * 3, Moments().shape(table)).words().tobytes()
    )
    contribution = GroupStatistics(group, table)
    assert contribution.answer(Presence().to_json()).counts.tolist() == [1, 0, 1]
    assert contribution.answer(ValuePresence().to_json()).counts.tolist() == [1, 0, 1, 0] * 2
    totals = Moments().totals(table, contribution.answer(Moments(contributors={"ill": 3}).to_json()))
    assert [(each.count, each.mean) for each in totals.columns.values()] == [(0, None), (0, None), (60, None)]
    assert [(each.reason, each.member) for each in group.context.warnings.latest] == [("ColumnConstant", "ward-0")]


def test_a_learner_with_differential_privacy_sends_no_statistics():
    terms = Mock(
        differential_privacy=pb.DifferentialPrivacy(epsilon=1), private_statistics=False, analyses="", evaluator=False
    )
    terms.table_spec.min_count = 10
    with pytest.raises(FatalError, match="asks for exact statistics"):
        Gate().begin_sums(terms, 100, Mock(), PendingWarnings())


async def test_a_learner_that_ignores_the_table_is_refused(tmp_path):
    ignoring = type("Ignoring", (site(0),), {"__init__": Learner.__init__, "train_examples": 1, "test_examples": 1})
    async with federation_of(tmp_path, 1, TABLE) as (start, _):
        with pytest.raises(FatalError, match=r"does not call context\.table"):
            await start(0, ignoring)
