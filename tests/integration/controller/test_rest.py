"""The REST side as the web page uses it: who may have the data, what events say, what users can do, and its schema."""

import asyncio
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import httpx
import pytest

from metisfl_controller.state.records import StateError
from tests.integration.controller.event_stream import events
from tests.support.controller_rest import plain_client
from tests.support.waiting import HANG_SECONDS

TOKEN = "a-token-of-some-length"
HEADERS = {"X-Metisfl-Token": TOKEN}


@pytest.fixture
def local(served: Callable[..., Any], tmp_path: Path) -> Callable[..., Any]:
    """`async with local(**spec) as (table, client)`: a controller as `metisfl run` starts it."""

    @asynccontextmanager
    async def run(actions: str = "true", **spec: Any) -> AsyncIterator[tuple[Any, httpx.AsyncClient]]:
        (tmp_path / "token").write_text(TOKEN)
        settings = {"METISFL_API_TOKEN_FILE": str(tmp_path / "token"), "METISFL_USER_ACTIONS": actions}
        async with (
            served(settings=settings, **spec) as table,
            plain_client(base_url=f"http://{table.http}", headers=HEADERS, timeout=HANG_SECONDS) as client,
        ):
            yield table, client

    return run


async def first_round(table: Any) -> list[Any]:
    """Two learners with a TRAIN task each."""
    players = [table.player(name) for name in ("a-0", "a-1")]
    for player in players:
        await player.enter()
    await players[0].delivers(await players[0].task("INITIALISE"))
    return players


async def test_the_description_of_the_api_loads_nothing_from_other_hosts(local: Callable[..., Any]) -> None:
    async with local() as (_, client):
        assert "/v1/federation" in (await client.get("/docs", follow_redirects=True)).json()["paths"]


async def test_the_page_is_open_and_its_data_are_not(local: Callable[..., Any]) -> None:
    async with local() as (_, client):
        async with plain_client(base_url=client.base_url) as anybody:
            page = await anybody.get("/")
            assert page.status_code == 200
            assert "default-src 'none'" in page.headers["content-security-policy"]
            assert page.text.startswith("<!doctype html>")
            for path in ("/v1/events", "/v1/federation", "/v1/activities"):
                refused = await anybody.get(path)
                assert refused.status_code == 401
                assert refused.json()["detail"].startswith("a token is required")
            assert (await anybody.post("/v1/stop")).status_code == 401
        assert (await client.get("/v1/federation")).status_code == 200


async def test_the_first_event_has_everything_and_later_ones_what_changed(local: Callable[..., Any]) -> None:
    async with local() as (table, client), events(client) as stream:
        first = await stream.next()
        assert first["settings"]["shape"] == "2 learners in 1 group, Synchronous, FedAvg"
        assert first["actions"] == ["pause", "stop"]
        assert first["federation"]["committedRounds"] == 0
        players = await first_round(table)
        await stream.until(lambda state: state["federation"].get("round"))
        assert {learner["id"] for learner in stream.state["learners"]} <= {"a-0", "a-1"}
        for player in players:
            await player.delivers(await player.task("TRAIN"))
        await stream.until(lambda state: state["federation"]["committedRounds"] == 1 and state.get("rounds"))
        (entry,) = stream.state["rounds"]
        assert (entry["number"], entry["participants"], entry["contributors"]) == (1, 2, 2)
        assert [model["version"] for model in stream.state["models"]] == [0, 1]
        change = await stream.next()
        assert "settings" not in change


async def test_a_viewer_that_comes_back_gets_only_the_activities_that_it_lacks(local: Callable[..., Any]) -> None:
    async with local() as (table, client):
        await first_round(table)
        async with events(client) as stream:
            await stream.until(lambda state: state.get("activities"))
            last, known = stream.last_id, stream.state["activities"][-1]["number"]
        async with events(client, last) as stream:
            again = await stream.next()
            assert again["federation"]["name"] == "test"
            assert all(activity["number"] > known for activity in again.get("activities", []))
        for odd in ("1", "a.b.c", "9.0.0", f"1.{'9' * 40}.1"):
            async with events(client, odd) as stream:
                assert (await stream.next())["activities"][0]["number"] == 1, "it gets everything"


async def test_there_is_a_limit_to_viewers(local: Callable[..., Any], monkeypatch: Any) -> None:
    monkeypatch.setattr("metisfl_controller.server.rest.MAX_VIEWERS", 1)
    async with local() as (_, client), events(client) as stream:
        await stream.next()
        refused = await client.get("/v1/events")
        assert refused.status_code == 503
        assert "viewers are connected already" in refused.json()["detail"]


async def test_a_failing_disk_is_named_in_the_answer(local: Callable[..., Any], monkeypatch: Any) -> None:
    async def unreadable(*_: Any) -> None:
        raise StateError("history.sqlite: disk I/O error")

    monkeypatch.setattr("metisfl_controller.server.rest.ConductorView.rounds", unreadable)
    async with local() as (_, client):
        answer = await client.get("/v1/rounds")
    assert (answer.status_code, answer.json()) == (503, {"detail": "history.sqlite: disk I/O error"})


async def test_users_pause_resume_and_stop(local: Callable[..., Any]) -> None:
    async with local(termination={"maxRounds": 9}) as (table, client), events(client) as stream:
        players = await first_round(table)
        tasks = [await player.task("TRAIN") for player in players]
        assert (await client.post("/v1/pause")).status_code == 200
        await stream.until(lambda state: state["actions"] == ["resume", "stop"])
        for player, task in zip(players, tasks, strict=True):
            await player.delivers(task)
        await stream.until(lambda state: state["federation"]["reason"] == "Paused")
        assert stream.state["federation"]["committedRounds"] == 1
        resumed = await client.post("/v1/resume")
        assert resumed.json()["currentRound"] == 2
        for player in players:
            await player.task("TRAIN")
        await client.post("/v1/stop")
        for player in players:
            await player.task("DISCARD")
            await player.evaluate(await player.task("EVALUATE"), accuracy=0.5)
        await stream.until(lambda state: state["federation"]["state"] == "Complete")
        assert stream.state["federation"]["reason"] == "Stopped"
        assert stream.state["actions"] == []
        late = await client.post("/v1/pause")
        assert (late.status_code, late.json()) == (409, {"detail": "the run has ended"})


@pytest.mark.parametrize(
    "headers", [{"Origin": "http://elsewhere.example"}, {"Host": "elsewhere.example"}], ids=["page", "host name"]
)
async def test_pages_of_other_sites_change_nothing(local: Callable[..., Any], headers: dict[str, str]) -> None:
    async with local() as (_, client):
        refused = await client.post("/v1/stop", headers=headers)
        assert refused.status_code == 403
        assert "elsewhere.example" in refused.json()["detail"]
        own = await client.post("/v1/pause", headers={"Origin": str(client.base_url).rstrip("/")})
        assert own.status_code == 200


async def test_other_controllers_are_read_only(local: Callable[..., Any]) -> None:
    async with local(actions="false") as (_, client):
        for action in ("pause", "resume", "stop"):
            refused = await client.post(f"/v1/{action}")
            assert refused.status_code == 404
            assert "`metisfl suspend`" in refused.json()["detail"]
        assert "/v1/pause" not in (await client.get("/openapi.json")).json()["paths"]
        async with events(client) as stream:
            assert (await stream.next())["actions"] == []


@pytest.mark.slow
async def test_every_answer_is_as_the_schema_says(local: Callable[..., Any], tmp_path: Path) -> None:
    """Schemathesis sends valid and invalid requests. It would wait for the end of /v1/events."""
    async with local() as (table, _):
        players = await first_round(table)
        for player in players:
            await player.delivers(await player.task("TRAIN"))
        schemathesis = await asyncio.create_subprocess_exec(
            Path(sys.executable).with_name("schemathesis"),
            *("run", f"http://{table.http}/openapi.json", "--header", f"X-Metisfl-Token: {TOKEN}"),
            *("--exclude-path", "/v1/events", "--max-examples", "10", "--seed", "1", "--no-color"),
            cwd=tmp_path,  # It writes a cache.
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        output, _ = await schemathesis.communicate()
        assert schemathesis.returncode == 0, output.decode()[-10_000:]
