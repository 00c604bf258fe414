"""A learner's certificate: requested with the group's bootstrap certificate, stored, and renewed in time.

The learner creates its key itself, and never sends it. Key and certificate are stored in one file in the state
directory, which is replaced as a whole. The key of a pending enrolment is stored before the request is sent. If the
response is lost, the same request can be repeated.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import grpc
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

from metisfl.host.files import remove_left_overs, write_private
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.tls.authority import new_key
from metisfl.tls.names import BootstrapIdentity, IdentityError, LearnerIdentity, server_name
from metisfl.tls.pem import (
    CA_FILE,
    CERTIFICATE_FILE,
    KEY_FILE,
    SERVER_NAME_FILE,
    KeyPair,
    PemError,
    certificates_pem,
    flaw,
    identity_of,
    key_pem,
    read_certificates,
    read_key,
    renewal_time,
)
from metisfl.tls.requests import make_request
from metisfl_learner.exits import ExitCode, FatalError

_IDENTITY_FILE = "learner.pem"
_NEXT_KEY_FILE = "next.key"

OTHER_SERVER = "another server answers at the controller's address, and is sent nothing"
"""The explanation of a TLS error that occurs after the learner has enrolled."""

Enroll = Callable[[pb.EnrollRequest], Awaitable[pb.EnrollResponse]]


@dataclass(frozen=True)
class Trust:
    """The certificates that the learner was given: what to trust, and what to enrol with. Certificates and keys are
    PEM."""

    roots: bytes
    bootstrap: KeyPair
    identity: BootstrapIdentity
    server_name: str

    @classmethod
    def read(cls, folder: Path) -> Trust:
        """Read the certificates in `folder`. Raises FatalError."""
        try:
            roots, certificate, key = ((folder / name).read_bytes() for name in (CA_FILE, CERTIFICATE_FILE, KEY_FILE))
            bootstrap = KeyPair(certificate, key)
            read_certificates(roots)
            identity = identity_of(bootstrap.authority().certificate)
            if not isinstance(identity, BootstrapIdentity):
                raise IdentityError(
                    f"{CERTIFICATE_FILE} belongs to {identity.learner} and is not a bootstrap certificate"
                )
            named = folder / SERVER_NAME_FILE
            name = named.read_text().strip() if named.exists() else server_name(identity.federation)
        except (OSError, PemError, IdentityError, ValueError) as error:
            raise FatalError(ExitCode.SETTINGS, f"METISFL_TLS_DIR={folder}: {error}") from error
        return cls(roots, bootstrap, identity, name)

    def credentials(self, of: KeyPair) -> grpc.ChannelCredentials:
        return grpc.ssl_channel_credentials(self.roots, of.key, of.certificate)


@dataclass(frozen=True)
class LearnerCertificate:
    """A learner's certificate with its key."""

    pair: KeyPair
    identity: LearnerIdentity
    renew_at: datetime
    ends_at: datetime

    @classmethod
    def of(cls, pair: KeyPair) -> LearnerCertificate:
        """Read the learner's identity and the certificate's dates from a key pair. Raises PemError or IdentityError."""
        leaf = pair.authority().certificate
        identity = identity_of(leaf)
        if not isinstance(identity, LearnerIdentity):
            raise IdentityError("not a learner's certificate")
        return cls(pair, identity, renewal_time(leaf), leaf.not_valid_after_utc)


class CertificateStore:
    """Stores this learner's certificate on disk, and requests new ones. Its blocking calls are short.

    `ordinal` is None if the controller assigns it.
    """

    def __init__(
        self,
        given: Path,
        state: Path,
        group: str,
        ordinal: int | None,
        instance: str,
        now: Callable[[], float] = time.time,
    ) -> None:
        """Load the certificates from `given` (METISFL_TLS_DIR) and `state` (METISFL_STATE_DIR).

        Raises FatalError if those in `given` cannot be used.
        """
        self._given = given
        self._folder = state / "tls"
        self._group = group
        self._ordinal = ordinal
        self._instance = instance
        self._now = now
        self.trust = Trust.read(given)
        if self.trust.identity.group != group:
            raise FatalError(
                ExitCode.SETTINGS,
                f"METISFL_TLS_DIR={given}: the bootstrap certificate is for group '{self.trust.identity.group}', "
                f"METISFL_LEARNER_GROUP is '{group}'",
            )
        for file in (_IDENTITY_FILE, _NEXT_KEY_FILE):
            remove_left_overs(self._folder / file)
        stored = self._load()
        self.has_enrolled = stored is not None
        """Whether this federation's controller has ever issued a certificate to this learner."""
        self.certified = stored if stored is not None and self._flaw(stored.pair) is None else None

    @property
    def seconds_to_renewal(self) -> float:
        assert self.certified is not None
        return self.certified.renew_at.timestamp() - self._now()

    @property
    def renewal_urgent(self) -> bool:
        """Whether the remaining time is shorter than the time since the renewal was due."""
        assert self.certified is not None
        return self.certified.ends_at.timestamp() - self._now() < -self.seconds_to_renewal

    def usable(self) -> bool:
        """Return whether there is a certificate that the controller should accept."""
        return self.certified is not None and self._flaw(self.certified.pair) is None

    def bootstrap(self) -> grpc.ChannelCredentials:
        """Return the credentials for enrolment. Raises FatalError if they cannot be valid."""
        self.trust = Trust.read(self._given)
        reason = self._flaw(self.trust.bootstrap)
        if reason is not None:
            raise FatalError(
                ExitCode.REFUSED,
                f"the bootstrap certificate in {self._given} cannot be used: {reason}. In a cluster the operator "
                "renews it; elsewhere get a new bundle",
            )
        return self.trust.credentials(self.trust.bootstrap)

    def credentials(self) -> grpc.ChannelCredentials:
        """Return the credentials for all calls but enrolment. There must be a certificate. The trusted certificates are
        read again. Raises FatalError."""
        assert self.certified is not None
        self.trust = Trust.read(self._given)
        return self.trust.credentials(self.certified.pair)

    async def enrol(self, enroll: Enroll) -> None:
        """Request the first or the next certificate, and store it. Raises what `enroll` raises, and FatalError."""
        key = await asyncio.to_thread(self._pending_key)
        request = pb.EnrollRequest(certificate_request=make_request(key), instance=self._instance)
        if self._ordinal is not None:
            request.ordinal = self._ordinal
        response = await enroll(request)
        pair = KeyPair(response.certificate_chain, key_pem(key))
        try:
            certified = LearnerCertificate.of(pair)
        except (PemError, IdentityError) as error:
            raise FatalError(ExitCode.REFUSED, f"the controller issued no usable certificate: {error}") from error
        # Only checks the validity period. The controller checks the signature.
        if (reason := flaw(pair.certificates, pair.certificates[-1:], self._time)) is not None:
            raise FatalError(ExitCode.REFUSED, f"the certificate that the controller issued cannot be used: {reason}")
        await asyncio.to_thread(self._write, pair)
        self.certified = certified
        self.has_enrolled = True

    def _write(self, pair: KeyPair) -> None:
        write_private(self._folder / _IDENTITY_FILE, pair.key + pair.certificate)
        (self._folder / _NEXT_KEY_FILE).unlink(missing_ok=True)

    def discard(self) -> None:
        """Forget the certificate, because the controller does not know it."""
        self.certified = None

    def _flaw(self, pair: KeyPair) -> str | None:
        # The controller may have another root than the learners. Then the issuer of the bootstrap certificate counts.
        roots = (*read_certificates(self.trust.roots), *self.trust.bootstrap.certificates[1:])
        return flaw(pair.certificates, roots, self._time)

    @property
    def _time(self) -> datetime:
        return datetime.fromtimestamp(self._now(), UTC)

    def _load(self) -> LearnerCertificate | None:
        """Return the certificate of an earlier process; None if there is none, or if it belongs to another learner."""
        try:
            pem = (self._folder / _IDENTITY_FILE).read_bytes()
            pair = KeyPair(certificates_pem(read_certificates(pem)), key_pem(read_key(pem)))
            found = LearnerCertificate.of(pair)
        except OSError, PemError, IdentityError:
            return None
        wanted = LearnerIdentity(
            self.trust.identity.federation,
            self._group,
            found.identity.ordinal if self._ordinal is None else self._ordinal,
        )
        return found if found.identity == wanted else None

    def _pending_key(self) -> EllipticCurvePrivateKey:
        """Return the key of the pending enrolment, which may have started before a restart. Raises FatalError."""
        file = self._folder / _NEXT_KEY_FILE
        try:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            if file.exists() and isinstance(kept := read_key(file.read_bytes()), EllipticCurvePrivateKey):
                return kept
            key = new_key()
            write_private(file, key_pem(key))
        except (OSError, PemError) as error:
            raise FatalError(ExitCode.SETTINGS, f"METISFL_STATE_DIR: {self._folder} cannot be used: {error}") from error
        return key


def explain_tls_error(message: str) -> str | None:
    """Return a clear message for gRPC errors about an unexpected certificate of the server; None for other errors."""
    if "CERTIFICATE_VERIFY_FAILED" in message:
        return (
            "the server has no valid certificate of this federation: check the address, and that the bundle or "
            "METISFL_TLS_DIR is up to date. If both are right, a gateway or proxy answers instead of the controller. "
            "Ask the coordinator whether its gateway accepts the federation's route and passes TLS through, and your "
            "administrator whether a proxy inspects TLS"
        )
    if "Hostname Verification" in message:
        return "the server's certificate is not that of this federation's controller: check the address"
    if "WRONG_VERSION_NUMBER" in message:
        return "the server does not use TLS: check the address, and spec.security.tls.mode"
    return None
