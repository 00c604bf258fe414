"""`metisfl model get` against an API server that answers as Kubernetes does."""

import json
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import Result

from metisfl_driver.cluster import waking
from tests.support.scripted_api_server import Answer, ApiServer, federation, status
from tests.unit.cli.model_files import MODEL, OBJECT, PROXY, model

pytestmark = pytest.mark.extended


@pytest.fixture
def get(metisfl: Callable[..., Result], tmp_path: Path) -> Callable[..., Result]:
    return lambda *options: metisfl("model", "get", "digits", "-o", str(tmp_path / "model"), *options)


def test_the_result_is_fetched_through_the_service_proxy(
    server: ApiServer, get: Callable[..., Result], tmp_path: Path
) -> None:
    server.answers = {OBJECT.format("lab"): federation(), PROXY.format("lab", "result"): model()}
    result = get()
    assert result.exit_code == 0, result.output
    assert (tmp_path / "model").read_bytes() == MODEL
    assert result.output == f"{tmp_path / 'model'}: 439.5 KiB\n"
    assert PROXY.format("lab", "result") in server.asked, "colons and slashes go over the wire as they are"


@pytest.mark.parametrize(
    ("options", "namespace"), [(["-n", "else"], "else"), (["--context", "plain"], "default"), ([], "lab")]
)
def test_namespace_and_context_can_be_chosen(
    server: ApiServer, get: Callable[..., Result], options: list[str], namespace: str
) -> None:
    server.answers = {OBJECT.format(namespace): federation(), PROXY.format(namespace, "result"): model()}
    assert get(*options).exit_code == 0


@pytest.mark.parametrize(("version", "path"), [("7", "7"), ("best", "best"), ("final", "latest")])
def test_a_version_can_be_chosen(server: ApiServer, get: Callable[..., Result], version: str, path: str) -> None:
    server.answers = {OBJECT.format("lab"): federation(), PROXY.format("lab", path): model()}
    assert get("--version", version).exit_code == 0


def test_a_damaged_model_is_not_kept(server: ApiServer, get: Callable[..., Result], tmp_path: Path) -> None:
    server.answers = {OBJECT.format("lab"): federation(), PROXY.format("lab", "result"): model("00" * 32)}
    result = get()
    assert result.exit_code == 1
    assert "arrived damaged" in result.output
    assert not (tmp_path / "model").exists()


NOT_FOUND = status(404, 'federations.metisfl.dev "digits" not found')
NO_SERVICE = status(404, 'services "digits-controller" not found')
NO_ENDPOINTS = status(503, 'no endpoints available for service "digits-controller"')
BLOCKED = status(503, "error trying to reach service: dial tcp 192.0.2.7:8080: i/o timeout")
SERVING = federation(ControllerAvailable=("True", "Serving", ""))
STARTING = federation(ControllerAvailable=("False", "PodNotReady", "the image cannot be pulled"))
COMPLETE = federation(Complete=("True", "MaxRoundsReached", ""), ControllerAvailable=("False", "Removed", ""))
LOST = federation(Complete=("True", "MaxRoundsReached", ""), ControllerAvailable=("False", "StateLost", "it is lost"))


@pytest.mark.parametrize(
    ("answers", "expected"),
    [
        ({}, "MetisFL is not installed in the cluster of context 'here'"),
        (
            {"object": NOT_FOUND},
            "there is no Federation 'digits' in namespace 'lab' (context 'here'); choose another namespace with -n",
        ),
        ({"object": status(403, "you shall not read")}, "cannot be read: you shall not read"),
        (
            {"object": STARTING, "proxy": NO_ENDPOINTS},
            "the controller of 'digits' is not ready (ControllerAvailable is False: PodNotReady: the image cannot be "
            "pulled): no endpoints available",
        ),
        ({"object": SERVING, "proxy": BLOCKED}, "Ask for permission to get and create pods/portforward"),
        ({"object": LOST, "proxy": model()}, "it is lost"),
        ({"object": STARTING, "proxy": BLOCKED}, "the controller of 'digits' is not ready"),
        ({"object": federation(), "proxy": NO_SERVICE}, "not ready (no status yet: is the operator running?)"),
        ({"object": COMPLETE, "proxy": NO_SERVICE}, "the controller of 'digits' is not ready (Complete"),
        (
            {"object": COMPLETE, "proxy": (404, {}, b'{"detail": "version 7 is not stored; stored versions: 8, 9"}')},
            "has no such model: version 7 is not stored; stored versions: 8, 9",
        ),
        (
            {"object": COMPLETE, "proxy": status(403, "services/proxy is forbidden")},
            "and so did the API server's proxy (services/proxy is forbidden)",
        ),
    ],
)
def test_what_is_wrong_is_told_in_one_sentence(
    server: ApiServer, get: Callable[..., Result], answers: dict[str, Answer], expected: str
) -> None:
    paths = {"object": OBJECT.format("lab"), "proxy": PROXY.format("lab", "result")}
    server.answers = {paths[name]: answer for name, answer in answers.items()}
    result = get()
    assert result.exit_code == 1
    assert expected in result.output


@pytest.mark.parametrize(
    ("metadata", "advice"),
    [
        ({}, "create it again with spec.controller.storage.existingClaim: digits-controller"),
        ({"ownerReferences": [{"kind": "Federation"}]}, "choose another namespace"),
        ({"deletionTimestamp": "2026-01-01T00:00:00Z"}, "choose another namespace"),
    ],
)
def test_the_kept_volume_of_a_deleted_federation_is_named(
    server: ApiServer, get: Callable[..., Result], metadata: dict[str, object], advice: str
) -> None:
    claim = 200, {"Content-Type": "application/json"}, json.dumps({"metadata": metadata}).encode()
    server.answers = {
        OBJECT.format("lab"): NOT_FOUND,
        "/api/v1/namespaces/lab/persistentvolumeclaims/digits-controller": claim,
    }
    result = get()
    assert result.exit_code == 1
    assert advice in result.output


EXPIRED = federation(Complete=("True", "MaxRoundsReached", ""), ControllerAvailable=("False", "Expired", ""))


def test_an_expired_controller_is_started_again(
    server: ApiServer, get: Callable[..., Result], monkeypatch: pytest.MonkeyPatch
) -> None:
    def start(_: float) -> None:
        assert b"metisfl.dev/controller-requested-at" in server.patched[0][1]
        server.answers = {OBJECT.format("lab"): SERVING, PROXY.format("lab", "result"): model()}

    server.answers = {OBJECT.format("lab"): EXPIRED}
    monkeypatch.setattr(waking, "time", SimpleNamespace(sleep=start, monotonic=lambda: 0))
    result = get()
    assert result.exit_code == 0, result.output
    assert "waiting for the controller of 'digits' to start again" in result.output


@pytest.mark.parametrize(
    ("may_patch", "expected"), [(True, "again; check that it runs"), (False, "cannot be started again")]
)
def test_an_expired_controller_that_does_not_start_is_explained(
    server: ApiServer, get: Callable[..., Result], monkeypatch: pytest.MonkeyPatch, may_patch: bool, expected: str
) -> None:
    server.answers = {OBJECT.format("lab"): EXPIRED}
    server.refused = {} if may_patch else {OBJECT.format("lab"): status(403, "forbidden")}
    monkeypatch.setattr(waking, "OPERATOR_SECONDS", 0)
    assert expected in get().output


def test_an_unknown_context_is_told_with_those_there_are(get: Callable[..., Result]) -> None:
    result = get("--context", "nowhere")
    assert result.exit_code == 1
    assert "the kubeconfig has no context 'nowhere'; it has: here, plain" in result.output


def test_without_a_kubeconfig_the_way_to_one_is_told(
    get: Callable[..., Result], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KUBECONFIG", "/does/not/exist")
    result = get()
    assert result.exit_code == 1
    assert "set KUBECONFIG or choose a --context" in result.output


def test_a_cluster_that_is_down_is_told_as_such(server: ApiServer, get: Callable[..., Result]) -> None:
    server.http.server_close()
    result = get()
    assert result.exit_code == 1
    assert "the cluster of context 'here' cannot be reached" in result.output
