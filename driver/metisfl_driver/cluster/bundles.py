"""Creates a site's bundle from the objects in a cluster."""

from datetime import UTC, datetime

from metisfl.federation.names import bootstrap_secret, controller_name
from metisfl.spec import LearnerGroup, SpecError, parse_federation
from metisfl.spec.expose import ExposeType
from metisfl.tls.pem import (
    CA_FILE,
    CERTIFICATE_FILE,
    KEY_FILE,
    SERVER_NAME_FILE,
    KeyPair,
    PemError,
    flaw,
    read_certificates,
)
from metisfl_driver.bundle import Bundle, BundleSpec, BundleTls, HubModel, make_bundle
from metisfl_driver.cluster.access import Cluster, ClusterError, Json, RefusedError
from metisfl_driver.cluster.controller import content
from metisfl_driver.cluster.federations import federation


def bundle_of(cluster: Cluster, name: str, group_name: str | None, endpoint: str | None) -> Bundle:
    """Return the bundle for an external group of Federation `name`.

    `group_name` may be None if there is only one such group. If `endpoint` is None, the address in the Federation's
    status is used.

    Raises ClusterError if there is no such group or it is not external, if the controller is not exposed, or if the
    group's certificate does not exist or may not be read.
    """
    resource = federation(cluster, name)
    try:
        spec = parse_federation(resource).spec
    except SpecError as error:
        raise ClusterError(f"Federation '{name}' is not valid: {error}") from error
    group = _choose_external_group(name, spec.learner_groups, group_name)
    assert group.max_learners is not None
    tls = spec.security.tls
    return make_bundle(
        BundleSpec(
            federation=name,
            group=group.name,
            max_learners=group.max_learners,
            endpoint=endpoint or _endpoint(resource, name),
            entrypoint=spec.learner.entrypoint,
            environment=spec.learner.environment,
            base_model=HubModel.of({**spec.learner.parameters, **group.parameters}),
            tls=_read_tls(cluster, name, group.name, tls.server_name(resource["metadata"]["uid"]))
            if tls.enabled
            else None,
        )
    )


def _choose_external_group(federation_name: str, groups: list[LearnerGroup], wanted: str | None) -> LearnerGroup:
    """Return the external group named `wanted`, or the only one if `wanted` is None. Raises ClusterError."""
    external = [group for group in groups if group.external]
    names = ", ".join(group.name for group in external) or "none"
    if wanted is None and len(external) == 1:
        return external[0]
    for group in external:
        if group.name == wanted:
            return group
    if wanted is None:
        raise ClusterError(f"select the external group with --group; '{federation_name}' has: {names}")
    raise ClusterError(f"'{federation_name}' has no external group '{wanted}'; its external groups: {names}")


def _endpoint(found: Json, name: str) -> str:
    """Return the address at which sites reach the controller. Raises ClusterError if it is not exposed yet."""
    expose = found["spec"].get("controller", {}).get("expose", {})
    endpoint: str = found.get("status", {}).get("endpoint") or ""
    if expose.get("type", ExposeType.CLUSTER_IP) == ExposeType.CLUSTER_IP and "host" not in expose:
        raise ClusterError(
            f"the controller of '{name}' can only be reached from inside the cluster: set spec.controller.expose, "
            "or give the site's address with --endpoint HOST:PORT"
        )
    # Until the exposed address is known, the status has the controller's own Service. The spec may name that, too.
    host = endpoint.rpartition(":")[0]
    service_host = f"{controller_name(name)}.{found['metadata']['namespace']}.svc"
    is_still_internal = host == service_host and expose.get("host") != service_host
    if not endpoint or is_still_internal:
        raise ClusterError(
            f"the address of '{name}' is not known yet: wait until status.endpoint has the exposed address, or give it "
            "with --endpoint"
        )
    return endpoint


def _read_tls(cluster: Cluster, name: str, group: str, server_name: str) -> BundleTls:
    """Read a group's bootstrap certificate from its Secret. Raises ClusterError if it is missing or unusable."""
    secret_name = bootstrap_secret(name, group)
    try:
        secret = cluster.get(f"/api/v1/namespaces/{cluster.namespace}/secrets/{secret_name}")
    except RefusedError as error:
        if error.code == 404:
            raise ClusterError(
                f"Secret {secret_name} does not exist yet: the operator creates it; try again"
            ) from error
        raise ClusterError(f"a bundle contains Secret {secret_name}, which you cannot read: {error}") from error

    ca, certificate, key = (content(secret, entry) for entry in (CA_FILE, CERTIFICATE_FILE, KEY_FILE))
    if not (ca and certificate and key):
        raise ClusterError(f"Secret {secret_name} does not contain {CA_FILE}, {CERTIFICATE_FILE} and {KEY_FILE}")
    if reason := _certificate_flaw(ca, certificate, key):
        raise ClusterError(
            f"Secret {secret_name} cannot be used: {reason}; the operator renews it, see `metisfl describe`"
        )

    # The name in the Secret differs after a restore, which gives the Federation a new UID and keeps its certificates.
    server_name = content(secret, SERVER_NAME_FILE) or server_name
    return BundleTls(ca=ca, certificate=certificate, key=key, server_name=server_name)


def _certificate_flaw(ca: str, certificate: str, key: str) -> str | None:
    """Return why a learner could not enrol with these certificates, or None if it can."""
    try:
        pair = KeyPair(certificate.encode(), key.encode())
        pair.authority()
        # The controller may have another root than the learners. Then the issuer of the bootstrap certificate counts.
        issuers = (*read_certificates(ca.encode()), *pair.certificates[1:])
        return flaw(pair.certificates, issuers, datetime.now(UTC))
    except PemError as error:
        return str(error)
