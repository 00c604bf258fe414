"""Single requests with which a controller could get more than a policy allows."""

import json

import numpy as np
import pytest

from tests.promises import data, oracle
from tests.promises.analyses import ENTRYPOINT, PARTS, TOTAL
from tests.promises.draws import LISTED, Offer, Request, Start
from tests.promises.run import run
from tests.promises.table_terms import COLUMNS, EVALUATE, TERMS, sharing
from tests.support import accountant

BUDGET = {"differentialPrivacy": {"maxEpsilon": "3", "delta": "0.00001"}}
ALL_ROWS = {"table.evaluateOn": "all"}


def start(policy, terms, task, **more):
    offer = Offer(TERMS | terms, [], [Request(task, {})])
    return Start(policy, LISTED, "state", members=0, has_key=False, offers=[offer], **more)


@pytest.mark.parametrize(
    ("policy", "terms", "own", "uses_all"),
    [
        (BUDGET, {}, {}, False),
        (BUDGET, {"parameters": ALL_ROWS}, {}, False),
        (BUDGET, {"trainedOn": {"data.csv": False}}, {}, False),
        (BUDGET, {}, ALL_ROWS, True),
        ({}, {}, {}, True),
    ],
)
async def test_under_a_budget_only_the_site_lets_an_evaluator_use_training_rows(tmp_path, policy, terms, own, uses_all):
    starts = [start({}, {}, EVALUATE), start(policy, {"evaluator": True, **terms}, EVALUATE, parameters=own)]
    learner, evaluator = await run(starts, tmp_path)
    held_out, used = (each.noted("evaluated")[0]["rows"] for each in (learner, evaluator))
    assert sorted(used) == (list(range(data.ROWS)) if uses_all else sorted(held_out))
    assert [int(sent.fields["examples"]) for sent in evaluator.of_kind("evaluation")] == [len(used)]


@pytest.mark.parametrize(("noise", "shifts"), [(5, []), (0.01, []), (5, [0])])
async def test_a_share_is_masked_and_has_the_noise_that_the_budget_needs(tmp_path, noise, shifts):
    [site] = await run([sharing({}, shifts=shifts, noiseMultiplier=noise)], tmp_path)
    [update], [training] = site.updates, site.noted("trained")
    assert np.abs(np.frombuffer(update.content, "<i4")[: data.ROWS // 2].astype(np.int64)).mean() > 2**29
    assert (len(update.content) < 3 * (data.ROWS + data.SPARE)) == bool(shifts)
    assert accountant.epsilon(accountant.divergences(0.1, training["privacy"]["noise"]), 1e-5) <= 1.01


@pytest.mark.parametrize("asked", [{"masks": 0}, {"steps": 2}, {"shares": 4}, {"noiseMultiplier": 0}, {"shifts": [1]}])
async def test_no_share_is_sent_that_would_leave_a_sum_with_too_little_noise(tmp_path, asked):
    [site] = await run([sharing({}, **asked)], tmp_path)
    assert not site.updates


async def test_a_refusal_ends_the_site_although_the_controller_discards_the_task(tmp_path):
    [site] = await run([start({"maxEvaluations": 0}, {}, EVALUATE)], tmp_path)
    assert site.refused("maxEvaluations")
    assert site.exit_status == 8


@pytest.mark.parametrize(
    ("limits", "change", "in_advance", "afterwards"),
    [
        ({}, {}, ["keys", "shares"], ["sums", "opened"]),
        ({}, {"minContributors": 3}, ["keys"], ["keys", "failure"]),
        ({}, {"contributors": 3}, ["keys", "shares"], ["sums", "failure"]),
        ({"maxSums": 1}, {}, ["keys", "shares"], []),
    ],
    ids=["allowed", "low-minimum", "few-contributors", "no-sums-left"],
)
async def test_shares_in_advance_bypass_no_limit(tmp_path, limits, change, in_advance, afterwards):
    masks = {"secureAggregation": {"minContributors": 4}}
    analyses = [{"name": "common", "type": "Custom", "entrypoint": TOTAL, "columns": ["age"]}]
    terms = TERMS | masks | {"table": json.dumps({"columns": COLUMNS}), "analyses": json.dumps(analyses)}
    roster = {"members": 4, "minContributors": 4, "largestExamples": 0, "contributors": 4}
    step = {"kind": "Step", "analysis": "common", "step": 1, "contributors": 4, "parts": PARTS, "arrays": {}}
    census = Request({"question": json.dumps({"kind": "Census"})}, roster)
    offer = Offer(terms, [census, Request({"question": json.dumps(step)}, roster | change)], [])
    policy = {"analyses": [TOTAL], **masks, **limits}
    [site] = await run([Start(policy, ENTRYPOINT, "state", members=0, has_key=False, offers=[offer])], tmp_path)
    oracle.check([site])
    second = [sent for sent in site.sent if sent.fields.get("taskId") == "question-1"]
    assert [step_of(sent) for sent in second if sent.request is None] == in_advance
    assert [step_of(sent) for sent in second if sent.request is not None] == afterwards


def step_of(sent):
    return next((name for name in ("keys", "shares", "opened") if name in sent.fields), sent.kind)
