"""Certificate signing requests (PKCS #10, DER), with which a learner sends its public key and proves that it has the
private key.

All other fields are ignored, because the issuer decides what the certificate contains.
"""

import hashlib

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes

from metisfl.tls.authority import PublicKey

MAX_REQUEST_BYTES = 4096


class RequestError(ValueError):
    """No certificate can be issued for this request."""


def make_request(key: ec.EllipticCurvePrivateKey) -> bytes:
    """Create a certificate signing request for this key, in DER form and with an empty subject."""
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.DER)


def requested_key(request: bytes) -> PublicKey:
    """The public key in the request. Raises RequestError."""
    if len(request) > MAX_REQUEST_BYTES:
        raise RequestError(f"a certificate request of {len(request)} bytes; at most {MAX_REQUEST_BYTES} are read")
    try:
        parsed = x509.load_der_x509_csr(request)
        is_signed = parsed.is_signature_valid
        key = parsed.public_key()
    except (ValueError, TypeError) as error:
        raise RequestError(f"not a certificate request: {error}") from error
    if not is_signed:
        raise RequestError("the certificate request is not signed with its own key")
    if not isinstance(key, ec.EllipticCurvePublicKey) or not isinstance(key.curve, ec.SECP256R1):
        raise RequestError("a learner's key must be of curve P-256")
    return key


def fingerprint(key: CertificatePublicKeyTypes) -> str:
    """SHA-256 of the public key, in hexadecimal."""
    form = serialization.PublicFormat.SubjectPublicKeyInfo
    return hashlib.sha256(key.public_bytes(serialization.Encoding.DER, form)).hexdigest()
