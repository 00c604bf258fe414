"""Reads a document from the REST API of a controller in this process."""

from __future__ import annotations

import httpx

MASKS = {"privacy": {"secureAggregation": {"type": "Masks"}}}


async def get(addresses, path):
    async with httpx.AsyncClient(base_url=f"http://{addresses['http']}", timeout=30) as client:
        return (await client.get(path)).raise_for_status()
