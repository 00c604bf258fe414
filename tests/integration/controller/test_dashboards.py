"""A run with known values is replayed through a real Prometheus, and every panel must agree with its history."""

import json
import re
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

import numpy as np
import pytest
from prometheus_client import CollectorRegistry, generate_latest

from metisfl.logs import logger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_controller.metrics import ControllerMetrics
from metisfl_operator.metrics import OperatorMetrics
from metisfl_operator.watching.resync import watched
from tests.support.prometheus import prometheus
from tests.support.waiting import until

FOLDER = Path(__file__).parents[3] / "charts" / "metisfl" / "files" / "dashboards"
DASHBOARDS = {file.stem.removeprefix("metisfl-"): json.loads(file.read_text()) for file in FOLDER.glob("*.json")}
ROUND_SECONDS, ROUNDS = 65, 5
RECENT = 2
"""The number of rounds between the first and the last scrape within $__rate_interval. That is barely longer, so
that Prometheus does not extrapolate."""
VARIABLES = {"$__rate_interval": "130001ms", "$__range": "3h", "$namespace": "team-a", "$federation": "test"}
BEHIND = "Unknown: the operator is behind the API server"
PRIVATE = {
    "arrays": {"w": np.ones(4, np.float32)},
    "privacy": {"differentialPrivacy": {"unit": "Learner", "epsilon": "3", "clipNorm": "2"}},
    "selection": {"type": "Poisson", "poisson": {"probability": "1"}},
    "aggregation": {"weighting": "Participants"},
}


@dataclass
class Recording:
    """Scrapes at intervals of one round."""

    time: int = 1_700_000_000
    scrapes: list = field(default_factory=list)

    def add(self, text, namespace="team-a", pod="test-controller-0"):
        self.scrapes.append((self.time, text, {"namespace": namespace, "pod": pod}))

    def query(self, server, query):
        for name, value in {**VARIABLES, "$learner": "a-0"}.items():
            query = query.replace(name, value)
        return server.query(query, self.time)

    def panels(self, server):
        """The values of each panel at the end, by their legends."""
        return {
            f"{name}: {panel['title']}": {
                re.sub(r"{{(\w+)}}", r"{\1}", target["legendFormat"]).format(**found["metric"]): float(
                    found["value"][1]
                )
                for target in panel["targets"]
                for found in self.query(server, target["expr"])
            }
            for name, dashboard in DASHBOARDS.items()
            for panel in dashboard["panels"]
        }

    def choices(self, server):
        """The values that each variable offers."""
        return {
            variable["name"]: {
                found["metric"][variable["name"]]
                for found in self.query(server, variable["query"]["query"].removeprefix("query_result"))
            }
            for variable in DASHBOARDS["site"]["templating"]["list"][1:]
        }


def federation(**conditions):
    usual = {"message": "text", "observedGeneration": 1, "lastTransitionTime": "2024-05-01T10:00:00Z"}
    listed = [{"type": kind, "status": status, "reason": why, **usual} for kind, (status, why) in conditions.items()]
    return watched({"metadata": {"generation": 1}, "status": {"conditions": listed}})


def operator():
    dead = ("False", "Unschedulable")
    index = {
        ("team-a", "test"): federation(ControllerAvailable=("True", "Serving"), Progressing=("True", "Training")),
        ("team-a", "dead"): federation(ControllerAvailable=dead, Progressing=dead),
        ("team-b", "test"): federation(Suspended=("True", "Suspended"), Progressing=("False", "Suspended")),
    }
    metrics = OperatorMetrics(CollectorRegistry())
    metrics.follow(lambda: index, lambda: 7.0)
    metrics.leader.set(1)
    return metrics


async def scrape(table, *lines):
    """The controller's metrics, once they have a match for each of these patterns."""

    async def answer():
        text = (await table.get("/metrics")).text
        return all(re.search(f"^{line}$", text, re.MULTILINE) for line in lines) and text

    return await until(answer)


async def test_every_panel_shows_the_numbers_of_the_history(tmp_path, training, stopped_clock):
    recording, replicas, aggregated = Recording(), {"operator-1": operator(), "operator-2": operator()}, []
    stopped_clock.start()
    async with training("a-0", "a-1", lease_seconds=1000, termination={"maxRounds": 9}) as (table, players, tasks):
        for version in range(ROUNDS + 1):
            for player, task, examples, share in zip(players, tasks, (10, 30), (1 / 16, 1 / 8), strict=True):
                await player.evaluate(task, examples, accuracy=share * version)
                await player.model(version)
            if version == ROUNDS:
                arrays = players[1].arrays
                diverged = {name: each * np.nan for name, each in arrays.items() if each.dtype.kind == "f"}
                await players[1].upload(tasks[1], {**arrays, **diverged})
            text = await scrape(
                table, f"metisfl_round{{.*}} {version + 1}.0", f"metisfl_model_metric.* {version * 7 / 64}"
            )
            recording.time += ROUND_SECONDS
            recording.add(text)
            aggregated.append(float(re.search(r"metisfl_aggregation_seconds_sum\S+ (\S+)", text)[1]))
            with replicas["operator-1"].reconciling(iter((0.0, 0.3)).__next__):
                pass
            for pod, metrics in replicas.items():
                recording.add(generate_latest(metrics.registry).decode(), "metisfl-system", pod)
            if version < ROUNDS:
                stopped_clock.advance(ROUND_SECONDS)
                for player, task in zip(players, tasks, strict=True):
                    await player.delivers(task)
                tasks = [await player.task("TRAIN") for player in players]
        history = sorted((await table.get("/v1/rounds")).json(), key=lambda each: each["number"])
        status = await table.status()

    def mean(value):
        return np.mean([value(each) for each in history[-RECENT:]])

    def seconds(time):
        return datetime.fromisoformat(time).timestamp()

    deadline = float(re.search(r"metisfl_round_deadline_timestamp_seconds{\S+ (\S+)", text)[1])
    assert deadline - seconds(status["round"]["startedAt"]) == pytest.approx(600)
    accuracy, own = {"accuracy (Learners)": history[-1]["metrics"][0]["value"]}, {"accuracy": ROUNDS / 16}
    sent = mean(lambda each: each["bytesSent"]) / ROUND_SECONDS
    received = mean(lambda each: each["bytesReceived"]) / ROUND_SECONDS
    # The rejected upload is in no round of the history. It is half as large as the updates of a round.
    received *= 1 + 0.5 / RECENT
    accepted = 1 + sum(each["updates"] for each in history)
    expected = {
        "federation: Conditions": {"ControllerAvailable: True (Serving)": 1, "Progressing: True (Training)": 1},
        "federation: Round": {"round": status["currentRound"]},
        "federation: Model version": {"version": history[-1]["version"]},
        "federation: Learners ready": {"ready": 2, "desired": 2},
        "federation: Metrics": accuracy,
        "federation: Metrics of the global model": accuracy,
        "federation: Learners": {"desired": 2, "connected": 2, "ready": 2, "participating": 2},
        "federation: Duration of a round": {
            "mean": mean(lambda each: seconds(each["endedAt"]) - seconds(each["startedAt"]))
        },
        "federation: Time in the controller": {
            "aggregate": np.diff(aggregated)[-RECENT:].mean(),
            "commit": mean(lambda each: each["phaseSeconds"]["commit"]),
        },
        "federation: Network": {"sent": sent, "received": received},
        "federation: Uploads": {"accepted": accepted, "duplicate": 0, "late": 0, "rejected": 1},
        "federation: Privacy budget ε": {},
        "federations: Problems": {"team-a/dead: Unschedulable": 1, BEHIND: 1},
        "federations: Round": {"team-a/test": status["currentRound"]},
        "federations: Rounds in the last hour": {"team-a/test": len(history)},
        "federations: Learners ready": {"team-a/test": 1},
        "federations: Rejected updates": {"team-a/test": 1},
        "federations: Network": {"team-a/test": sent + received},
        "federations: Model versions not yet in spec.output": {"team-a/test": 0},
        "federations: Spent ε": {},
        "site: Metrics on this learner's data": own,
        "site: Model version": {"version": ROUNDS},
        "site: Metrics over time": own,
        "site: Lowest and highest of all learners": {"accuracy, lowest": ROUNDS / 16, "accuracy, highest": ROUNDS / 8},
        "operator: Federations": dict.fromkeys(("progressing", "waiting", "suspended"), 1)
        | dict.fromkeys(("failed", "complete", "queued"), 0),
        "operator: Reconciliations": {"success": 1 / ROUND_SECONDS, "invalid": 0, "error": 0},
        "operator: Duration of a reconciliation": {"mean": 0.3},
        "operator: Watch behind the API server": {"behind": 7},
    }
    with prometheus(tmp_path, recording.scrapes) as server:
        shown, choices = recording.panels(server), recording.choices(server)
    assert shown == {panel: pytest.approx(values, rel=1e-4) for panel, values in expected.items()}
    assert choices == {"namespace": {"team-a", "team-b"}, "federation": {"test", "dead"}, "learner": {"a-0", "a-1"}}


def test_all_is_said_to_be_well_only_if_that_is_known(tmp_path):
    def exported(only=None, *, leads=True, lag=0.0, refused=False):
        metrics = OperatorMetrics(CollectorRegistry())
        metrics.follow(lambda: {("team-a", "test"): only} if only else {}, lambda: lag)
        metrics.follow_namespaces(["team-b"], lambda _: refused)
        metrics.leader.set(leads)
        return generate_latest(metrics.registry).decode()

    well, no_operator = "No federation reports a problem", "Unknown: Prometheus finds no active operator"
    training, refusal = ("True", "Training"), ("False", "NoMatchingParent")
    moments = [
        ("unrelated 1\n", no_operator),
        (exported(leads=False), no_operator),
        (exported(lag=7.0), BEHIND),
        (exported(refused=True), "Unknown: the operator has no access to namespace team-b"),
        (exported(), well),
        (exported(federation(Progressing=training, RouteAccepted=("True", "RouteAccepted"))), well),
        (exported(federation(Progressing=training, RouteAccepted=refusal)), "team-a/test: NoMatchingParent"),
        (exported(federation(Progressing=("False", "Completed"), RouteAccepted=refusal)), well),
    ]
    recording = Recording()
    for text, _ in moments:
        recording.time += 400  # Prometheus looks back for five minutes.
        recording.add(text, "metisfl-system", "operator-1")
    with prometheus(tmp_path, recording.scrapes) as server:
        for (time, _, _), (text, expected) in zip(recording.scrapes, moments, strict=True):
            shown = Recording(time).panels(server)
            assert list(shown["federations: Problems"]) == [expected]
            is_unknown = "Unknown: Prometheus has no conditions of this federation" in shown["federation: Conditions"]
            assert is_unknown == ("Progressing" not in text)


async def test_epsilon_is_that_of_the_status_and_a_lower_bound_is_marked(tmp_path, training):
    recording = Recording()
    async with training("a-0", "a-1", termination={"maxRounds": 9}, **PRIVATE) as (table, players, tasks):
        for player, task in zip(players, tasks, strict=True):
            await player.model(0)
            await player.delivers(task)
        await players[0].task("TRAIN")
        recording.add(await scrape(table))
        epsilon = (await table.status())["privacy"]["epsilon"]
    restored = ControllerMetrics(CollectorRegistry(), "test", logger("test"))
    restored.privacy(1.5, 8, incomplete=True)
    recording.add(generate_latest(restored.registry).decode(), "team-b")
    with prometheus(tmp_path, recording.scrapes) as server:
        shown = recording.panels(server)
    assert 0 < epsilon < 3
    assert shown["federation: Privacy budget ε"] == {"spent": epsilon, "budget": 3}
    assert shown["federations: Spent ε"] == {"team-a/test": epsilon, "team-b/test, at least": 1.5}


async def test_a_diverged_model_shows_no_old_loss_and_a_restart_keeps_the_metrics(training, served):
    spec = {"termination": {"maxRounds": 9}, "learnerGroups": [{"name": "a"}]}
    async with training(**spec) as (table, (player,), (task,)):
        await player.evaluate(task, accuracy=0.5, loss=1.0)
        await player.delivers(task)
        task = await player.task("TRAIN")
        diverged = {"metrics": [{"name": "accuracy", "value": 0.25}], "undefined_metrics": ["loss"]}
        evaluation = pb.Evaluation(task_id=task.task_id, model_version=1, examples=5, **diverged)
        await player.tell(pb.LearnerMessage(evaluation=evaluation))
        await player.delivers(task)
        await player.task("TRAIN")
        await scrape(table, 'metisfl_model_metric.*"loss".* NaN', 'metisfl_learner_metric.*"loss".* NaN')
    async with served(**spec) as table:
        first = await scrape(table)
    assert 'metisfl_model_version{federation="test"} 2.0' in first
    assert 'metric="accuracy",source="Learners"} 0.25' in first
