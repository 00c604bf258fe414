"""`spec.controller.expose`: how learners outside of the cluster reach the controller."""

from enum import StrEnum
from typing import Annotated

from pydantic import Field, StringConstraints

from metisfl.spec.conditions import Json, equals, has, one_of
from metisfl.spec.constraint import Constraint, require
from metisfl.spec.fields import ObjectName, SpecModel
from metisfl.spec.members import only_for

HOST_PATTERN = r"^[A-Za-z0-9]([A-Za-z0-9.:-]*[A-Za-z0-9])?$"
CIDR_PATTERN = r"^[0-9A-Fa-f.:]+/[0-9]{1,3}$"

Host = Annotated[str, StringConstraints(pattern=HOST_PATTERN, min_length=1, max_length=253)]
Port = Annotated[int, Field(ge=1, le=65_535)]
Annotations = Annotated[
    dict[
        Annotated[str, StringConstraints(min_length=1, max_length=317)],
        Annotated[str, StringConstraints(max_length=4096)],
    ],
    Field(max_length=64),
]
Cidr = Annotated[str, StringConstraints(pattern=CIDR_PATTERN, max_length=49)]


class ExposeType(StrEnum):
    CLUSTER_IP = "ClusterIP"
    NODE_PORT = "NodePort"
    LOAD_BALANCER = "LoadBalancer"
    INGRESS = "Ingress"
    GATEWAY = "Gateway"


class GatewayRef(SpecModel):
    """The Gateway (gateway.networking.k8s.io) whose TLS passthrough listener accepts the learners' connections."""

    name: ObjectName
    """Name of the Gateway."""

    namespace: ObjectName | None = None
    """Namespace of the Gateway. By default, the federation's namespace."""

    section_name: ObjectName | None = None
    """Name of a listener of the Gateway. By default, every listener that matches."""


class ExposeSpec(SpecModel):
    """How learners outside of the cluster reach the controller's gRPC port. The REST API is never exposed."""

    type: ExposeType = ExposeType.CLUSTER_IP
    """ClusterIP: the operator does not expose the controller; set host if you route traffic to it yourself. NodePort,
    LoadBalancer: exposed by a Service. Ingress, Gateway: exposed by TLS passthrough, which routes by the server name
    that learners send (SNI)."""

    host: Host | None = None
    """Host name or IP address that sites connect to: that of a node, the load balancer, the ingress or the gateway. For
    LoadBalancer, by default the address that it is assigned."""

    port: Port | None = None
    """Port that sites connect to. By default, the node port for NodePort, 443 for Ingress and Gateway, and 50051 for
    the others."""

    node_port: Port | None = None
    """Node port of the Service, for types NodePort and LoadBalancer. By default, the cluster chooses one."""

    annotations: Annotations = {}
    """Annotations for the Service, Ingress or TLSRoute that the operator creates. They are read by the load balancer,
    ingress or gateway implementation."""

    load_balancer_source_ranges: Annotated[list[Cidr], Field(max_length=64)] = []
    """CIDR ranges that may connect to the LoadBalancer, if it supports this. By default, all."""

    ingress_class_name: ObjectName | None = None
    """IngressClass, for type Ingress. By default, the cluster's default class."""

    gateway: GatewayRef | None = None


def _source_ranges_need_load_balancer(expose: Json) -> bool:
    return expose.get("type") == "LoadBalancer" or not expose.get("loadBalancerSourceRanges")


_PATH = ("spec", "controller", "expose")

CONSTRAINTS: tuple[Constraint, ...] = (
    require(
        one_of("type", ("NodePort", "Ingress", "Gateway")).implies(has("host")),
        "types NodePort, Ingress and Gateway require host, the address that sites connect to",
        _PATH,
    ),
    only_for(
        _PATH,
        {"gateway": ExposeType.GATEWAY},
        "gateway is required for type Gateway, and not allowed for other types",
        required=True,
    ),
    only_for(_PATH, {"ingressClassName": ExposeType.INGRESS}, "ingressClassName is for type Ingress only"),
    only_for(
        _PATH,
        {"nodePort": (ExposeType.NODE_PORT, ExposeType.LOAD_BALANCER)},
        "nodePort is for types NodePort and LoadBalancer only",
    ),
    Constraint(
        path=_PATH,
        message="loadBalancerSourceRanges is for type LoadBalancer only",
        holds=_source_ranges_need_load_balancer,
        cel="self.type == 'LoadBalancer' || !has(self.loadBalancerSourceRanges) || "
        "size(self.loadBalancerSourceRanges) == 0",
    ),
    require(
        ~(one_of("controller.expose.type", ("Ingress", "Gateway")) & equals("security.tls.mode", "Disabled")),
        "if controller.expose.type is Ingress or Gateway, security.tls.mode must not be Disabled: these types route "
        "by the TLS server name",
    ),
)
