"""An httpx transport that chooses the proxy for each request, and so again after a redirect.

httpx's own handling of the variables does not match networks in `no_proxy`, and fails for IPv6 networks and for proxies
that it does not support, even if no request would use them.
"""

import ssl
from collections.abc import Mapping

import httpx

from metisfl.host.proxies import proxy_for


class ProxyTransport(httpx.AsyncBaseTransport):
    """Sends each request through the proxy that the variables in `environment` choose for its URL.

    `tls` replaces httpx's default certificates. A request raises httpx.InvalidURL if its proxy is not supported.
    """

    def __init__(self, environment: Mapping[str, str], tls: ssl.SSLContext | None = None) -> None:
        self._tls = tls
        self._environment = environment
        self._transports: dict[str | None, httpx.AsyncHTTPTransport] = {}

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        url = request.url
        port = url.port or (443 if url.scheme == "https" else 80)
        if not 0 < port < 65536:
            raise httpx.InvalidURL(f"there is no port {port}")
        proxy = proxy_for(url.scheme, url.host, port, self._environment)
        if proxy not in self._transports:
            try:
                self._transports[proxy] = httpx.AsyncHTTPTransport(verify=self._tls or True, proxy=proxy)
            except ValueError, httpx.InvalidURL:
                # Without the cause, which may quote the proxy's password.
                raise httpx.InvalidURL(
                    f"{url.scheme}_proxy or all_proxy must be a URL with http, https or socks5, such as http://proxy:3128"
                ) from None
        return await self._transports[proxy].handle_async_request(request)

    async def aclose(self) -> None:
        for transport in self._transports.values():
            await transport.aclose()
