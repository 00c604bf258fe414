"""What the controller's pod needs for spec.tracking."""

import pytest

from metisfl_operator.resources.controller import controller_set
from metisfl_operator.resources.network import network_policies
from metisfl_operator.settings import NetworkSettings
from tests.unit.operator.traffic import CONTROLLER, allows


@pytest.mark.parametrize(("url", "port"), [("http://mlflow.mlops:5000", 5000), ("https://example.org/mlflow/", 443)])
def test_the_controller_may_connect_to_the_port_of_mlflow(owner, federation, url, port):
    policies = network_policies(owner, federation(tracking={"mlflow": {"url": url}}), NetworkSettings())
    assert [each for each in (80, 443, 5000) if allows(policies, "egress", CONTROLLER, {}, each)] == [port]


def test_the_controller_gets_the_secret_of_mlflow_beside_that_of_the_output(owner, federation, settings):
    tracking = {"mlflow": {"url": "http://mlflow", "secretRef": {"name": "mlflow"}}}
    made = federation(tracking=tracking, output={"url": "s3://models", "secretRef": {"name": "s3"}})
    (container,) = controller_set(owner, made, settings, 1)["spec"]["template"]["spec"]["containers"]
    assert container["envFrom"] == [{"secretRef": {"name": "s3"}}, {"secretRef": {"name": "mlflow"}}]
