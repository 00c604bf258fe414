"""The token that authorises requests to the controller's REST API.

Clients usually send `Authorization: Bearer <token>`. An API server that proxies a request removes this header, so the
token may also be sent in a header of its own.
"""

from collections.abc import Mapping
from urllib.parse import urlencode

TOKEN_HEADER = "X-Metisfl-Token"
TOKEN_FILE = "token"
"""Key of the token in its Secret, and its file name where it is mounted."""


def token_headers(token: str | None) -> dict[str, str]:
    """Request headers with the token; none if no token is needed."""
    return {TOKEN_HEADER: token} if token else {}


def page_address(http_address: str, token: str | None) -> str:
    """Return the URL of a controller's web page, with the token after `#`.

    Browsers do not send that part, so no log or proxy sees the token.
    """
    fragment = f"#{urlencode({'token': token})}" if token else ""
    return f"http://{http_address}/{fragment}"


_THIS_MACHINE = ("127.0.0.1", "localhost", "[::1]")


def why_foreign(headers: Mapping[str, str]) -> str:
    """Return why a request that changes something must be refused as not coming from this machine, or an empty string.

    Browsers name the page that a request comes from. A page elsewhere, or one whose host name was made to point to this
    machine, is refused even if it knows the token. `headers` ignores case, or has lower-case names.
    """
    host = headers.get("host") or ""
    host_without_port = host.rpartition(":")[0]
    if host_without_port not in _THIS_MACHINE and host not in _THIS_MACHINE:
        return f"requests must be sent to 127.0.0.1 or localhost, not to '{host}'"

    origin = headers.get("origin")
    # A reverse proxy replaces Host. The browser still says whether the request is from the page that the proxy served,
    # in a header that pages cannot set.
    if origin not in (None, f"http://{host}") and headers.get("sec-fetch-site") != "same-origin":
        return f"requests from pages of '{origin}' are refused"
    return ""
