"""Checks in every call except Enroll whether the client's certificate belongs to the learner."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import NoReturn, Protocol

import grpc

from metisfl.tls.names import BootstrapIdentity, IdentityError
from metisfl_controller.clock import Clock
from metisfl_controller.security.audit import Action, Audit
from metisfl_controller.security.issued import (
    IssuedCertificates,
    NotConfirmedError,
    RevokedError,
    UnknownCertificateError,
)
from metisfl_controller.security.peers import Peer, peer
from metisfl_controller.state.records import StateError


class NotAdmittedError(Exception):
    """The call is refused with `code` and this message."""

    def __init__(self, code: grpc.StatusCode, words: str) -> None:
        super().__init__(words)
        self.code = code


class Authorizer(Protocol):
    """Decides who may make a call. Both methods raise NotAdmittedError."""

    def caller(self, context: grpc.aio.ServicerContext) -> str | None:
        """The id of the calling learner, from its certificate; None if TLS is disabled."""

    def admit(self, learner: str, context: grpc.aio.ServicerContext) -> None:
        """Raise NotAdmittedError unless the client may act as the learner with this id."""


class OpenAuthorizer:
    """Accepts all clients, because TLS is disabled."""

    def caller(self, context: grpc.aio.ServicerContext) -> str | None:
        return None

    def admit(self, learner: str, context: grpc.aio.ServicerContext) -> None:
        pass


@dataclass(frozen=True)
class CertificateAuthorizer:
    """Accepts learners with a certificate that this federation has issued and not revoked."""

    federation: str
    """The federation's UID."""
    certificates: IssuedCertificates
    clock: Clock
    audit: Audit
    readmit: Callable[[Peer, str], None]
    """See `Enrolment.readmit`."""

    def caller(self, context: grpc.aio.ServicerContext) -> str:
        client_name = ""
        try:
            client = peer(context)
            client_name = client.name if client else ""
            return self._learner_of(client, context)
        except (NotConfirmedError, StateError) as error:
            raise NotAdmittedError(grpc.StatusCode.UNAVAILABLE, str(error)) from error
        except (IdentityError, RevokedError) as error:
            self._refuse(grpc.StatusCode.PERMISSION_DENIED, str(error), client_name, context)
        except UnknownCertificateError as error:
            self._refuse(grpc.StatusCode.UNAUTHENTICATED, str(error), client_name, context)

    def admit(self, learner: str, context: grpc.aio.ServicerContext) -> None:
        if (caller := self.caller(context)) != learner:
            message = f"the certificate belongs to {caller} and cannot be used for {learner[:80]}"
            self._refuse(grpc.StatusCode.PERMISSION_DENIED, message, learner, context)

    def _learner_of(self, caller: Peer | None, context: grpc.aio.ServicerContext) -> str:
        """Return the id of the learner to which the client's certificate was issued.

        Raises IdentityError, UnknownCertificateError, RevokedError or NotConfirmedError if it is not accepted.
        """
        if caller is None:
            raise IdentityError("this controller requires a certificate from every learner")
        identity = caller.identity
        if isinstance(identity, BootstrapIdentity):
            raise IdentityError("a bootstrap certificate only allows the Enroll call: enrol first")
        if identity.federation != self.federation:
            raise IdentityError(f"the certificate belongs to another federation (uid {identity.federation})")
        if not self.certificates.knows(caller.serial):
            self.readmit(caller, context.peer())
        # The recorded entry for this key counts, not the name in the certificate, because the root may have signed
        # other authorities.
        return self.certificates.recognise(caller.serial, caller.key, self.clock()).learner

    def _refuse(self, code: grpc.StatusCode, words: str, learner: str, context: grpc.aio.ServicerContext) -> NoReturn:
        self.audit.record(Action.CALL_REFUSED, learner, context.peer(), words)
        raise NotAdmittedError(code, words)
