"""Certificates and keys as PEM, their file names, and the lifetime in a certificate."""

import itertools
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from metisfl.tls.authority import BACKDATED, Authority, PrivateKey
from metisfl.tls.names import Identity, IdentityError, parse_identity

# The names in Secrets of type kubernetes.io/tls, which cert-manager also uses.
CA_FILE = "ca.crt"
CERTIFICATE_FILE = "tls.crt"
KEY_FILE = "tls.key"
# An additional file for learners, if the controller's certificate has another name than the federation's default.
SERVER_NAME_FILE = "server-name"
# Additional files for the controller: the client issuer.
ISSUER_CERTIFICATE_FILE = "issuer.crt"
ISSUER_KEY_FILE = "issuer.key"


class PemError(ValueError):
    """Data is not valid PEM, a key is of an unsupported kind, or a key does not belong to its certificate."""


@dataclass(frozen=True)
class KeyPair:
    """A certificate with its chain (leaf first, without the root) and its key, both as PEM."""

    certificate: bytes
    key: bytes

    @property
    def certificates(self) -> tuple[x509.Certificate, ...]:
        """The parsed chain, leaf first. Raises PemError."""
        return read_certificates(self.certificate)

    def authority(self) -> Authority:
        """The pair as an authority for signing. Raises PemError if certificate and key do not belong together."""
        leaf, *above = self.certificates
        key = read_key(self.key)
        if key.public_key() != leaf.public_key():
            raise PemError("the key does not match the certificate")
        intermediates = tuple(certificate for certificate in above if certificate.issuer != certificate.subject)
        return Authority(leaf, key, intermediates)


def pair(certificates: Sequence[x509.Certificate], key: PrivateKey) -> KeyPair:
    """Encode a chain of certificates, leaf first, and the leaf's private key as PEM."""
    return KeyPair(certificates_pem(certificates), key_pem(key))


def certificates_pem(certificates: Iterable[x509.Certificate]) -> bytes:
    return b"".join(certificate.public_bytes(serialization.Encoding.PEM) for certificate in certificates)


def key_pem(key: PrivateKey) -> bytes:
    """Write a key as unencrypted PKCS #8."""
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def read_certificates(pem: bytes) -> tuple[x509.Certificate, ...]:
    """Read one or more certificates. Raises PemError."""
    try:
        return tuple(x509.load_pem_x509_certificates(pem))
    except ValueError as error:
        raise PemError(f"no certificate in PEM form: {error}") from error


def read_key(pem: bytes) -> PrivateKey:
    """Read a private key. Raises PemError unless it is an elliptic-curve or RSA key without a password."""
    try:
        key = serialization.load_pem_private_key(pem, password=None)
    except (ValueError, TypeError) as error:
        raise PemError(f"no private key in PEM form: {error}") from error
    if not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey):
        raise PemError(f"a key of kind {type(key).__name__} is not supported: use an elliptic-curve or RSA key")
    return key


def identity_of(certificate: x509.Certificate) -> Identity:
    """The identity in a client certificate. Raises IdentityError."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        raise IdentityError("the certificate has no alternative name") from None
    uris = names.get_values_for_type(x509.UniformResourceIdentifier)
    if len(uris) != 1:
        raise IdentityError(
            f"the certificate has {len(uris)} URIs among its names; expected one, which names its holder"
        )
    return parse_identity(uris[0])


def is_for_host(certificate: x509.Certificate, host: str) -> bool:
    """Whether a server's certificate is valid for this DNS name, also by a wildcard for its first label."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return False
    hosts = {name.lower() for name in names.get_values_for_type(x509.DNSName)}
    _, _, domain = host.lower().partition(".")
    return host.lower() in hosts or f"*.{domain}" in hosts


def renewal_time(certificate: x509.Certificate) -> datetime:
    """The time at which two thirds of the lifetime have passed."""
    created_at = certificate.not_valid_before_utc + BACKDATED
    expires_at = certificate.not_valid_after_utc
    return created_at + (expires_at - created_at) * 2 / 3


def time_flaw(certificate: x509.Certificate, now: datetime) -> str | None:
    """Why the certificate is not valid at this time; None if it is."""
    if now >= certificate.not_valid_after_utc:
        return f"it expired at {certificate.not_valid_after_utc:%Y-%m-%d %H:%M:%S} UTC"
    if now < certificate.not_valid_before_utc:
        begin = f"{certificate.not_valid_before_utc:%Y-%m-%d %H:%M:%S}"
        return f"it is not valid before {begin} UTC: check this machine's clock"
    return None


def flaw(chain: Sequence[x509.Certificate], roots: Iterable[x509.Certificate], now: datetime) -> str | None:
    """Why a peer that trusts `roots` will refuse this chain, leaf first; None if it should accept it.

    This is for error messages. The peer makes the decision.
    """
    for certificate in chain:
        if flaw := time_flaw(certificate, now):
            return flaw
    for certificate, above in itertools.pairwise(chain):
        if not issued_by(certificate, above):
            return f"it is not signed by {above.subject.rfc4514_string()}"
    if not any(chain[-1] == root or issued_by(chain[-1], root) for root in roots):
        return "it is signed by another authority than this federation's"
    return None


def issued_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except InvalidSignature, ValueError, TypeError:
        return False
    return True
