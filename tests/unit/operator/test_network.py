"""NetworkPolicies as rendered, judged by what they would let through."""

from collections.abc import Callable
from typing import Any

import pytest

from metisfl.settings import SettingsError
from metisfl.spec import Federation
from metisfl_operator.names import labels
from metisfl_operator.resources.metadata import Owner
from metisfl_operator.resources.network import network_policies
from metisfl_operator.settings import NetworkSettings, Settings
from tests.unit.operator.traffic import CONTROLLER, LEARNER, allows

Build = Callable[..., Federation]

OPERATOR = {"app.kubernetes.io/name": "metisfl-operator"}
PROMETHEUS = {"app.kubernetes.io/name": "prometheus"}
OTHER_FEDERATION, OTHER_CONTROLLER = labels("other", "learner", "a"), labels("other", "controller")
GRPC, HTTP = 50051, 8080


@pytest.fixture
def policies(federation: Build, owner: Owner) -> Callable[..., list[dict[str, Any]]]:
    def build(settings: NetworkSettings | None = None, **spec: Any) -> list[dict[str, Any]]:
        chosen = settings or NetworkSettings(http_from=({"podSelector": {"matchLabels": PROMETHEUS}},))
        return network_policies(owner, federation(**spec), chosen)

    return build


@pytest.mark.parametrize(
    ("peer", "port", "let_in"),
    [
        (LEARNER, GRPC, True),
        (LEARNER, HTTP, False),
        (OPERATOR, HTTP, True),
        (OPERATOR, GRPC, False),
        (PROMETHEUS, HTTP, True),
        (PROMETHEUS, GRPC, False),
        (OTHER_FEDERATION, GRPC, False),
        (OTHER_CONTROLLER, HTTP, True),  # it may begin with this federation's model
        (OTHER_CONTROLLER, GRPC, False),
        ({}, HTTP, False),
    ],
)
def test_who_reaches_the_controller(policies: Any, peer: dict[str, str], port: int, let_in: bool) -> None:
    assert allows(policies(), "ingress", CONTROLLER, peer, port) is let_in


def test_nobody_reaches_a_learner(policies: Any) -> None:
    for peer in (CONTROLLER, LEARNER, OPERATOR, {}):
        assert not allows(policies(), "ingress", LEARNER, peer, GRPC)


def test_learners_from_outside_may_come_from_anywhere_but_only_to_the_grpc_port(policies: Any) -> None:
    groups = [{"name": "a"}, {"name": "hospital", "external": True, "maxLearners": 2}]
    made = policies(learnerGroups=groups)
    assert allows(made, "ingress", CONTROLLER, {}, GRPC)
    assert not allows(made, "ingress", CONTROLLER, {}, HTTP)


def test_the_controller_connects_to_dns_alone_unless_it_has_an_output(policies: Any) -> None:
    assert allows(policies(), "egress", CONTROLLER, {}, 53)
    on_openshift = policies(NetworkSettings.parse('{"dnsPorts": [5353], "learnerEgress": []}'))
    for pod in (CONTROLLER, LEARNER):
        assert allows(on_openshift, "egress", pod, {}, 5353)
        assert not allows(on_openshift, "egress", pod, {}, 53)
    assert not allows(policies(), "egress", CONTROLLER, {}, 443)
    assert allows(policies(output={"url": "s3://models"}), "egress", CONTROLLER, {}, 443)
    assert not allows(policies(output={"url": "file:///models"}), "egress", CONTROLLER, {}, 443)
    more = NetworkSettings(controller_egress=({"ports": [{"port": 3128}]},))
    assert allows(policies(more), "egress", CONTROLLER, {}, 3128)


@pytest.mark.parametrize(
    ("server", "port"),
    [("http://store", 80), ("http://store:9000", 9000), ("https://[fd00::1]:9000", 9000), ("https://store:99999", 443)],
)
def test_only_the_port_of_the_initial_models_url_is_opened(policies: Any, server: str, port: int) -> None:
    found = policies(initialModel={"from": "Url", "url": f"{server}/base.safetensors", "sha256": "0" * 64})
    assert [each for each in (80, 443, 9000) if allows(found, "egress", CONTROLLER, {}, each)] == [port]


def test_the_controller_reaches_what_its_initial_model_comes_from(policies: Any) -> None:
    file = {"url": "https://example.org/base.safetensors", "sha256": "0" * 64}
    assert allows(policies(initialModel={"from": "Url", **file}), "egress", CONTROLLER, {}, 443)
    earlier = policies(initialModel={"from": "Federation", "federation": "other"})
    assert allows(earlier, "egress", CONTROLLER, OTHER_CONTROLLER, HTTP)
    assert not allows(earlier, "egress", CONTROLLER, OTHER_FEDERATION, HTTP)
    assert not allows(policies(), "egress", CONTROLLER, OTHER_CONTROLLER, HTTP)


@pytest.mark.parametrize(
    ("url", "server", "port", "allowed"),
    [
        ("gs://models", "169.254.169.252", 988, True),  # GKE
        ("gs://models", "169.254.169.254", 80, True),  # GKE with Dataplane V2
        ("s3://models", "169.254.170.23", 80, True),  # EKS Pod Identity
        ("s3://models", "fd00:ec2::23", 80, True),
        ("s3a://models", "169.254.170.23", 80, True),
        ("s3://models", "169.254.169.254", 80, False),  # the node's own credentials
        ("gs://models", "10.0.0.1", 80, False),
        ("az://models", "169.254.169.254", 80, False),
    ],
)
def test_the_controller_reaches_what_hands_out_the_credentials_of_its_service_account(
    policies: Any, url: str, server: str, port: int, allowed: bool
) -> None:
    assert allows(policies(output={"url": url}), "egress", CONTROLLER, {}, port, server) is allowed
    assert not allows(policies(), "egress", CONTROLLER, {}, port, server)


def test_learners_are_held_back_only_when_asked(policies: Any) -> None:
    assert allows(policies(), "egress", LEARNER, {}, 443)
    held = policies(NetworkSettings(learner_egress=({"ports": [{"port": 5432}]},)))
    assert not allows(held, "egress", LEARNER, {}, 443)
    assert not allows(held, "egress", LEARNER, CONTROLLER, HTTP)
    assert allows(held, "egress", LEARNER, CONTROLLER, GRPC)
    assert allows(held, "egress", LEARNER, {}, 53)
    assert allows(held, "egress", LEARNER, {}, 5432)


@pytest.mark.parametrize("text", ["[]", "{", '{"httpFrom": 3}', '{"from": []}', '{"httpFrom": ["x"]}'])
def test_settings_that_are_wrong_are_refused_by_name(text: str) -> None:
    with pytest.raises(SettingsError, match="METISFL_NETWORK_POLICIES"):
        NetworkSettings.parse(text)


def test_no_settings_mean_no_policies() -> None:
    images = {"METISFL_CONTROLLER_IMAGE": "c", "METISFL_LEARNER_IMAGE": "l"}
    assert Settings.from_environment(images).network is None
    assert Settings.from_environment({**images, "METISFL_NETWORK_POLICIES": "{}"}).network == NetworkSettings()
