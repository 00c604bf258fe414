"""With any kubeconfig, requests and forwarded ports reach the API server as the same caller as those of kubectl."""

import base64
import json
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
import yaml

from metisfl_driver.cluster.access import Cluster, ClusterError, RefusedError, connect
from metisfl_driver.cluster.connection.proxies import choose_proxy, server_address
from metisfl_driver.cluster.forwarding import ForwardingError
from tests.integration.operator.conftest import need
from tests.support import network_paths as paths
from tests.support.network_paths import INTERMEDIATE, KEY, REMOTE, ROOT, Server, certificate, id_token, serving

Json = dict[str, Any]

CALLER = "/api/caller"
PLUGIN_VERSION = "client.authentication.k8s.io/v1"
LOGIN = f"{paths.PROXY_USER}:{quote(paths.PROXY_PASSWORD, safe='')}"
TOKEN = {"token": "secret"}
ISSUED = {"clientCertificateData": certificate("issued"), "clientKeyData": KEY}
REMOTE_SERVER = {"server": f"https://{REMOTE}:6443"}


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def credential(status: Json) -> str:
    return json.dumps({"apiVersion": PLUGIN_VERSION, "kind": "ExecCredential", "status": status})


def plugin(script: str, **fields: Any) -> Json:
    usual = {"apiVersion": PLUGIN_VERSION, "interactiveMode": "IfAvailable", "command": "sh", "args": ["-c", script]}
    return {"exec": usual | fields}


def printing(status: Json) -> Json:
    return plugin('printf %s "$OUTPUT"', env=[{"name": "OUTPUT", "value": credential(status)}])


def oidc(expires_at: int, **config: str) -> Json:
    usual = {"client-id": "me", "idp-issuer-url": "https://<api>", "refresh-token": "first"}
    return {"auth-provider": {"name": "oidc", "config": {**usual, "id-token": id_token(expires_at), **config}}}


@dataclass
class Case:
    """A kubeconfig and its environment. In both, `<name>` stands for the address of one of the test's servers."""

    expected: Json | str
    """What the API server knows of the caller, or a part of the error message."""
    cluster: Json = field(default_factory=dict)
    user: Json = field(default_factory=lambda: TOKEN)
    variables: dict[str, str] = field(default_factory=dict)
    through: str = ""
    """The proxy that must be used."""


OWN_CERTIFICATE = {"client-certificate": "user.crt", "client-key": "user.key"}
ACCEPTED = {
    "an authority without a key usage": Case(TOKEN),
    "an authority that is not a root": Case(
        TOKEN, {"certificate-authority": None, "certificate-authority-data": encoded("# Größe\n" + INTERMEDIATE)}
    ),
    "an authority of the system": Case(TOKEN, {"certificate-authority": None}, variables={"SSL_CERT_FILE": "kube/ca"}),
    "no verification, on request": Case(TOKEN, {"certificate-authority": None, "insecure-skip-tls-verify": True}),
    "a server with a path": Case(TOKEN | {"prefix": "/k8s/c-1"}, {"server": "https://<api>/k8s/c-1/"}),
    "a certificate and a token": Case(TOKEN | {"certificate": "user"}, user=TOKEN | OWN_CERTIFICATE),
    "a certificate in the kubeconfig": Case(
        {"certificate": "inline"},
        user={"client-certificate-data": encoded(certificate("inline")), "client-key-data": encoded(KEY)},
    ),
    "a token file": Case({"token": "from-file"}, user={"tokenFile": "token"}),
    "a token file and a token": Case({"token": "from-file"}, user=TOKEN | {"tokenFile": "token"}),
    "a password": Case({"token": f"Basic {encoded('me:word')}"}, user={"username": "me", "password": "word"}),
    "impersonation": Case(
        TOKEN
        | {
            "as": [
                "impersonate-extra-a%2fb=c",
                "impersonate-group=one",
                "impersonate-group=two",
                "impersonate-uid=7",
                "impersonate-user=reader",
            ]
        },
        user=TOKEN | {"as": "reader", "as-uid": "7", "as-groups": ["one", "two"], "as-user-extra": {"a/b": ["c"]}},
    ),
    "a plug-in with a token and a certificate": Case(TOKEN | {"certificate": "issued"}, user=printing(TOKEN | ISSUED)),
    "a plug-in beside the kubeconfig, which runs in the current folder": Case(
        {"token": "in-current-folder"}, user=plugin("", command="./login", args=None, env=None)
    ),
    "a plug-in that is not needed": Case({"certificate": "user"}, user=OWN_CERTIFICATE | plugin("exit 1")),
    "an identity provider": Case({"token": id_token(2**32)}, user=oidc(2**32)),
    "an identity provider that renews the token": Case(
        {"token": id_token(2**32)}, user=oidc(1, **{"idp-certificate-authority-data": encoded(paths.STRICT_ROOT)})
    ),
    "a proxy with a password": Case(TOKEN, REMOTE_SERVER | {"proxy-url": f"http://{LOGIN}@<http>"}, through="http"),
    "a proxy with TLS": Case(TOKEN, REMOTE_SERVER | {"proxy-url": f"https://{LOGIN}@<https>"}, through="https"),
    "a SOCKS proxy": Case(TOKEN, REMOTE_SERVER | {"proxy-url": "socks5://<socks>"}, through="socks"),
    "a SOCKS proxy with a password, and another name in TLS": Case(
        {"certificate": "user"},
        {"server": "https://other.test", "tls-server-name": REMOTE, "proxy-url": f"socks5://{LOGIN}@<socks>"},
        OWN_CERTIFICATE,
        through="socks",
    ),
    "HTTPS_PROXY": Case(TOKEN, REMOTE_SERVER, variables={"HTTPS_PROXY": f"{LOGIN}@<http>"}, through="http"),
    "HTTPS_PROXY and a cluster on loopback": Case(TOKEN, variables={"HTTPS_PROXY": f"http://{LOGIN}@<http>"}),
    "proxy-url in spite of the environment": Case(
        TOKEN,
        REMOTE_SERVER | {"proxy-url": "socks5://<socks>"},
        variables={"HTTPS_PROXY": "http://<http>", "NO_PROXY": "*"},
        through="socks",
    ),
}
OTHER_AUTHORITY = {
    "certificate-authority": None,
    "certificate-authority-data": encoded(certificate("other", "other", is_authority=True)),
}
REFUSED = {
    "another authority": Case("certificate verify failed", OTHER_AUTHORITY, variables={"SSL_CERT_FILE": "kube/ca"}),
    "another authority behind a proxy": Case(
        "certificate verify failed", OTHER_AUTHORITY | REMOTE_SERVER | {"proxy-url": "socks5://<socks>"}
    ),
    "no authority": Case("certificate verify failed", {"certificate-authority": None}),
    "another name": Case("not valid for 'other.test'", {"tls-server-name": "other.test"}),
    "a missing authority": Case("nowhere cannot be read", {"certificate-authority": "nowhere"}),
    "a certificate without its key": Case("do not match", user={"client-certificate": "user.crt"}),
    "a wrong password for the proxy": Case(
        "through the proxy http://127.0.0.1:.*407; check the user name", {"proxy-url": "http://me:secret@<http>"}
    ),
    "an unknown kind of proxy": Case("proxy-url is not a valid URL", {"proxy-url": "ftp://me:secret@<http>"}),
    "a plug-in that fails": Case("'sh' has failed with status 3", user=plugin("exit 3")),
    "a plug-in that prints something else": Case("printed no ExecCredential", user=plugin("echo secret")),
    "a missing plug-in": Case("started: .*; ask Ann", user=plugin("", command="./none", installHint="ask Ann")),
    "an identity provider with an unknown authority": Case("certificate verify failed", user=oidc(1)),
}


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Server]]:
    folder = tmp_path_factory.mktemp("servers")
    with (
        serving(paths.Api, folder) as api,
        serving(paths.HttpProxy, None, api.server_port) as http,
        serving(paths.HttpProxy, folder, api.server_port) as https,
        serving(paths.SocksProxy, None, api.server_port) as socks,
    ):
        yield {"api": api, "http": http, "https": https, "socks": socks}


@dataclass
class Laptop:
    """A user whose kubeconfig is kube/config in the current folder."""

    servers: dict[str, Server]
    monkeypatch: pytest.MonkeyPatch

    def configure(self, case: Case) -> Json:
        """Write the kubeconfig of a case, set its variables, and forget what the servers have seen."""
        cluster = {"server": "https://<api>", "certificate-authority": "ca", **case.cluster}
        document = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "here",
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": case.user}],
            "contexts": [{"name": "here", "context": {"cluster": "c", "user": "u"}}],
        }
        text = self._with_addresses(json.dumps(document, indent="\t"))
        Path("kube/config").write_text(text)
        for name, value in case.variables.items():
            self.monkeypatch.setenv(name, self._with_addresses(value))
        for server in self.servers.values():
            server.seen.clear()
        return dict(json.loads(text))

    def _with_addresses(self, text: str) -> str:
        for name, server in self.servers.items():
            text = text.replace(f"<{name}>", f"127.0.0.1:{server.server_port}")
        return text

    def used_proxies(self) -> list[str]:
        return [name for name, server in self.servers.items() if server.seen and name != "api"]

    def kubectl(self, *options: str) -> Json | None:
        """Return what the API server knows of kubectl, or None if that fails."""
        done = subprocess.run([need("kubectl"), "get", "--raw", CALLER, *options], capture_output=True, input=b"")
        return None if done.returncode else dict(json.loads(done.stdout))

    def forward(self, cluster: Cluster) -> Json:
        """Exchange data through a forwarded port, and return what the API server knows of its caller."""
        with cluster.forward("pod", 8080) as connection:
            connection.sendall(b"ping")
            assert connection.recv(4) == b"ping"
        return dict(self.servers["api"].seen[-1])


@pytest.fixture
def laptop(servers: dict[str, Server], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Laptop:
    monkeypatch.chdir(tmp_path)
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("KUBECONFIG", "kube/config")
    Path("kube").mkdir()
    files = {"ca": ROOT, "user.crt": certificate("user"), "user.key": KEY, "token": "from-file\n"}
    for name, content in {**files, "login": "#!/bin/sh\ncat credential"}.items():
        Path("kube", name).write_text(content)
    Path("kube/login").chmod(0o700)
    Path("credential").write_text(credential({"token": "in-current-folder"}))
    servers["api"].expired.clear()
    return Laptop(servers, monkeypatch)


@pytest.mark.parametrize("case", ACCEPTED.values(), ids=ACCEPTED)
def test_the_caller_and_the_proxy_are_those_of_kubectl(laptop: Laptop, case: Case) -> None:
    calls = {
        "kubectl": laptop.kubectl,
        "request": lambda: connect(None, None).get(CALLER),
        "forwarded port": lambda: laptop.forward(connect(None, None)),
    }
    for name, call in calls.items():
        laptop.configure(case)
        assert call() == case.expected, name
        assert laptop.used_proxies() == ([case.through] if case.through else []), name


@pytest.mark.parametrize("case", REFUSED.values(), ids=REFUSED)
def test_what_kubectl_refuses_is_refused_without_showing_a_secret(laptop: Laptop, case: Case) -> None:
    laptop.configure(case)
    assert laptop.kubectl() is None
    for call in (lambda: connect(None, None).get(CALLER), lambda: connect(None, None).forward("pod", 8080)):
        with pytest.raises((ClusterError, ForwardingError), match=str(case.expected)) as caught:
            call()
        assert "secret" not in str(caught.value)
    assert laptop.servers["api"].seen == []


@pytest.mark.parametrize("user", [TOKEN, plugin("exit 1")], ids=["token", "plug-in"])
def test_a_request_without_tls_has_no_credentials_and_is_sent_to_the_proxy_itself(laptop: Laptop, user: Json) -> None:
    laptop.configure(Case({}, {"server": f"{REMOTE}:8080"}, user, {"http_proxy": f"http://{LOGIN}@<http>"}))
    assert connect(None, None).get(CALLER) == laptop.kubectl() == {"prefix": f"http://{REMOTE}:8080"}


def test_a_request_is_repeated_while_the_server_is_busy_but_not_for_ever(laptop: Laptop) -> None:
    laptop.configure(Case({}))
    api = laptop.servers["api"]
    cluster = connect(None, None)
    calls = [
        (laptop.kubectl, TOKEN),
        (lambda: cluster.get(CALLER), TOKEN),
        (lambda: cluster.create(CALLER, {}), TOKEN | {"body": "{}"}),
    ]
    for call, expected in calls:
        api.busy_for = 10
        assert call() == expected
    api.busy_for = 11
    with pytest.raises(RefusedError, match="try again later"):
        cluster.get(CALLER)


def test_yaml_is_read_as_by_kubectl(laptop: Laptop) -> None:
    document = laptop.configure(Case({}, user={"token": "="}))
    document["contexts"][0]["context"]["namespace"] = "2026-01-31"
    without_quotes = yaml.safe_dump(document).replace("'", "")
    Path("kube/config").write_text(f"---\n{without_quotes}---\n")
    cluster = connect(None, None)
    assert cluster.namespace == "2026-01-31"
    assert cluster.get(CALLER) == laptop.kubectl() == {"token": "="}


def test_the_first_of_several_files_wins_and_paths_start_at_their_own_file(laptop: Laptop) -> None:
    later = laptop.configure(Case({}))
    first = {
        "current-context": "mine",
        "users": [{"name": "u", "user": {"client-certificate": "kube/user.crt", "client-key": "kube/user.key"}}],
        "contexts": [{"name": "mine", "context": {"cluster": "c", "user": "u", "namespace": "lab"}}],
    }
    later["contexts"][0]["context"]["user"] = "other"
    later["users"].append({"name": "other", "user": TOKEN})
    Path("empty").touch()
    Path("first").write_text(yaml.safe_dump(first))
    Path("kube/config").write_text(yaml.safe_dump(later))
    laptop.monkeypatch.setenv("KUBECONFIG", "missing:empty::first:kube/config")
    cluster = connect(None, None)
    assert (cluster.context, cluster.namespace) == ("mine", "lab")
    assert cluster.get(CALLER) == laptop.kubectl() == {"certificate": "user"}
    assert connect("here", None).get(CALLER) == laptop.kubectl("--context=here") == TOKEN


def test_a_named_context_needs_no_current_one(laptop: Laptop) -> None:
    document = laptop.configure(Case({}))
    Path("kube/config").write_text(json.dumps(document | {"current-context": ""}))
    assert connect("here", None).get(CALLER) == laptop.kubectl("--context=here") == TOKEN
    with pytest.raises(ClusterError, match=r"no current context \(its contexts are: here\)"):
        connect(None, None)


@pytest.mark.parametrize("text", ["users:\n- user: {token: secret\n", "users: {token: secret}", "secret"])
def test_a_damaged_kubeconfig_is_named_but_not_quoted(laptop: Laptop, text: str) -> None:
    Path("kube/config").write_text(text)
    with pytest.raises(ClusterError, match="kube/config is not") as caught:
        connect(None, None)
    assert "secret" not in str(caught.value)


def test_a_plugin_is_told_what_kubectl_tells_it(laptop: Laptop) -> None:
    extension = {"name": "client.authentication.k8s.io/exec", "extension": {"audience": "lab"}}
    user = plugin("echo $KUBERNETES_EXEC_INFO >> told; cat credential", provideClusterInfo=True)
    user["exec"]["interactiveMode"] = "Never"
    laptop.configure(Case({}, {"tls-server-name": REMOTE, "extensions": [extension]}, user))
    laptop.kubectl()
    connect(None, None)
    by_kubectl, by_us = map(json.loads, Path("told").read_text().splitlines())
    assert by_us == by_kubectl


def issue(name: str, expiry: str = "2999-01-01T00:00:00Z") -> None:
    """Let the plug-in return a certificate with this name from now on."""
    status = {"clientCertificateData": certificate(name), "clientKeyData": KEY, "expirationTimestamp": expiry}
    Path("credential").write_text(credential(status))


@pytest.fixture
def renewing(laptop: Laptop) -> Laptop:
    """A user whose plug-in returns certificates, and adds a line to the file `runs` each time."""
    laptop.configure(Case({}, user=plugin("echo >> runs; cat credential")))
    issue("first")
    return laptop


def runs() -> int:
    return len(Path("runs").read_text())


def test_every_kind_of_call_gets_a_new_certificate_after_a_refusal(renewing: Laptop) -> None:
    cluster = connect(None, None)
    expired = renewing.servers["api"].expired
    expired.add("first")

    def stream() -> Any:
        with cluster.stream(CALLER, {"follow": "true"}) as response:
            return json.loads(next(response.lines()))

    def create() -> Any:
        caller = cluster.create(CALLER, {})
        assert caller.pop("body") == "{}"
        return caller

    for number, call in enumerate([lambda: cluster.get(CALLER), stream, create, lambda: renewing.forward(cluster)]):
        issue(f"number-{number}")
        assert call() == call() == {"certificate": f"number-{number}"}
        assert runs() == number + 2
        expired.add(f"number-{number}")


def test_a_certificate_is_replaced_when_it_expires(renewing: Laptop) -> None:
    issue("first", expiry="2001-01-01T00:00:00Z")
    cluster = connect(None, None)
    issue("second")
    assert cluster.get(CALLER) == {"certificate": "second"}
    assert len(renewing.servers["api"].seen) == 1


def test_credentials_are_renewed_once_and_not_for_the_token_of_a_controller(renewing: Laptop) -> None:
    cluster = connect(None, None)
    with pytest.raises(RefusedError, match="token is missing"):
        cluster.get("/api/v1/services/controller/proxy/without-token")
    assert runs() == 1
    renewing.servers["api"].expired.add("first")
    with pytest.raises(RefusedError, match="Unauthorized"):
        cluster.get(CALLER)
    assert runs() == 2
    Path("credential").unlink()
    with pytest.raises(ClusterError, match="context 'here' cannot be renewed: the credential plug-in 'sh' has failed"):
        cluster.get(CALLER)


def test_a_new_login_is_used_but_not_a_new_current_context(laptop: Laptop) -> None:
    document = laptop.configure(Case({}))
    cluster = connect(None, None)
    laptop.servers["api"].expired.add("secret")
    document["users"] = [{"name": "u", "user": {"token": "new"}}, {"name": "admin", "user": {"token": "admin"}}]
    document["contexts"].append({"name": "other", "context": {"cluster": "c", "user": "admin"}})
    Path("kube/config").write_text(json.dumps(document | {"current-context": "other"}))
    assert cluster.get(CALLER) == {"token": "new"}


def test_the_tokens_of_an_identity_provider_are_saved_for_kubectl(laptop: Laptop) -> None:
    expected = laptop.configure(ACCEPTED["an identity provider that renews the token"])
    expected["users"][0]["user"]["auth-provider"]["config"] |= {
        "id-token": id_token(2**32),
        "refresh-token": "after-first",
    }
    Path("kube/config").write_text(yaml.safe_dump(json.loads(Path("kube/config").read_text())))
    connect(None, None)
    assert yaml.safe_load(Path("kube/config").read_text()) == expected
    assert laptop.kubectl() == {"token": id_token(2**32)}


@pytest.mark.parametrize(
    ("server", "exceptions", "is_direct"),
    [
        ("localhost:6443", "", True),
        ("127.0.0.2", "", True),
        ("[::1]:6443", "", True),
        ("api.example.org", "", False),
        ("api.example.org", "*", True),
        ("api.example.org", "other.org, EXAMPLE.org", True),
        ("api.example.org", "*.example.org", True),
        ("example.org", ".example.org", False),
        ("badexample.org", "example.org", False),
        ("example.org", "example.org:443", True),
        ("example.org:6443", "example.org:443", False),
        ("192.0.2.7:6443", "example.org,192.0.2.0/24", True),
        ("192.0.2.7", "192.0.2.8,2.7", False),
        ("[2001:db8::7]:6443", "[2001:db8::7]:6443", True),
    ],
)
def test_no_proxy_is_read_as_in_go(server: str, exceptions: str, is_direct: bool) -> None:
    environment = {"https_proxy": "proxy:3128", "no_proxy": exceptions}
    assert (choose_proxy(server_address(f"https://{server}"), "", environment) is None) == is_direct
