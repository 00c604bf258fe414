"""The Service through which learners and users reach the controller inside of the cluster."""

from metisfl_operator import names
from metisfl_operator.resources.metadata import Manifest, Owner, metadata


def grpc_port(*, tls: bool, **fields: int) -> Manifest:
    """Return a Service's gRPC port. Without appProtocol, service meshes may inspect it as unencrypted traffic."""
    protocol = "tls" if tls else "grpc"
    port = {"name": "grpc", "port": names.GRPC_PORT, "targetPort": "grpc", "protocol": "TCP", "appProtocol": protocol}
    return port | fields


def controller_service(owner: Owner, *, tls: bool) -> Manifest:
    """Return the controller's Service for the cluster.

    It leads to the pod as soon as that has an address. There is no other pod to choose, and learners then wait
    neither for a probe nor for the nodes to learn of its result.
    """
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(owner, names.controller_name(owner.name), names.labels(owner.name, names.CONTROLLER)),
        "spec": {
            "type": "ClusterIP",
            "selector": names.selector_labels(owner.name, names.CONTROLLER),
            "publishNotReadyAddresses": True,
            "ports": [
                grpc_port(tls=tls),
                {"name": "http", "port": names.HTTP_PORT, "targetPort": "http", "protocol": "TCP"},
            ],
        },
    }
