"""Draws for federations with masked metrics. After each evaluation, the controller asks for totals and votes."""

import json
import random

from metisfl.secure_aggregation.roster import alias_of
from tests.promises.draws import LISTED, Offer, Request, Start
from tests.promises.table_terms import TERMS

POLICIES = [
    {"metrics": [], "maskedMetrics": ["loss", "rmse", "subgroup"], "minExamples": 20, "maskedVotes": True},
    {"metrics": []},
    {"metrics": ["loss", "calibration"], "maskedMetrics": ["rmse"], "secureAggregation": {"minContributors": 4}},
]
"""Seeds take turns."""

SITES = [alias_of(f"site-{number}") for number in range(5)]
_TRAINING = {"round": 1, "evaluate": True, "localBaseline": True}


def draw_totals(seed):
    """The site is restarted and asked about the same versions again. Its last federation does not mask metrics."""
    chance, policy = random.Random(seed), POLICIES[seed % len(POLICIES)]

    def mostly(usual, *others):
        return chance.choice(others) if chance.random() < 0.2 else usual

    def total(version, task_id):
        sites = chance.choice([SITES, mostly(SITES[:4], SITES[:3], SITES[1:], SITES[:1])])
        sizes = chance.choice([{"loss": 0}, {"loss": 0, "rmse": 2}])
        question = {
            "version": mostly(version, version + 1),
            "sites": sites,
            "sizes": sizes | mostly({}, {"largest": 0}, {"subgroup": 0}, {"calibration": 30}, {"rmse": 0}),
        }
        roster = _roster(mostly(len(sites), 4, 5), mostly(len(sites), 4), mostly(4, 3))
        step = {"taskId": task_id, "question": json.dumps(question)}
        return Request({"taskId": task_id, "kind": "TASK_KIND_SUM", "sum": step}, roster)

    def vote(version, task_id):
        sites = chance.choice([SITES, SITES[:4], mostly(SITES[:4], SITES[:3], SITES[1:])])
        rival = mostly(version - 1, version + 1, 0)
        metric = mostly("loss", "largest", "rmse")
        question = {"version": version, "rival": rival, "sites": sites, "metric": metric, "maximise": False}
        roster = _roster(len(sites), mostly(len(sites), 4), mostly(4, 3))
        step = {"taskId": task_id, "question": json.dumps(question)}
        return Request({"taskId": task_id, "kind": "TASK_KIND_SUM", "sum": step}, roster)

    def start(masks_metrics):
        tasks = []
        for version, kind in enumerate(("EVALUATE", "TRAIN", "EVALUATE"), 1):
            task = {"taskId": str(version), "kind": f"TASK_KIND_{kind}", "modelVersion": version, **_TRAINING}
            training = {"epochs": 1, "batchSize": 60, "seed": version}
            tasks.append(Request(task | {"training": training}, _roster(5, 5, 4)))
            tasks += [total(version, f"total-{version}-{number}") for number in range(6)]
            tasks += [vote(version, f"vote-{version}-{number}") for number in range(3)]
        masking = {"minContributors": 4, "clippingRange": 8, "masksMetrics": masks_metrics}
        offer = Offer(TERMS | {"secureAggregation": masking, "updates": True}, [], tasks)
        return Start(policy, LISTED, "state", members=0, has_key=False, offers=[offer])

    return [start(True), start(True), start(False)]


def draw_details(seed):
    """Without masked metrics, the controller asks for totals of values and of details, over two sets of sites."""

    def start(sites):
        tasks = [
            Request({"taskId": "1", "kind": "TASK_KIND_EVALUATE", "modelVersion": 1, "round": 1}, _roster(5, 5, 4))
        ]
        for number, sizes in enumerate(({"loss": 0}, {"calibration": 30})):
            step = {"taskId": f"total-{number}", "question": json.dumps({"version": 1, "sites": sites, "sizes": sizes})}
            task = {"taskId": step["taskId"], "kind": "TASK_KIND_SUM", "sum": step}
            tasks.append(Request(task, _roster(len(sites), len(sites), 4)))
        offer = Offer(
            TERMS | {"secureAggregation": {"minContributors": 4, "clippingRange": 8}, "updates": True}, [], tasks
        )
        policy = {"metricDetails": False, "intervals": True, "maskedMetrics": ["calibration"]}
        return Start(policy, LISTED, "state", members=0, has_key=False, offers=[offer])

    return [start(SITES), start(SITES[:4])]


def draw_losses(seed):
    """The controller says that losses are masked. It asks for their total, also over too few sites, and for more."""
    task = {"taskId": "1", "kind": "TASK_KIND_TRAIN", "modelVersion": 1, "masksLosses": True, **_TRAINING}
    tasks = [Request(task | {"training": {"epochs": 1, "batchSize": 60, "seed": 1}}, _roster(5, 5, 4))]
    questions = [(SITES, {"loss": 0}), (SITES[:3], {"loss": 0}), (SITES, {"rmse": 2}), (SITES[:4], {"loss": 0})]
    for number, (sites, sizes) in enumerate(questions):
        question = {"version": 1, "sites": sites, "sizes": sizes, "losses": True}
        step = {"taskId": f"total-{number}", "question": json.dumps(question)}
        task = {"taskId": step["taskId"], "kind": "TASK_KIND_SUM", "sum": step}
        tasks.append(Request(task, _roster(len(sites), len(sites), min(4, len(sites)))))
    masking = {"minContributors": 4, "clippingRange": 8}
    offer = Offer(TERMS | {"secureAggregation": masking, "updates": True}, [], tasks)
    return [Start({"metrics": ["loss", "rmse"]}, LISTED, "state", members=0, has_key=False, offers=[offer])]


def _roster(members, contributors, least):
    return {"members": members, "contributors": contributors, "minContributors": least, "largestExamples": 200}
