"""Reads the client certificate of a connection."""

from dataclasses import dataclass
from functools import lru_cache

import grpc
from cryptography import x509

from metisfl.tls.names import Identity, LearnerIdentity
from metisfl.tls.pem import identity_of
from metisfl.tls.requests import fingerprint


@dataclass(frozen=True)
class Peer:
    """The client of a call. gRPC has verified that it has the certificate's key, and that the certificate was valid and
    signed under the root when the connection was opened."""

    identity: Identity
    certificate: x509.Certificate
    serial: str
    """The certificate's serial number, in hexadecimal."""
    key: str
    """Fingerprint of the public key."""

    @property
    def name(self) -> str:
        """The client's name in the audit trail."""
        identity = self.identity
        return identity.learner if isinstance(identity, LearnerIdentity) else f"{identity.group} (bootstrap)"


def peer(context: grpc.aio.ServicerContext) -> Peer | None:
    """Return the client of a call, or None without TLS. Raises IdentityError if the certificate is not for a
    learner."""
    pem = context.auth_context().get("x509_pem_cert")
    return _parse_peer(bytes(pem[0])) if pem else None


@lru_cache(maxsize=16_384)
def _parse_peer(pem: bytes) -> Peer:
    certificate = x509.load_pem_x509_certificate(pem)
    key = fingerprint(certificate.public_key())
    return Peer(identity_of(certificate), certificate, serial=f"{certificate.serial_number:x}", key=key)
