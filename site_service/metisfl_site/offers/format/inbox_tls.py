"""Certificates for an inbox that the coordinator's service serves, which sites verify with the coordinator's key.

The signing key acts as a certificate authority. No certificate can be mistaken for an offer, because an offer begins
with its format line.
"""

from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from metisfl.tls.authority import new_key
from metisfl.tls.pem import KeyPair, certificates_pem, pair

_AUTHORITY = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "metisfl coordinator")])
_INBOX = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "metisfl inbox")])
_ALWAYS = (datetime(2000, 1, 1, tzinfo=UTC), datetime(9999, 12, 31, tzinfo=UTC))
_LIFETIME = timedelta(days=90)
_CLOCK_ERROR = timedelta(days=1)


def trust_anchor(coordinator: Ed25519PublicKey, signer: Ed25519PrivateKey | None = None) -> str:
    """Return the root certificate for the coordinator's key, in PEM format.

    A site has only the public key. It signs the certificate with a new key, because TLS libraries do not verify the
    signature of a root that they are told to trust.
    """
    usage = x509.KeyUsage(
        digital_signature=False,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=True,
        crl_sign=False,
        encipher_only=False,
        decipher_only=False,
    )
    builder = (
        x509.CertificateBuilder(_AUTHORITY, _AUTHORITY, coordinator, x509.random_serial_number())
        .not_valid_before(_ALWAYS[0])
        .not_valid_after(_ALWAYS[1])
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(coordinator), critical=False)
    )
    return certificates_pem([builder.sign(signer or Ed25519PrivateKey.generate(), None)]).decode()


def inbox_certificate(coordinator: Ed25519PrivateKey, host: str, now: datetime) -> KeyPair:
    """Return a new key and its certificate for `host`, which is a DNS name or an IP address."""
    try:
        name: x509.GeneralName = x509.IPAddress(ip_address(host))
    except ValueError:
        name = x509.DNSName(host)
    key = new_key()
    builder = (
        x509.CertificateBuilder(_AUTHORITY, _INBOX, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - _CLOCK_ERROR)
        .not_valid_after(now + _LIFETIME)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(x509.SubjectAlternativeName([name]), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(coordinator.public_key()), critical=False)
    )
    return pair([builder.sign(coordinator, None)], key)
