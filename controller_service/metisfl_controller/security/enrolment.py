"""The Enroll call: issues learners' certificates for certificate requests."""

import asyncio
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

import grpc
from cryptography import x509

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.tls.authority import BACKDATED, Authority, PublicKey, issue_client
from metisfl.tls.names import BootstrapIdentity, IdentityError, LearnerIdentity
from metisfl.tls.pem import certificates_pem, issued_by
from metisfl.tls.requests import RequestError, fingerprint, requested_key
from metisfl_controller.clock import Clock
from metisfl_controller.security.audit import Action, Audit
from metisfl_controller.security.issued import (
    EnrolmentRefusedError,
    Issued,
    IssuedCertificates,
    NotAnnouncedError,
    NotConfirmedError,
    RevokedError,
    UnknownCertificateError,
)
from metisfl_controller.security.peers import Peer, peer
from metisfl_controller.state.records import StateError

ANNOUNCEMENT_SECONDS = 10.0
"""How long the enrolment of a pod waits for the operator to announce the pod. After that, the learner is asked to try
again."""

_POLL_SECONDS = 0.1
MAX_INSTANCE_CHARACTERS = 64


@dataclass(frozen=True)
class Grant:
    """The permission to issue a certificate."""

    group: str
    ordinal: int
    instance: str
    renews: str = ""


@dataclass(frozen=True)
class Enrolment:
    """Issues certificates. `issuer` reads the client issuer, which may have been renewed. `store` makes entries durable
    or raises StateError, and it blocks."""

    federation: str
    """The federation's UID."""
    certificates: IssuedCertificates
    issuer: Callable[[], Authority]
    lifetime: timedelta
    store: Callable[[list[Issued]], None]
    clock: Clock
    audit: Audit
    _waiting: Counter[str] = field(default_factory=Counter)
    """Number of calls that wait for an announcement, by group."""

    async def enroll(self, request: pb.EnrollRequest, context: grpc.aio.ServicerContext) -> pb.EnrollResponse:
        """Answer an Enroll call with a new certificate, or abort it with the reason for the refusal."""
        client_name = ""
        try:
            client = peer(context)
            if client is None or client.identity.federation != self.federation:
                raise EnrolmentRefusedError("the certificate does not belong to this federation")
            client_name = client.name
            key = requested_key(request.certificate_request)
            grant = await self._grant(client, request, fingerprint(key))
            return await self._issue(grant, key, context)
        except (EnrolmentRefusedError, RevokedError, IdentityError) as error:
            self.audit.record(Action.ENROLMENT_REFUSED, client_name, context.peer(), str(error))
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, str(error))
        except RequestError as error:
            self.audit.record(Action.ENROLMENT_REFUSED, client_name, context.peer(), str(error))
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, str(error))
        except UnknownCertificateError as error:
            self.audit.record(Action.ENROLMENT_REFUSED, client_name, context.peer(), str(error))
            await context.abort(grpc.StatusCode.UNAUTHENTICATED, str(error))
        except (NotAnnouncedError, NotConfirmedError, StateError) as error:
            await context.abort(grpc.StatusCode.UNAVAILABLE, str(error))
        raise AssertionError("abort raises")

    def readmit(self, caller: Peer, address: str) -> None:
        """Record an unknown certificate if it was issued after the backup from which this controller was restored.

        This happens once for each learner, and then blocks until the entry is stored. Raises StateError.
        """
        identity = caller.identity
        certificate = caller.certificate
        if not isinstance(identity, LearnerIdentity) or not issued_by(certificate, self.issuer().certificate):
            return
        issued_at = certificate.not_valid_before_utc + BACKDATED
        grant = Grant(identity.group, identity.ordinal, instance="")
        successor = _issued_entry(certificate, grant, caller.key, issued_at.timestamp())
        if entries := self.certificates.succession(successor, self.clock()):
            self.store(entries)
            self.certificates.load(entries, self.clock())
            detail = f"certificate {caller.serial} of {issued_at:%Y-%m-%d %H:%M}, which is newer than the stored state"
            self.audit.record(Action.READMITTED, identity.learner, address, detail)

    async def _grant(self, caller: Peer, request: pb.EnrollRequest, key: str) -> Grant:
        """Decide for which learner to issue a certificate: a learner renews its own, and other callers enrol."""
        identity = caller.identity
        if isinstance(identity, LearnerIdentity):
            renewed = self.certificates.renew(caller.serial, caller.key, key, self.clock())
            return Grant(renewed.group, renewed.ordinal, renewed.instance, renews=caller.serial)

        self._check_bootstrap(caller.certificate)
        instance = request.instance[:MAX_INSTANCE_CHARACTERS]
        requested_ordinal = request.ordinal if request.HasField("ordinal") else None
        ordinal = await self._enrol(identity, requested_ordinal, instance, key)
        return Grant(identity.group, ordinal, instance)

    def _check_bootstrap(self, certificate: x509.Certificate) -> None:
        """Check that a bootstrap certificate has not expired, and was signed by this federation's client issuer.

        The TLS handshake ensures neither: connections can outlive certificates, and the root may have signed other
        authorities.
        """
        expires_at = certificate.not_valid_after_utc
        if self.clock() >= expires_at.timestamp():
            raise EnrolmentRefusedError(f"the bootstrap certificate expired at {expires_at:%Y-%m-%d %H:%M:%S} UTC")
        if not issued_by(certificate, self.issuer().certificate):
            # In a cluster, the certificate is about to be renewed, so the learner should try again.
            raise UnknownCertificateError(
                "the bootstrap certificate is not signed by this federation's current client issuer: get a new bundle"
            )

    async def _enrol(self, identity: BootstrapIdentity, ordinal: int | None, instance: str, key: str) -> int:
        """Return the ordinal for which a new learner may enrol, after waiting for the operator to announce its pod.

        The wait lasts up to ANNOUNCEMENT_SECONDS. The number of waiting calls is limited to the size of the group,
        because anyone with the bootstrap certificate can call repeatedly.
        """
        group = identity.group
        try:
            return self.certificates.enrol(group, ordinal, instance, key, self.clock())
        except NotAnnouncedError as error:
            if self._waiting[group] >= self.certificates.group_sizes[group]:
                raise NotAnnouncedError(f"{error}; {self._waiting[group]} of the group are already waiting") from None

        self._waiting[group] += 1
        try:
            return await self._enrol_once_announced(group, ordinal, instance, key)
        finally:
            self._waiting[group] -= 1

    async def _enrol_once_announced(self, group: str, ordinal: int | None, instance: str, key: str) -> int:
        """Retry the enrolment until the operator has announced the pod, and return the learner's ordinal."""
        began = asyncio.get_running_loop().time()
        while True:
            await asyncio.sleep(_POLL_SECONDS)
            try:
                return self.certificates.enrol(group, ordinal, instance, key, self.clock())
            except NotAnnouncedError:
                if asyncio.get_running_loop().time() - began > ANNOUNCEMENT_SECONDS:
                    raise

    async def _issue(self, grant: Grant, key: PublicKey, context: grpc.aio.ServicerContext) -> pb.EnrollResponse:
        """Sign a certificate for `key`, store its entry, and return the response. Raises StateError."""
        issuer = self.issuer()
        now = self.clock()
        identity = LearnerIdentity(self.federation, grant.group, grant.ordinal)
        issued_at = datetime.fromtimestamp(now, UTC)
        certificate = issue_client(issuer, identity, key, self.lifetime, issued_at)
        issued = _issued_entry(certificate, grant, fingerprint(key), now)

        # Recorded before the first await, so that concurrent requests see it.
        changed_entries = self.certificates.add(issued, now)
        try:
            await asyncio.to_thread(self.store, changed_entries)
        except StateError:
            self.certificates.withdraw(issued)
            raise

        self.audit.record(
            Action.RENEWED if grant.renews else Action.ENROLLED,
            identity.learner,
            context.peer(),
            f"certificate {issued.serial} until {certificate.not_valid_after_utc:%Y-%m-%dT%H:%M:%SZ}",
        )
        return pb.EnrollResponse(
            group=grant.group,
            ordinal=grant.ordinal,
            certificate_chain=certificates_pem([certificate, *issuer.chain]),
        )


def _issued_entry(certificate: x509.Certificate, grant: Grant, key: str, now: float) -> Issued:
    return Issued(
        serial=f"{certificate.serial_number:x}",
        group=grant.group,
        ordinal=grant.ordinal,
        instance=grant.instance,
        key=key,
        issued_at=now,
        expires_at=certificate.not_valid_after_utc.timestamp(),
        renews=grant.renews,
    )
