"""Creates the certificates of a federation, and renews them after two thirds of their lifetime.

In a cluster they are stored in Secrets, and on one machine in the run's folder. Both use this module.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from metisfl.tls.authority import Authority, issue_client, issue_server, make_client_issuer, make_root, new_key
from metisfl.tls.names import BootstrapIdentity
from metisfl.tls.pem import KeyPair, PemError, is_for_host, issued_by, pair, read_key, renewal_time

ROOT_LIFETIME = timedelta(days=3650)
ISSUER_LIFETIME = timedelta(days=730)


@dataclass(frozen=True)
class Lifetimes:
    """Lifetimes of the server's certificate and the bootstrap certificates, which are renewed often."""

    server: timedelta
    bootstrap: timedelta


@dataclass(frozen=True)
class CertificateSet:
    """The certificates that a federation has so far. `bootstraps` are by learner group. None, or a missing group, means
    that the certificate has not been created yet."""

    root: KeyPair | None = None
    issuer: KeyPair | None = None
    server: KeyPair | None = None
    bootstraps: Mapping[str, KeyPair] = field(default_factory=dict)


@dataclass(frozen=True)
class CompleteCertificateSet:
    """A set with all certificates."""

    root: KeyPair
    issuer: KeyPair
    server: KeyPair
    bootstraps: Mapping[str, KeyPair]


def renewed(
    existing: CertificateSet,
    federation: str,
    groups: Iterable[str],
    lifetimes: Lifetimes,
    now: datetime,
    server_names: Iterable[str] = (),
) -> CompleteCertificateSet:
    """Return the federation's certificates, keeping the `existing` ones unless they are damaged or expiring.

    The server's certificate is also valid for `server_names`.

    A certificate that its issuer in the set has not signed counts as damaged. The root is kept until it expires,
    because a new one would cut off every learner that has the old one. For the same reason, this raises PemError if the
    root cannot be read.
    """
    root = existing.root.authority() if existing.root else None
    if root is None or now >= root.certificate.not_valid_after_utc:
        root = make_root(federation, ROOT_LIFETIME, now)
        root_pair = pair([root.certificate], root.key)
    else:
        assert existing.root is not None
        root_pair = existing.root

    issuer_pair = existing.issuer
    if issuer_pair is None or not _can_be_kept(issuer_pair, root, now):
        new_issuer = make_client_issuer(root, federation, ISSUER_LIFETIME, now)
        issuer_pair = pair(new_issuer.chain, new_issuer.key)

    server = existing.server
    names = list(server_names)
    if server is None or not _can_be_kept(server, root, now) or not _is_valid_for_hosts(server, names):
        key = new_key()
        certificate = issue_server(root, federation, key.public_key(), lifetimes.server, now, further_names=names)
        server = pair([certificate], key)

    bootstraps = renewed_bootstraps(
        existing=existing.bootstraps,
        issuer=issuer_pair.authority(),
        federation=federation,
        groups=groups,
        lifetime=lifetimes.bootstrap,
        now=now,
    )
    return CompleteCertificateSet(root_pair, issuer_pair, server, bootstraps)


def renewed_bootstraps(
    existing: Mapping[str, KeyPair],
    issuer: Authority,
    federation: str,
    groups: Iterable[str],
    lifetime: timedelta,
    now: datetime,
) -> dict[str, KeyPair]:
    """Return a bootstrap certificate for each group: the `existing` one if it can be kept, or else a new one."""
    bootstraps = {}
    for group in groups:
        if group in existing and _can_be_kept(existing[group], issuer, now):
            bootstraps[group] = existing[group]
        else:
            bootstraps[group] = new_bootstrap(issuer, federation, group, lifetime, now)
    return bootstraps


def new_bootstrap(issuer: Authority, federation: str, group: str, lifetime: timedelta, now: datetime) -> KeyPair:
    """A bootstrap certificate with a new key. It only allows learners of `group` to call Enroll."""
    key = new_key()
    identity = BootstrapIdentity(federation, group)
    certificate = issue_client(issuer, identity, key.public_key(), lifetime, now)
    return pair([certificate, *issuer.chain], key)


def _is_valid_for_hosts(server: KeyPair, names: Iterable[str]) -> bool:
    return all(is_for_host(server.certificates[0], name) for name in names)


def _can_be_kept(existing: KeyPair, by: Authority, now: datetime) -> bool:
    """Whether a certificate can be kept: it is readable, signed by `by`, and not due for renewal."""
    try:
        leaf = existing.certificates[0]
        key_matches = read_key(existing.key).public_key() == leaf.public_key()
    except PemError:
        return False
    return key_matches and issued_by(leaf, by.certificate) and now < renewal_time(leaf)
