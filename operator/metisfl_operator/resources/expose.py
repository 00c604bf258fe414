"""Exposes the controller to learners outside of the cluster: with a Service, an Ingress or a TLSRoute.

Ingress and TLSRoute pass TLS through, and route by the server name that learners send. This name is unique for each
federation (`metisfl.tls.names`), so any number of federations can share one address and port.
"""

from metisfl.spec import Federation
from metisfl.spec.expose import ExposeSpec, ExposeType
from metisfl_operator import names
from metisfl_operator.resources.metadata import Manifest, Owner, metadata
from metisfl_operator.resources.service import grpc_port

TLS_PORT = 443
# Without these, ingress-nginx would terminate TLS. Other controllers ignore them.
_NGINX = {
    "nginx.ingress.kubernetes.io/ssl-passthrough": "true",
    "nginx.ingress.kubernetes.io/backend-protocol": "GRPCS",
}


def exposure(owner: Owner, federation: Federation) -> list[Manifest]:
    """Return the Service, Ingress or TLSRoute that `controller.expose` asks for. The list is empty for ClusterIP."""
    expose = federation.spec.controller.expose
    match expose.type:
        case ExposeType.NODE_PORT | ExposeType.LOAD_BALANCER:
            return [_service(owner, expose, tls=federation.spec.security.tls.enabled)]
        case ExposeType.INGRESS:
            return [_ingress(owner, expose, federation.spec.security.tls.server_names(owner.identity))]
        case ExposeType.GATEWAY:
            return [_tls_route(owner, expose, federation.spec.security.tls.server_names(owner.identity))]
        case ExposeType.CLUSTER_IP:
            return []


def exposed(federation: Federation, service: Manifest | None) -> str | None:
    """Return the host:port that sites connect to, or None if there is no address yet.

    `service` is the exposing Service, as observed.
    """
    expose = federation.spec.controller.expose
    host = expose.host
    port = expose.port
    match expose.type:
        case ExposeType.NODE_PORT:
            port = port or _node_port(service)
        case ExposeType.LOAD_BALANCER:
            host = host or _load_balancer_address(service)
            port = port or names.GRPC_PORT
        case ExposeType.INGRESS | ExposeType.GATEWAY:
            port = port or TLS_PORT
        case ExposeType.CLUSTER_IP:
            port = port or names.GRPC_PORT
    if host is None or port is None:
        return None
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _service(owner: Owner, expose: ExposeSpec, *, tls: bool) -> Manifest:
    """Return the Service through which sites reach the gRPC port.

    It does not expose the REST API. It is separate from the Service for the cluster, so that the address of that one
    never changes.
    """
    node_port = {} if expose.node_port is None else {"nodePort": expose.node_port}
    ranges = expose.load_balancer_source_ranges
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": _metadata(owner, dict(expose.annotations)),
        "spec": {
            "type": expose.type.value,
            "selector": names.selector_labels(owner.name, names.CONTROLLER),
            "ports": [grpc_port(tls=tls, **node_port)],
            **({"loadBalancerSourceRanges": ranges} if ranges else {}),
        },
    }


def _ingress(owner: Owner, expose: ExposeSpec, server_names: list[str]) -> Manifest:
    backend = {"service": {"name": names.controller_name(owner.name), "port": {"name": "grpc"}}}
    ingress_class = {} if expose.ingress_class_name is None else {"ingressClassName": expose.ingress_class_name}
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": _metadata(owner, _NGINX | expose.annotations),
        "spec": {
            **ingress_class,
            "tls": [{"hosts": server_names}],
            "rules": [
                {
                    "host": server_name,
                    "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]},
                }
                for server_name in server_names
            ],
        },
    }


def _tls_route(owner: Owner, expose: ExposeSpec, server_names: list[str]) -> Manifest:
    assert expose.gateway is not None
    return {
        "apiVersion": "gateway.networking.k8s.io/v1",
        "kind": "TLSRoute",
        "metadata": _metadata(owner, dict(expose.annotations)),
        "spec": {
            "parentRefs": [expose.gateway.model_dump(by_alias=True, exclude_none=True)],
            "hostnames": server_names,
            "rules": [{"backendRefs": [{"name": names.controller_name(owner.name), "port": names.GRPC_PORT}]}],
        },
    }


def _metadata(owner: Owner, annotations: dict[str, str]) -> Manifest:
    labels = names.labels(owner.name, names.CONTROLLER)
    meta = metadata(owner, names.exposure_name(owner.name), labels)
    return {**meta, "annotations": annotations} if annotations else meta


def _node_port(service: Manifest | None) -> int | None:
    ports = (service or {}).get("spec", {}).get("ports", [])
    return next((port.get("nodePort") for port in ports), None)


def _load_balancer_address(service: Manifest | None) -> str | None:
    ingress_points = (service or {}).get("status", {}).get("loadBalancer", {}).get("ingress") or [{}]
    address: str | None = ingress_points[0].get("hostname") or ingress_points[0].get("ip")
    return address
