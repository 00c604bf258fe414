"""The Service through which learners and users reach the controller inside of the cluster."""

from __future__ import annotations

from metisfl_operator import names
from metisfl_operator.resources.metadata import Manifest, Owner, metadata


def grpc_port(*, tls: bool, **fields: int) -> Manifest:
    """Service meshes treat a port named grpc as unencrypted, and may inspect its traffic, unless appProtocol is set."""
    protocol = "tls" if tls else "grpc"
    port = {"name": "grpc", "port": names.GRPC_PORT, "targetPort": "grpc", "protocol": "TCP", "appProtocol": protocol}
    return port | fields


def controller_service(owner: Owner, *, tls: bool, before_ready: bool = True) -> Manifest:
    """`before_ready`: the Service leads to the pod as soon as that has an address. There is no other pod to choose, and
    learners then wait neither for a probe nor for the nodes to learn of its result."""
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(owner, names.controller_name(owner.name), names.labels(owner.name, names.CONTROLLER)),
        "spec": {
            "type": "ClusterIP",
            "selector": names.selector_labels(owner.name, names.CONTROLLER),
            **({"publishNotReadyAddresses": True} if before_ready else {}),
            "ports": [
                grpc_port(tls=tls),
                {"name": "http", "port": names.HTTP_PORT, "targetPort": "http", "protocol": "TCP"},
            ],
        },
    }
