"""Determines the Secrets that a federation should have: existing ones are kept, missing ones created, and expiring ones
renewed."""

import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from cryptography import x509

from metisfl.api.access import TOKEN_FILE
from metisfl.spec import Federation
from metisfl.spec.security import TlsMode
from metisfl.tls.certificate_set import Lifetimes, renewed, renewed_bootstraps
from metisfl.tls.pem import CA_FILE, KeyPair, PemError, certificates_pem, is_for_host, read_certificates
from metisfl.tls.verification import issuer_flaw, server_flaw
from metisfl_operator import names
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.resources import cert_manager
from metisfl_operator.resources.metadata import Manifest, Owner, stamped
from metisfl_operator.resources.secrets import (
    Children,
    bootstrap_secrets,
    certificate_secrets,
    content_of,
    existing_bootstraps,
    existing_certificates,
    fingerprint_key_of,
    pair_of,
    secret,
    token_of,
)

_TOKEN_BYTES = 32


class CertificatesError(Exception):
    """There are no usable certificates, so nothing else must be changed."""

    def __init__(self, reason: Reason, name: str, words: str) -> None:
        super().__init__(words)
        self.problem = Problem(reason, f"Secret {name}", words)


@dataclass(frozen=True)
class ProvidedSecrets:
    """Secrets that the operator only reads, in modes CertManager and Secret."""

    server: Manifest | None = None
    issuer: Manifest | None = None


def provided_secrets(kube: Kube, federation: Federation, owner: Owner) -> ProvidedSecrets:
    """Read the Secrets that cert-manager or the user provides. Raises KubeError."""
    tls = federation.spec.security.tls
    if tls.mode not in (TlsMode.CERT_MANAGER, TlsMode.SECRET):
        return ProvidedSecrets()
    server = names.server_secret(owner.name, tls)
    issuer = names.issuer_secret(owner.name, tls)
    return ProvidedSecrets(kube.peek("Secret", owner.namespace, server), kube.peek("Secret", owner.namespace, issuer))


def own_issued_secrets(kube: Kube, owner: Owner, given: ProvidedSecrets) -> None:
    """Make the federation the owner of the Secrets that cert-manager created for it.

    They are then deleted with the federation. cert-manager only arranges this itself if it runs with
    --enable-certificate-owner-ref. Raises KubeError.
    """
    for provided in (given.server, given.issuer):
        meta = provided["metadata"] if provided else {}
        is_from_cert_manager = meta.get("annotations", {}).get(cert_manager.NAME_ANNOTATION) == meta.get("name", "")
        if is_from_cert_manager and not meta.get("ownerReferences"):
            reference = {**owner.reference(), "controller": False}
            meta_with_owner = {"name": meta["name"], "namespace": owner.namespace, "ownerReferences": [reference]}
            kube.overwrite({"apiVersion": "v1", "kind": "Secret", "metadata": meta_with_owner})


def certificate_requests(federation: Federation, owner: Owner) -> list[Manifest]:
    """The Certificate objects for cert-manager, which creates the Secrets some time later."""
    tls = federation.spec.security.tls
    wanted = cert_manager.certificates(owner, tls) if tls.mode is TlsMode.CERT_MANAGER else []
    return [stamped(manifest, owner) for manifest in wanted]


def wanted_secrets(
    federation: Federation, owner: Owner, children: Children, given: ProvidedSecrets, now: datetime
) -> list[Manifest]:
    """Return the Secrets that the federation should have, given its existing `children`. Raises CertificatesError."""
    token = token_of(children, owner.name) or secrets.token_urlsafe(_TOKEN_BYTES)
    key = fingerprint_key_of(children, owner.name) or secrets.token_urlsafe(_TOKEN_BYTES).encode()
    wanted = [secret(owner, names.token_secret(owner.name), {TOKEN_FILE: token.encode(), names.FINGERPRINT_KEY: key})]
    match federation.spec.security.tls.mode:
        case TlsMode.AUTO:
            wanted += _generated_secrets(federation, owner, children, now)
        case TlsMode.CERT_MANAGER | TlsMode.SECRET:
            wanted += _provided_issuer_bootstraps(federation, owner, children, given, now)
        case TlsMode.DISABLED:
            pass
    return [stamped(manifest, owner) for manifest in wanted]


def _generated_secrets(federation: Federation, owner: Owner, children: Children, now: datetime) -> list[Manifest]:
    """Return the Secrets with all certificates in mode Auto, in which the operator creates the authority.

    Missing certificates are created, and expiring ones renewed. Raises CertificatesError if the root is damaged.
    """
    tls = federation.spec.security.tls
    groups = _group_names(federation)
    lifetimes = Lifetimes(timedelta(seconds=tls.certificate_seconds), timedelta(seconds=tls.bootstrap_seconds))
    try:
        existing = existing_certificates(children, owner.name, groups)
        server_names = tls.server_names(owner.identity)
        complete = renewed(existing, owner.identity, groups, lifetimes, now, server_names)
    except PemError as error:
        # A new root would cut off every learner that has the old one, so users have to decide this.
        words = f"{error}; restore it from a backup; if you delete it, all learners must enrol again"
        raise CertificatesError(Reason.CERTIFICATES_UNUSABLE, names.root_secret(owner.name), words) from error
    return certificate_secrets(owner, complete, tls.server_name(owner.identity))


def _provided_issuer_bootstraps(
    federation: Federation, owner: Owner, children: Children, given: ProvidedSecrets, now: datetime
) -> list[Manifest]:
    """Return the Secrets with the groups' bootstrap certificates, signed by the authority of the user or cert-manager.

    Raises CertificatesError if a provided certificate is missing or unusable.
    """
    tls = federation.spec.security.tls
    groups = _group_names(federation)

    # Check the controller's certificate.
    secret_name = names.server_secret(owner.name, tls)
    host = tls.server_name(owner.identity)
    server, server_roots = _read_provided(secret_name, given.server)
    if not is_for_host(server.certificates[0], host):
        words = f"its certificate is not for {host}; see security.tls.secret.serverName"
        raise CertificatesError(Reason.CERTIFICATES_UNUSABLE, secret_name, words)
    _require_valid(secret_name, server_flaw(server, server_roots, now))

    # Check the authority that signs the learners' certificates.
    secret_name = names.issuer_secret(owner.name, tls)
    issuer, client_roots = _read_provided(secret_name, given.issuer)
    _require_valid(secret_name, issuer_flaw(issuer.authority(), client_roots, owner.identity, now))

    lifetime = timedelta(seconds=tls.bootstrap_seconds)
    existing = existing_bootstraps(children, owner.name, groups)
    bootstraps = renewed_bootstraps(existing, issuer.authority(), owner.identity, groups, lifetime, now)
    return bootstrap_secrets(owner, bootstraps, certificates_pem(server_roots), host)


def _read_provided(name: str, found: Manifest | None) -> tuple[KeyPair, Sequence[x509.Certificate]]:
    """The certificate with its key in a Secret, and its root certificates. Raises CertificatesError."""
    if found is None:
        raise CertificatesError(Reason.CERTIFICATES_MISSING, name, "does not exist")
    try:
        pair_of(found).authority()  # Raises PemError if the certificate or the key is unusable.
        return pair_of(found), read_certificates(content_of(found, CA_FILE))
    except PemError as error:
        words = f"its certificate cannot be used: {error}; it needs tls.crt, tls.key and ca.crt"
        raise CertificatesError(Reason.CERTIFICATES_UNUSABLE, name, words) from error


def _require_valid(name: str, flaw: str | None) -> None:
    if flaw is not None:
        raise CertificatesError(Reason.CERTIFICATES_UNUSABLE, name, f"its certificate cannot be used: {flaw}")


def _group_names(federation: Federation) -> list[str]:
    return [group.name for group in federation.spec.learner_groups]
