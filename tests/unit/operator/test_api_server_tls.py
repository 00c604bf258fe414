"""Both of the operator's clients verify the API server as kubectl does."""

import base64
import json
from contextlib import suppress

import httpx
import kopf
import pytest

from metisfl_operator.api_server.kube import KubeClient, KubeError
from metisfl_operator.main import login
from tests.support.network_paths import KEY, ROOT, Api, certificate, serving


def encoded(text):
    return base64.b64encode(text.encode()).decode()


WITHOUT_KEY_USAGE = {"certificate-authority-data": encoded(ROOT)}
ANOTHER_AUTHORITY = {"certificate-authority-data": encoded(certificate("other", "other", is_authority=True))}


def call_as_kopf():
    connection = login(settings=kopf.OperatorSettings())
    with suppress(httpx.ConnectError):
        httpx.get(f"{connection.server}/api/v1", verify=connection.as_ssl_context(), trust_env=False)


def call_as_reconciler():
    with suppress(KubeError):
        KubeClient.connect().get("Pod", "team", "pod")


@pytest.mark.filterwarnings("ignore::urllib3.exceptions.InsecureRequestWarning")
@pytest.mark.parametrize("call", [call_as_kopf, call_as_reconciler])
@pytest.mark.parametrize(
    ("host", "trust", "is_accepted"),
    [
        ("127.0.0.1", WITHOUT_KEY_USAGE, True),
        ("127.0.0.1", {"insecure-skip-tls-verify": True}, True),
        ("127.0.0.1", ANOTHER_AUTHORITY, False),
        ("127.0.0.1", {}, False),
        ("localhost", WITHOUT_KEY_USAGE, False),
    ],
    ids=["no key usage", "not verified", "another authority", "the system's authorities", "another name"],
)
def test_which_servers_are_accepted(call, host, trust, is_accepted, tmp_path, monkeypatch):
    user = {"client-certificate-data": encoded(certificate("operator")), "client-key-data": encoded(KEY)}
    file = tmp_path / "kubeconfig"
    # The tests may run in a pod.
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    monkeypatch.setattr(kopf, "login_with_service_account", lambda **_: None)
    monkeypatch.setenv("KUBECONFIG", str(file))
    monkeypatch.setattr("kubernetes.config.kube_config.KUBE_CONFIG_DEFAULT_LOCATION", str(file))
    with serving(Api, tmp_path) as server:
        kubeconfig = {
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": {"server": f"https://{host}:{server.server_port}", **trust}}],
            "users": [{"name": "test", "user": user}],
        }
        file.write_text(json.dumps(kubeconfig))
        call()
    assert server.seen == ([{"certificate": "operator"}] if is_accepted else [])
