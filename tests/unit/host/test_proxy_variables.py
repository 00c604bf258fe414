"""Which proxy the environment names for a server."""

import pytest

from metisfl.host.proxies import ignored_by_grpc, proxy_for


@pytest.mark.parametrize(
    ("no_proxy", "host", "direct"),
    [
        ("", "a.example", False),
        ("*", "a.example", True),
        ("b.example, A.example", "store.a.example", True),
        (".a.example", "a.example", True),
        ("*.a.example", "store.a.example", True),
        ("a.example", "data.example", False),
        ("a.example:443", "a.example", True),
        ("a.example:80", "a.example", False),
        ("10.0.0.0/8,fd00::/8", "10.1.2.3", True),
        ("10.0.0.0/8,fd00::/8", "fd00::1", True),
        ("10.0.0.0/8,fd00::/8", "192.0.2.1", False),
        ("[::1]:443", "[::1]", True),
    ],
)
def test_no_proxy_exempts_the_servers_that_it_lists(no_proxy, host, direct):
    found = proxy_for("https", host, 443, {"HTTPS_PROXY": "proxy:3128", "no_proxy": no_proxy})
    assert found == (None if direct else "http://proxy:3128")


@pytest.mark.parametrize("other", [{"https_proxy": "proxy:3128"}, {"NO_PROXY": "a.example"}, {"HTTPS_PROXY": ""}])
def test_there_is_no_warning_if_grpc_connects_as_intended(other):
    assert ignored_by_grpc("a.example:443", {"HTTPS_PROXY": "proxy:3128"} | other) is None
