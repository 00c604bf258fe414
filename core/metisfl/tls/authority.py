"""Creates certificates: P-256 keys, SHA-256, X.509 version 3 according to RFC 5280.

Each certificate is valid from five minutes before it was created, because clocks differ. Its *lifetime* counts from its
creation. No certificate is valid for longer than its issuer.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from metisfl.tls.names import Identity, LearnerIdentity, server_name

BACKDATED = timedelta(minutes=5)
_COMMON_NAME_LENGTH = 64

PublicKey = ec.EllipticCurvePublicKey
PrivateKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
"""The key of a certificate. RSA is supported for authorities that users provide."""


@dataclass(frozen=True)
class Authority:
    """A certificate that can sign others. `above`: the chain from it to the root, without the root."""

    certificate: x509.Certificate
    key: PrivateKey
    above: tuple[x509.Certificate, ...] = ()

    @property
    def chain(self) -> tuple[x509.Certificate, ...]:
        """The chain that is sent with a certificate that this authority has signed."""
        return (self.certificate, *self.above)


def new_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def make_root(federation: str, lifetime: timedelta, now: datetime) -> Authority:
    """Create the root authority of the federation with this UID. It allows one level of authorities below it."""
    key = new_key()
    name = _name(f"metisfl root {federation}")
    builder = _builder(name, key.public_key(), lifetime, now)
    builder = _add_authority_extensions(builder, path_length=1).issuer_name(name)
    return Authority(builder.sign(key, hashes.SHA256()), key)


def make_client_issuer(root: Authority, federation: str, lifetime: timedelta, now: datetime) -> Authority:
    """Create an authority that can sign only client certificates, and neither servers nor other authorities."""
    key = new_key()
    builder = _builder(_name(f"metisfl clients {federation}"), key.public_key(), lifetime, now, root)
    builder = _add_authority_extensions(builder, path_length=0)
    builder = builder.add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH]), critical=False)
    is_self_signed = root.certificate.issuer == root.certificate.subject
    above = () if is_self_signed else root.chain
    return Authority(_signed(builder, root), key, above)


def issue_server(
    root: Authority,
    federation: str,
    key: PublicKey,
    lifetime: timedelta,
    now: datetime,
    further_names: Iterable[str] = (),
) -> x509.Certificate:
    """Issue the controller's certificate, for the federation's server name and `further_names`.

    Raises IdentityError.
    """
    names = dict.fromkeys([server_name(federation), *further_names])
    builder = _builder(_name("metisfl controller"), key, lifetime, now, root)
    builder = _add_leaf_extensions(builder, ExtendedKeyUsageOID.SERVER_AUTH)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(name) for name in names]), critical=False)
    return _signed(builder, root)


def issue_client(
    issuer: Authority, identity: Identity, key: PublicKey, lifetime: timedelta, now: datetime
) -> x509.Certificate:
    """Issue the certificate of a learner, or the bootstrap certificate of a group."""
    name = identity.learner if isinstance(identity, LearnerIdentity) else f"{identity.group} bootstrap"
    builder = _builder(_name(name), key, lifetime, now, issuer)
    builder = _add_leaf_extensions(builder, ExtendedKeyUsageOID.CLIENT_AUTH)
    uri = x509.UniformResourceIdentifier(identity.uri)
    builder = builder.add_extension(x509.SubjectAlternativeName([uri]), critical=False)
    return _signed(builder, issuer)


def _builder(
    subject: x509.Name, key: PublicKey, lifetime: timedelta, now: datetime, issuer: Authority | None = None
) -> x509.CertificateBuilder:
    """Start a certificate with the fields that all kinds have. It expires no later than its issuer."""
    expires_at = now + lifetime
    if issuer is not None:
        expires_at = min(expires_at, issuer.certificate.not_valid_after_utc)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - BACKDATED)
        .not_valid_after(expires_at)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _add_authority_extensions(builder: x509.CertificateBuilder, path_length: int) -> x509.CertificateBuilder:
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=path_length), critical=True)
    return builder.add_extension(_key_usage(authority=True), critical=True)


def _add_leaf_extensions(builder: x509.CertificateBuilder, usage: x509.ObjectIdentifier) -> x509.CertificateBuilder:
    return (
        builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(authority=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage([usage]), critical=False)
    )


def _signed(builder: x509.CertificateBuilder, by: Authority) -> x509.Certificate:
    return (
        builder.issuer_name(by.certificate.subject)
        .add_extension(_authority_key_identifier(by.certificate), critical=False)
        .sign(by.key, hashes.SHA256())
    )


def _authority_key_identifier(issuer: x509.Certificate) -> x509.AuthorityKeyIdentifier:
    """The issuer's subject key identifier, or one computed from its key, because certificates that users provide may
    have none."""
    try:
        subject_key_identifier = issuer.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    except x509.ExtensionNotFound:
        key = issuer.public_key()
        assert isinstance(key, PublicKey | rsa.RSAPublicKey)
        return x509.AuthorityKeyIdentifier.from_issuer_public_key(key)
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(subject_key_identifier)


def _name(common: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common[:_COMMON_NAME_LENGTH])])


def _key_usage(*, authority: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=authority,
        crl_sign=authority,
        encipher_only=False,
        decipher_only=False,
    )
