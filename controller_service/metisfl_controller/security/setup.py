"""Creates the security components at startup."""

import asyncio
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import grpc

from metisfl.host.callers import Callers
from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.settings import SettingsError
from metisfl.spec import FederationSpec
from metisfl_controller.clock import Clock
from metisfl_controller.security.audit import Action, Audit
from metisfl_controller.security.authorization import Authorizer, CertificateAuthorizer, OpenAuthorizer
from metisfl_controller.security.credentials import TlsFolder
from metisfl_controller.security.enrolment import Enrolment
from metisfl_controller.security.issued import Issued, IssuedCertificates
from metisfl_controller.security.store import SecurityStore
from metisfl_controller.settings import Settings


@dataclass(frozen=True)
class Security:
    """The security components of a controller. `tls` and `enrolment` are None where TLS is disabled."""

    authorizer: Authorizer
    audit: Audit
    certificates: IssuedCertificates
    store: SecurityStore
    clock: Clock
    tls: TlsFolder | None = None
    enrolment: Enrolment | None = None

    @classmethod
    def open(cls, settings: Settings, spec: FederationSpec, uid: str, clock: Clock, log: ContextLogger) -> Security:
        """Create the components, and load the stored certificates. Call it after this process has locked the state
        directory. Raises SettingsError, CredentialsError or StateError."""
        tls = _tls_folder(settings, spec, uid, log)
        store = SecurityStore(settings.state_dir)
        audit = Audit(store.record, clock, log, Callers(settings.state_dir).behind)
        certificates = IssuedCertificates()
        certificates.amend(_group_sizes(spec), _announced_groups(settings, spec), spec.security.revoked, clock())
        security = cls(OpenAuthorizer(), audit, certificates, store, clock)

        # Learners may have been revoked while no controller was running.
        revoked = certificates.load(store.certificates(clock()), clock())
        store.keep(revoked)
        security._audit_revocations(revoked)

        if tls is None:
            log.warning("TLS is disabled: traffic is not encrypted, and anyone who can reach this port can join")
            return security

        lifetime = timedelta(seconds=settings.certificate_seconds or spec.security.tls.certificate_seconds)
        enrolment = Enrolment(
            federation=uid,
            certificates=certificates,
            issuer=tls.issuer,
            lifetime=lifetime,
            store=store.keep,
            clock=clock,
            audit=audit,
        )
        authorizer = CertificateAuthorizer(uid, certificates, clock, audit, enrolment.readmit)
        return cls(authorizer, audit, certificates, store, clock, tls=tls, enrolment=enrolment)

    async def amend(self, settings: Settings, spec: FederationSpec) -> None:
        """Apply a changed spec. Changes of groups and revocations take effect immediately, and are durable when this
        returns."""
        now = self.clock()
        revoked = self.certificates.amend(
            _group_sizes(spec), _announced_groups(settings, spec), spec.security.revoked, now
        )
        await asyncio.to_thread(self.store.keep, revoked)
        self._audit_revocations(revoked)

    def _audit_revocations(self, revoked: list[Issued]) -> None:
        for entry in revoked:
            issued_at = datetime.fromtimestamp(entry.issued_at, UTC)
            self.audit.record(
                Action.REVOKED, entry.learner, "", f"certificate {entry.serial} of {issued_at:%Y-%m-%d %H:%M}"
            )

    async def enroll(self, request: pb.EnrollRequest, context: grpc.aio.ServicerContext) -> pb.EnrollResponse:
        if self.enrolment is None:
            await context.abort(
                grpc.StatusCode.FAILED_PRECONDITION, "TLS is disabled in this federation: there are no certificates"
            )
            raise AssertionError("abort raises")
        return await self.enrolment.enroll(request, context)

    def listen(self, server: grpc.aio.Server, address: str) -> int:
        """Let the server listen on an address, and return the port. Raises RuntimeError if the address is not
        available."""
        if self.tls is None:
            port: int = server.add_insecure_port(address)
        else:
            port = server.add_secure_port(address, self.tls.server.credentials())
        return port

    async def close(self) -> None:
        await self.audit.flush()
        await asyncio.to_thread(self.store.close)


def _tls_folder(settings: Settings, spec: FederationSpec, uid: str, log: ContextLogger) -> TlsFolder | None:
    """Read the controller's certificates, or return None if TLS is disabled.

    Raises SettingsError if their folder is not set, and CredentialsError if they cannot be used.
    """
    if not spec.security.tls.enabled:
        return None
    if settings.tls_dir is None:
        raise SettingsError(
            f"METISFL_TLS_DIR is not set, and security.tls.mode is {spec.security.tls.mode}: name the folder with the "
            "controller's certificates, or set the mode to Disabled"
        )
    return TlsFolder(settings.tls_dir, uid, log)


def _group_sizes(spec: FederationSpec) -> dict[str, int]:
    return {group.name: group.size for group in spec.learner_groups}


def _announced_groups(settings: Settings, spec: FederationSpec) -> frozenset[str]:
    """Return the groups whose pods the operator announces, which are all except the external ones.

    For an aggregator, it announces the Federation of its group.
    """
    return frozenset(group.name for group in spec.learner_groups if settings.announced_pods and not group.external)
