"""Every query of the Grafana dashboards finds data in a real Prometheus that scrapes a controller and the operator."""

from __future__ import annotations

import json
import math
import runpy
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from prometheus_client import CollectorRegistry, start_http_server

from metisfl_operator.metrics import OperatorMetrics
from tests.prometheus import Prometheus, prometheus
from tests.waiting import until

START_SECONDS = 30.0
"""Prometheus starts in a second on a quiet machine."""

NAMESPACE = "team-a"
ROOT = Path(__file__).parents[3]
VARIABLES = {"$__rate_interval": "1m", "$namespace": NAMESPACE, "$federation": "test", "$learner": "a-0"}


def queries() -> Iterator[tuple[str, str]]:
    """(dashboard and panel, PromQL with the variables filled in)."""
    for text in runpy.run_path(str(ROOT / "hack" / "dashboards"))["dashboards"]().values():
        dashboard = json.loads(text)
        for panel in dashboard["panels"]:
            for target in panel["targets"]:
                query = target["expr"]
                for name, value in VARIABLES.items():
                    query = query.replace(name, value)
                yield f"{dashboard['title']}: {panel['title']}", query


@pytest.fixture
def operator() -> Iterator[tuple[str, OperatorMetrics]]:
    """An operator's metrics and their address; it has one federation."""
    metrics = OperatorMetrics(CollectorRegistry())
    metrics.follow(
        lambda: {("team-a", "test"): SimpleNamespace(state="progressing", queued=None, conditions=())}, lambda: 0.0
    )
    server, thread = start_http_server(0, "127.0.0.1", metrics.registry)
    yield f"127.0.0.1:{server.server_port}", metrics
    server.shutdown()
    server.server_close()
    thread.join()


async def test_every_panel_shows_data(
    tmp_path: Path, operator: tuple[str, OperatorMetrics], training: Callable[..., Any]
) -> None:
    address, metrics = operator
    async with training("a-0", "a-1", termination={"maxRounds": 5}) as (table, players, tasks):
        targets = {table.http: {"namespace": NAMESPACE}, address: {"namespace": "metisfl-system", "pod": "operator-1"}}
        with prometheus(tmp_path, targets) as server:
            for version in range(3):
                await until(partial(finds, server, f"metisfl_model_version == {version}"), START_SECONDS)
                with metrics.reconciling():
                    pass
                for player, task in zip(players, tasks, strict=True):
                    await player.evaluate(task, accuracy=0.5)
                    await player.model(version)
                    await player.delivers(task)
                tasks = [await player.task("TRAIN") for player in players]
            # A scrape that times out marks all series as stale until the next one, so each query must find data once.
            without_data = list(queries())

            def all_found() -> bool:
                without_data[:] = [(panel, query) for panel, query in without_data if not finds(server, query)]
                return not without_data

            with suppress(TimeoutError):
                await until(all_found, START_SECONDS)
            assert without_data == []


def finds(server: Prometheus, query: str) -> bool:
    """Whether there is a value that a panel can draw."""
    return any(math.isfinite(float(series["value"][1])) for series in server.query(query))
