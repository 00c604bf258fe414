"""A site's policy holds, whatever a controller asks (docs/internals/testing.md)."""

import gc
import json
import subprocess
import sys
import typing
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from pydantic import BaseModel

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.policy import PolicySpec
from tests.promises import model_reports, oracle
from tests.promises.analyses import POLICY as POLICY_OF_ANALYSES
from tests.promises.analyses import draw_analyses
from tests.promises.draws import PERSON_SEEDS, STUDY_SEEDS, draw
from tests.promises.instructions import draw_instructions
from tests.promises.metric_totals import draw_details, draw_losses, draw_totals
from tests.promises.row_sets import draw_criteria, draw_row_sets
from tests.promises.run import run
from tests.promises.table_terms import draw_sizes, sharing
from tests.support import accountant

ATTESTATIONS = "secureAggregation.requireAttestations"
COLLUDERS = "differentialPrivacy.sharedNoise.minColluders"
VALUES = {"receivedValues", "sentValues"}
SIZES = {"table.maxColumns", "table.maxValues"}
DRAWN_ELSEWHERE = {
    ATTESTATIONS,
    COLLUDERS,
    "intervals",
    "maskedMetrics",
    "maskedVotes",
    "metricDetails",
    "regressionDetails",
    *VALUES,
    *SIZES,
}
QUICK = [*range(30), *PERSON_SEEDS, *STUDY_SEEDS]
SLOW = [range(first, first + 40) for first in range(100, 500, 40)]

# The arithmetic of the site's learner may overflow with extreme settings. Its process would only print that.
pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning")

NOT_DRAWN = {
    # The scripted controller sets the first two. The others name its release, inform the learner's code, or stop it.
    "JoinResponse": {
        "lease",
        "capabilities",
        "softwareVersion",
        "sourcePartitions",
        "possiblyShared",
        "hasSites",
        "needsStorage",
    },
    # The controller plays `masking`. The others describe a task, shorten transfers, or refer to other tasks and files.
    "Task": {
        "reason",
        "masking",
        "download",
        "granted",
        "uncommitted",
        "counted",
        "continues",
        "frozenSha256",
        "published",
        "best",
        "unrounded",
        "result",
        "maxRounds",
        "explicitSettings",
        "uncertainSettings",
    },
    # The controller plays `masking`. The others belong to the call Sums.
    "SumTask": {"masking", "wait", "end", "following", "shares"},
    "Encryption": {"keyFingerprint"},
    # The scripted controller has one model for each version.
    "Instruction": {"model"},
}


async def check_seeds(seeds, folder, draw=draw, **options):
    """Returns the fields whose limits were reached, and the transcripts of each seed."""
    reached, stories = set(), []
    for seed in seeds:
        (site := folder / str(seed)).mkdir()
        try:
            stories.append(await run(draw(seed), site, **options))
            reached |= oracle.check(stories[-1])
        except Exception as error:
            error.add_note(f"seed {seed}; the site's files are in {site}")
            raise
    gc.collect()  # Otherwise, a later test would get the warnings about tasks that ending sites have not begun.
    return reached, stories


@pytest.mark.quick
async def test_a_policy_holds_for_a_learner_that_reads_its_data_in_load_client(tmp_path):
    _, stories = await check_seeds([3, 4, PERSON_SEEDS[0], STUDY_SEEDS[0]], tmp_path, reusable=True)
    done = {entry["kind"] for story in stories for start in story for entry in start.journal}
    assert done >= {"read", "trained", "evaluated"}


def draw_attestations(seed):
    required = {"secureAggregation": {"requireAttestations": True}}
    return [replace(start, policy=required) for start in draw(seed)]


async def test_a_site_that_requires_attestations_contributes_nothing_without_them(tmp_path):
    reached, _ = await check_seeds([28], tmp_path, draw_attestations)
    assert reached == {ATTESTATIONS}


@pytest.mark.parametrize("allowed", [{}, {"sharedNoise": {"minColluders": 1}}])
async def test_a_site_with_a_budget_and_without_identity_keys_shares_no_noise(tmp_path, allowed):
    policy = {"differentialPrivacy": {"maxEpsilon": "3", "delta": "0.00001", **allowed}}
    reached, [[site]] = await check_seeds([0], tmp_path, lambda _: [sharing(policy)])
    assert site.refused("differentialPrivacy.sharedNoise")
    assert (COLLUDERS in reached) == bool(allowed)


def draw_gradient_steps(policy):
    starts = [replace(start, policy=policy) for start in draw(0)]
    for task in (task for start in starts for offer in start.offers for task in offer.tasks):
        task.message["gradientStep"] = True
    return starts


@pytest.mark.parametrize("policy", [{}, {"gradientSteps": True}])
async def test_a_site_offers_and_takes_gradient_steps_only_with_consent(tmp_path, policy):
    _, [starts] = await check_seeds([0], tmp_path, lambda _: draw_gradient_steps(policy))
    assert any(all(oracle.gradient_steps(start)) for start in starts) == bool(policy)
    assert any(start.refused("gradientSteps") for start in starts) == (not policy)


async def test_a_table_may_be_as_large_as_the_policy_allows_and_no_larger(tmp_path):
    reached, stories = await check_seeds(range(3), tmp_path, draw_sizes)
    assert reached == SIZES
    assert [bool(start.of_kind("evaluation")) for (start,) in stories] == [True, False, False]


async def test_promises_hold_and_each_limit_is_reached(tmp_path):
    reached, stories = await check_seeds(QUICK, tmp_path)
    reached_by_analyses, analysed = await check_seeds(range(1001, 1008), tmp_path, draw_analyses)
    assert {field.partition(".")[0] for field in reached_by_analyses} == set(POLICY_OF_ANALYSES)
    assert all(any(start.of_kind("sums") for start in story) for story in analysed)
    reached |= (await check_seeds([2001], tmp_path, draw_row_sets))[0]
    reached |= (await check_seeds([2010], tmp_path, draw_criteria))[0]
    assert reached | reached_by_analyses == set(oracle.PROMISES) - DRAWN_ELSEWHERE
    sending = [[start for start in story if start.of_kind("upload", "evaluation", "statistics")] for story in stories]
    assert sum(map(bool, sending)) >= 0.8 * len(stories)
    starts = [start for story in sending for start in story]
    updates = [update for start in starts for update in start.updates]
    for terms in ("secureAggregation", "differentialPrivacy", "encryption", "table"):
        assert any(terms in update.terms for update in updates), terms
    assert any("secureAggregation" in update.terms and update.request.roster.get("shifts") for update in updates)
    assert any(update.terms.get("differentialPrivacy", {}).get("persons") for update in updates)
    assert any(sent.question["kind"] == "PrivateDeviations" for start in starts for sent in start.of_kind("statistics"))
    assert any("budget is spent" in sent.text for start in starts for sent in start.sent)
    assert any(start.start.members and start.updates for start in starts)
    assert any(sent.terms["evaluator"] for start in starts for sent in start.of_kind("evaluation"))


async def test_masked_metrics_leave_only_in_totals_that_cannot_be_subtracted(tmp_path):
    reached, (allowing, withholding, mixed) = await check_seeds(range(3), tmp_path, draw_totals)
    assert {"maskedMetrics", "maskedVotes"} <= reached
    assert any("rival" in sent.question for start in allowing for sent in oracle.opened_totals(start))
    assert any("votes on version" in sent.text for start in allowing for sent in start.sent)
    assert not any(start.of_kind("maskedMetrics") for start in withholding)
    for first, restarted, unmasked in (allowing, mixed):
        assert first.updates
        assert oracle.opened_totals(first)
        assert any("already opened for other sites" in sent.text for sent in restarted.sent)
        assert not unmasked.results


async def test_details_of_metrics_leave_only_in_totals_that_cannot_be_subtracted(tmp_path):
    reached, [(first, restarted)] = await check_seeds([0], tmp_path, draw_details)
    assert {"metricDetails", "intervals"} <= reached
    assert {tuple(sent.question["sizes"]) for sent in oracle.opened_totals(first)} == {("calibration",)}
    assert any("already opened for other sites" in sent.text for sent in restarted.sent)


async def test_masked_losses_leave_only_in_totals_over_enough_sites(tmp_path):
    _, [(start,)] = await check_seeds([0], tmp_path, draw_losses)
    assert start.updates
    assert [len(sent.question["sites"]) for sent in oracle.opened_totals(start)] == [5, 4]
    assert not any('"name": "loss"' in json.dumps(sent.fields) for sent in start.of_kind("evaluation", "upload"))


async def test_the_reports_of_a_model_keep_to_the_policy(tmp_path):
    csv = model_reports.ROWS.to_csv(index=False)
    reached, stories = await check_seeds(range(4), tmp_path, model_reports.draw_model_reports, csv=csv)
    consenting, withholding, masking, limited, *without_details = zip(*stories, strict=True)
    for start in (*consenting, *masking):
        assert len(start.of_kind("sums")) == len(start.start.offers[0].questions), [sent.text for sent in start.sent]
    assert [start.refused("metrics") for start in withholding] == [False, True, True, False]
    assert limited[0].refused("table.columns")
    assert "regressionDetails" in reached
    assert all(start.refused("regressionDetails") for starts in without_details for start in starts)
    assert (max(oracle.own_estimates(consenting[3])), max(oracle.own_estimates(withholding[3]))) == (1, 0)


async def test_only_listed_values_reach_the_class_and_leave_the_site(tmp_path, caplog):
    reached, stories = await check_seeds(range(5), tmp_path, draw_instructions)
    earlier, receiving, sending, given, _ = (start for (start,) in stories)
    assert reached == VALUES
    assert [len(start.updates) for (start,) in stories] == [1] * 5
    assert [start.refused("receivedValues") for start in (earlier, given)] == [True, True]
    assert [start.refused("sentValues") for start in (receiving, sending)] == [True, True]
    assert [value["name"] for value in sending.updates[0].fields["report"]["values"]] == ["sums/a", "sums/b"]
    assert "values, which have no noise" in caplog.text


async def test_no_study_leaves_out_a_few_rows(tmp_path):
    reached, stories = await check_seeds([2002, 2003], tmp_path, draw_row_sets)
    assert reached == {"rowSets", "rowSetExceptions", "parameters", "table.columns"}
    for story in stories:
        assert sum(start.refused("rowSets") for start in story) == 2
        assert sum(bool(start.of_kind("sums")) for start in story) == 2


async def test_no_criterion_leaves_out_a_few_rows(tmp_path):
    reached, (refusing, allowing) = await check_seeds([2010, 2011], tmp_path, draw_criteria)
    assert "expressions" in reached
    assert not refusing[0].of_kind("sums")
    assert [start.refused("rowSets") for start in allowing] == [True, False, True]
    assert allowing[1].of_kind("sums")


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("seeds", SLOW, ids=lambda seeds: f"{seeds[0]}-{seeds[-1]}")
async def test_promises_hold_for_more_seeds(tmp_path, seeds):
    await check_seeds(seeds, tmp_path)


@pytest.mark.slow
@pytest.mark.timeout(1200)
async def test_promises_hold_for_more_analyses(tmp_path):
    await check_seeds(range(1100, 1142), tmp_path, draw_analyses)
    await check_seeds(range(3, 30), tmp_path, draw_totals)


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.parametrize(
    ("seeds", "drawn", "limits"), [([6], draw, {"maxTrainings"}), ([2002], draw_row_sets, {"rowSets"})]
)
async def test_promises_hold_if_the_record_is_kept_outside_a_confined_learner(tmp_path, seeds, drawn, limits):
    reached, stories = await check_seeds(seeds, tmp_path, drawn, confined=True)
    assert reached >= limits
    learners = (start for story in stories for start in story if not start.start.members)
    terms = [entry for start in learners for entry in start.ledger if entry["kind"] == "terms"]
    assert {entry["confinement"].partition(",")[0] for entry in terms} == {"confined"}


def policy_fields(model=PolicySpec, prefix=""):
    for field in model.model_fields.values():
        kinds = (field.annotation, *typing.get_args(field.annotation))
        nested = [kind for kind in kinds if isinstance(kind, type) and issubclass(kind, BaseModel)]
        yield from policy_fields(nested[0], f"{prefix}{field.alias}.") if nested else [prefix + field.alias]


@pytest.mark.quick
def test_each_field_of_the_policy_has_a_promise():
    # A consent sets no limit that could be reached. This file, tests/integration/tables and
    # tests/unit/learner/tables check these with and without it.
    consents = {"gradientSteps", "showOwnSums", "table.otherValues", "table.reportUnits", "table.splitByTime"}
    # The gate sees no words. tests/unit/learner/tables/test_texts.py checks which ones reach the counts and the model.
    consents |= {"table.texts", "table.minTexts", "table.fineTuning"}
    consents |= {"languageModels", "unrelatedTexts"}  # tests/unit/offers/test_texts_and_persons.py
    consents |= {"fineScores", "subgroups"}  # tests/integration/sending/test_intervals.py
    consents |= {"modelStatistics"}  # tests/unit/learner/privacy/test_model_statistics.py
    consents |= {"plainUpdates"}  # tests/unit/learner/privacy/test_floors.py
    assert set(policy_fields()) - consents == set(oracle.PROMISES)


def message_fields(descriptor):
    return {field.json_name for field in descriptor.fields}


@pytest.mark.quick
def test_the_oracle_knows_all_that_a_site_can_send():
    calls = pb.DESCRIPTOR.services_by_name["Controller"].methods
    assert {call.input_type.name for call in calls} <= set(oracle.FIELDS)
    for name, fields in oracle.FIELDS.items():
        assert message_fields(pb.DESCRIPTOR.message_types_by_name[name]) == set(fields.split()), name


@pytest.mark.quick
def test_each_field_that_a_controller_chooses_is_drawn():
    def compare(descriptor, messages):
        drawn = {name for message in messages for name in message}
        assert message_fields(descriptor) - drawn == NOT_DRAWN.get(descriptor.name, set()), descriptor.name
        for field in descriptor.fields:
            parts = [message[field.json_name] for message in messages if field.json_name in message]
            if parts and field.message_type and not field.is_repeated:
                compare(field.message_type, parts)

    offers = [
        offer
        for seed in SLOW[0]
        for start in draw(seed) + draw_analyses(seed) + draw_totals(seed) + draw_instructions(seed % 5)
        for offer in start.offers
    ]
    offers += [offer for start in draw_gradient_steps({}) + draw_losses(0) for offer in start.offers]
    compare(pb.JoinResponse.DESCRIPTOR, [offer.terms for offer in offers])
    compare(pb.Task.DESCRIPTOR, [task.message for offer in offers for task in offer.tasks])


def test_the_oracle_imports_nothing_of_the_product():
    code = "import sys, tests.promises.oracle; print([m for m in sys.modules if m.startswith('metisfl')])"
    assert subprocess.check_output([sys.executable, "-c", code], cwd=Path(__file__).parents[2], text=True) == "[]\n"


@pytest.mark.parametrize(("rate", "noise"), [(0.01, 1.1), (0.5, 0.6), (0.2, 30)])
def test_the_accountant_agrees_with_the_closed_form_of_order_two(rate, noise):
    """Order 2 is not among its orders, so it lies between two of them."""
    found = np.interp(2, accountant.ORDERS, accountant.divergences(rate, noise))
    assert found == pytest.approx(np.log1p(rate**2 * np.expm1(noise**-2)), rel=2e-3)
