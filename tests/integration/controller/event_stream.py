"""Reads the events that the controller sends to its web page."""

import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import httpx


class Events:
    """Reads `GET /v1/events`, and adds up what it says."""

    def __init__(self, lines: AsyncIterator[str]) -> None:
        self._lines = lines
        self.last_id = ""
        self.state: dict[str, Any] = {}

    async def next(self) -> dict[str, Any]:
        async for line in self._lines:
            if line.startswith("id: "):
                self.last_id = line.removeprefix("id: ")
            if line.startswith("data: "):
                changes: dict[str, Any] = json.loads(line.removeprefix("data: "))
                self.state |= changes
                return changes
        raise StopAsyncIteration

    async def until(self, condition: Callable[[dict[str, Any]], Any]) -> None:
        while not self.state or not condition(self.state):
            await self.next()


@asynccontextmanager
async def events(client: httpx.AsyncClient, last_id: str = "", base: str = "") -> AsyncIterator[Events]:
    headers = {"Last-Event-ID": last_id} if last_id else {}
    async with client.stream("GET", f"{base}/v1/events", headers=headers) as response:
        assert response.status_code == 200, await response.aread()
        assert response.headers["content-type"].startswith("text/event-stream")
        yield Events(response.aiter_lines())
