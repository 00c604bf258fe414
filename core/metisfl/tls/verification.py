"""Checks whether a peer will accept a certificate, with an OpenSSL handshake in memory.

gRPC verifies chains with BoringSSL, a fork of OpenSSL, and accepts any trusted certificate as the end of a chain,
including intermediate ones. With the flag for that, gRPC accepts all certificates that OpenSSL accepts.
"""

import ssl
from collections.abc import Sequence
from datetime import datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from metisfl.host.memory_files import memory_path
from metisfl.tls.authority import Authority, issue_client, make_root, new_key
from metisfl.tls.names import BootstrapIdentity
from metisfl.tls.pem import KeyPair, pair, time_flaw

_NO_CHECK_TIME = 0x200000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME, because the caller provides the time."""

_ANOTHER_AUTHORITY = "it is not signed by an authority in ca.crt"
_EXPLANATIONS = {
    "unable to get local issuer certificate": _ANOTHER_AUTHORITY,
    "unable to get issuer certificate": _ANOTHER_AUTHORITY,
    "self-signed certificate in certificate chain": _ANOTHER_AUTHORITY,
    "path length constraint exceeded": "an authority in its chain may not sign further ones: see its path length",
    "invalid CA certificate": "an authority in its chain may not sign certificates: see basicConstraints and keyUsage",
    "unsuitable certificate purpose": "a certificate in its chain is for another purpose: see extendedKeyUsage",
    "permitted subtree violation": "an authority in its chain may not sign for this name: see nameConstraints",
}


def server_flaw(server: KeyPair, roots: Sequence[x509.Certificate], now: datetime) -> str | None:
    """Why learners that trust `roots` will refuse a controller with this certificate; None if they accept it. Raises
    PemError."""
    return _flaw(server, roots, now, client=False)


def issuer_flaw(issuer: Authority, roots: Sequence[x509.Certificate], federation: str, now: datetime) -> str | None:
    """Return why a controller that trusts `roots` would refuse the certificates that `issuer` signs, or None.

    This is tested with a trial certificate for the federation whose UID is `federation`.
    """
    if flaw := _chain_time_flaw(issuer.chain, now):
        return flaw
    key = new_key()
    identity = BootstrapIdentity(federation, "trial")
    certificate = issue_client(issuer, identity, key.public_key(), timedelta(days=1), now)
    return _flaw(pair([certificate, *issuer.chain], key), roots, now, client=True)


def _flaw(shown: KeyPair, roots: Sequence[x509.Certificate], now: datetime, *, client: bool) -> str | None:
    """Why a peer will refuse this certificate; None if it accepts it. `client`: whether it is that of a client."""
    if flaw := _chain_time_flaw(shown.certificates, now):
        return flaw
    trusted = [root for root in roots if time_flaw(root, now) is None]
    if not trusted:
        return "all certificates in ca.crt have expired"

    # Let OpenSSL decide, in a trial handshake. The verifying side shows a throwaway certificate.
    throwaway = make_root("trial", timedelta(days=1), now)
    presenter_protocol = ssl.PROTOCOL_TLS_CLIENT if client else ssl.PROTOCOL_TLS_SERVER
    verifier_protocol = ssl.PROTOCOL_TLS_SERVER if client else ssl.PROTOCOL_TLS_CLIENT
    try:
        presenter = _context(presenter_protocol, shown)
        verifier = _context(verifier_protocol, pair([throwaway.certificate], throwaway.key))
        verifier.load_verify_locations(cadata=b"".join(root.public_bytes(Encoding.DER) for root in trusted))
        verifier.verify_mode = ssl.CERT_REQUIRED
        verifier.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN | _NO_CHECK_TIME
        _handshake(verifier, presenter, verifier_is_server=client)
    except ssl.SSLCertVerificationError as error:
        return _EXPLANATIONS.get(error.verify_message, error.verify_message)
    except ssl.SSLError as error:
        return f"OpenSSL rejects it: {error.reason or error}"
    return None


def _chain_time_flaw(chain: Sequence[x509.Certificate], now: datetime) -> str | None:
    for certificate in chain:
        if flaw := time_flaw(certificate, now):
            return flaw
    return None


def _context(protocol: int, shown: KeyPair) -> ssl.SSLContext:
    """Create a TLS context that presents `shown`, trusts no authority yet, and does not check host names."""
    context = ssl.SSLContext(protocol)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with memory_path(shown.key + shown.certificate) as path:
        context.load_cert_chain(path)
    return context


def _handshake(verifier: ssl.SSLContext, presenter: ssl.SSLContext, *, verifier_is_server: bool) -> None:
    """Let both sides take turns until their handshake is complete. Raises SSLError."""
    to_verifier = ssl.MemoryBIO()
    to_presenter = ssl.MemoryBIO()
    unfinished_sides = [
        verifier.wrap_bio(to_verifier, to_presenter, server_side=verifier_is_server),
        presenter.wrap_bio(to_presenter, to_verifier, server_side=not verifier_is_server),
    ]
    while unfinished_sides:
        for side in list(unfinished_sides):
            try:
                side.do_handshake()
                unfinished_sides.remove(side)
            except ssl.SSLWantReadError:
                pass
