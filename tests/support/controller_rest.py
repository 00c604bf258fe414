"""Clients for the REST API of a controller on this machine."""

import ssl

import httpx

from tests.support.waiting import HANG_SECONDS

MASKS = {"privacy": {"secureAggregation": {"type": "Masks"}}}


def plain_client(**options) -> httpx.AsyncClient:
    """A client for plain HTTP. By default, httpx takes 60 ms to load the certificates of all authorities."""
    return httpx.AsyncClient(verify=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), **options)


async def get(addresses, path):
    async with plain_client(base_url=f"http://{addresses['http']}", timeout=HANG_SECONDS) as client:
        return (await client.get(path)).raise_for_status()
