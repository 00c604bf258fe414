"""Metrics of every version are kept for each learner, but for those that keep theirs to themselves."""

import asyncio
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from metisfl.api.access import token_headers
from metisfl_operator.settings import Settings
from tests.integration.controller.event_stream import events
from tests.support.controller_rest import plain_client
from tests.support.prometheus import running
from tests.support.waiting import until

SECRET = 0.73125
"""Of the learner that shares nothing; no other number looks like it."""


async def test_each_learner_has_its_own_metrics(training: Callable[..., Any]) -> None:
    async with training("a-0", "a-1", "a-2", "a-3") as (table, players, tasks):
        values = {"a-0": 0.5, "a-1": 0.9, "a-2": SECRET, "a-3": 0.25}
        for player, task in zip(players, tasks, strict=True):
            is_hidden = player.id in ("a-2", "a-3")
            await player.evaluate(task, examples=10, only_for_means=is_hidden, accuracy=values[player.id])
        found = await until_there(table, 2)
        assert found == [
            {"version": 0, "learner": "a-0", "examples": 10, "metrics": {"accuracy": 0.5}, "localBaseline": {}},
            {"version": 0, "learner": "a-1", "examples": 10, "metrics": {"accuracy": 0.9}, "localBaseline": {}},
        ]
        (mean,) = (await table.get("/v1/federation")).json()["metrics"]
        assert abs(mean["value"] - sum(values.values()) / 4) < 1e-12
        assert mean["examples"] == 40
        scraped = (await table.get("/metrics")).text
        assert 'metisfl_learner_metric{federation="test",learner="a-1",metric="accuracy"} 0.9' in scraped
        assert 'learner="a-2",metric=' not in scraped
        assert str(SECRET) not in scraped


async def test_the_web_page_gets_those_of_the_newest_version(training: Callable[..., Any]) -> None:
    async with training("a-0", "a-1") as (table, players, tasks):
        for player, task in zip(players, tasks, strict=True):
            await player.evaluate(task, examples=10, accuracy=0.5)
        expected = await until_there(table, 2)
        async with plain_client() as client, events(client, base=f"http://{table.http}") as stream:
            await stream.until(lambda state: state.get("evaluations"))
            assert stream.state["evaluations"] == expected


async def test_versions_are_read_in_pages(training: Callable[..., Any]) -> None:
    async with training("a-0", "a-1", termination={"maxRounds": 3}) as (table, players, tasks):
        for version in range(3):
            for player, task in zip(players, tasks, strict=True):
                await player.evaluate(task, accuracy=version / 10)
                await player.model(version)
                await player.delivers(task)
            if version < 2:
                tasks = [await player.task("TRAIN") for player in players]
        await until_there(table, 6)
        page = (await table.get("/v1/evaluations?since=1&limit=1")).json()
        assert [(each["version"], each["learner"]) for each in page] == [(1, "a-0"), (1, "a-1")]
        assert (await table.get("/v1/evaluations?since=7")).json() == []
        assert (await table.get("/v1/evaluations?since=-1")).status_code == 422


async def until_there(table: Any, count: int) -> list[dict[str, Any]]:
    """`GET /v1/evaluations`, once it has so many entries."""
    return (await until(lambda: table.get("/v1/evaluations"), accept=lambda page: len(page.json()) >= count)).json()


async def test_prometheus_needs_a_token_for_the_metrics_of_a_learner(
    training: Callable[..., Any], tmp_path: Path
) -> None:
    tokens = {"api": "the-token-of-the-federation", "metrics": "the-token-of-prometheus", "wrong": "another-token"}
    (tmp_path / "token").write_text(tokens["api"])
    images = {"METISFL_CONTROLLER_IMAGE": "c:1", "METISFL_LEARNER_IMAGE": "l:1"}
    digest = Settings.from_environment(images | {"METISFL_METRICS_TOKEN": tokens["metrics"]}).metrics_token_sha256
    settings = {"METISFL_API_TOKEN_FILE": str(tmp_path / "token"), "METISFL_METRICS_TOKEN_SHA256": digest}
    async with training(settings=settings) as (table, (player,), (task,)):
        await player.evaluate(task, examples=10, accuracy=0.5)
        async with plain_client(base_url=f"http://{table.http}") as client:
            await until(
                lambda: client.get("/metrics", headers=token_headers(tokens["api"])),
                accept=lambda page: "metisfl_learner_metric{" in page.text,
            )
            assert (await client.get("/v1/federation", headers=token_headers(tokens["metrics"]))).status_code == 401

        target = {"scrape_interval": "1s", "static_configs": [{"targets": [table.http]}]}
        jobs = [{"job_name": name, "authorization": {"credentials": token}, **target} for name, token in tokens.items()]
        with running(tmp_path, {"scrape_configs": [*jobs, {"job_name": "none", **target}]}) as prometheus:

            async def jobs_with(metric: str) -> set[str]:
                found = await asyncio.to_thread(prometheus.query, metric, time.time())
                return {series["metric"]["job"] for series in found}

            await until(lambda: jobs_with("metisfl_round"), accept=lambda found: found == {*tokens, "none"})
            assert await jobs_with("metisfl_learner_metric") == {"api", "metrics"}
