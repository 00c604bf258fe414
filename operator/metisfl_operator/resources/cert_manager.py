"""Certificate objects for cert-manager: the controller's certificate, and the authority that signs learners'
certificates."""

from typing import Any

from metisfl.spec.security import IssuerRef, TlsSpec
from metisfl_operator import names
from metisfl_operator.resources.metadata import Manifest, Owner, decorated, metadata

GROUP = "cert-manager.io"
NAME_ANNOTATION = f"{GROUP}/certificate-name"
"""On a Secret: the name of its Certificate."""

SHORTEST_SECONDS = 3600
"""Minimum lifetime of a certificate in cert-manager."""

ISSUER_SECONDS = 730 * 86_400


def certificates(owner: Owner, tls: TlsSpec) -> list[Manifest]:
    """Two Certificates. Their Secrets have the same names as in mode Auto."""
    assert tls.cert_manager is not None
    issuer = tls.cert_manager.issuer_ref
    return [
        _certificate(
            owner,
            names.server_secret(owner.name, tls),
            issuer,
            max(tls.certificate_seconds, SHORTEST_SECONDS),
            dnsNames=tls.server_names(owner.identity),
            usages=["digital signature", "server auth"],
        ),
        _certificate(
            owner,
            names.issuer_secret(owner.name, tls),
            issuer,
            ISSUER_SECONDS,
            isCA=True,
            usages=["cert sign", "crl sign", "client auth"],
        ),
    ]


def _certificate(owner: Owner, name: str, issuer: IssuerRef, seconds: int, **fields: Any) -> Manifest:
    """Return a Certificate that is valid for `seconds`, and renewed in the last third. `fields` extends its spec."""
    secret_metadata = decorated({"metadata": {}}, owner.labels, owner.annotations)["metadata"]
    return {
        "apiVersion": f"{GROUP}/v1",
        "kind": "Certificate",
        "metadata": metadata(owner, name, names.labels(owner.name, names.CONTROLLER)),
        "spec": {
            "secretName": name,
            **({"secretTemplate": secret_metadata} if secret_metadata else {}),
            "commonName": f"metisfl {name}"[:64],
            "duration": f"{seconds}s",
            "renewBefore": f"{seconds // 3}s",
            "privateKey": {"algorithm": "ECDSA", "size": 256, "rotationPolicy": "Always"},
            "issuerRef": {"name": issuer.name, "kind": issuer.kind.value, "group": GROUP},
            **fields,
        },
    }
