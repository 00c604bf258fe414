"""`spec.security`: how a federation is protected."""

from enum import StrEnum
from typing import Annotated

from pydantic import Field, StringConstraints

from metisfl.spec.conditions import Json
from metisfl.spec.constraint import Constraint
from metisfl.spec.fields import ObjectName, SpecModel
from metisfl.spec.members import only_for
from metisfl.tls.names import server_name

LEARNER_ID_PATTERN = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?-[0-9]{1,5}$"

LearnerId = Annotated[str, StringConstraints(pattern=LEARNER_ID_PATTERN, min_length=3, max_length=26)]


HOST_NAME_PATTERN = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$"

HostName = Annotated[str, StringConstraints(pattern=HOST_NAME_PATTERN, min_length=1, max_length=253)]


class TlsMode(StrEnum):
    AUTO = "Auto"
    CERT_MANAGER = "CertManager"
    SECRET = "Secret"
    DISABLED = "Disabled"


class IssuerKind(StrEnum):
    ISSUER = "Issuer"
    CLUSTER_ISSUER = "ClusterIssuer"


class IssuerRef(SpecModel):
    """The cert-manager issuer. It must be able to issue CA certificates. An issuer of type CA can do that, but an ACME
    issuer cannot."""

    name: ObjectName
    """Name of the issuer. An issuer of kind Issuer must be in the federation's namespace."""

    kind: IssuerKind = IssuerKind.ISSUER
    """Issuer: for one namespace. ClusterIssuer: for the whole cluster."""


class CertManagerSpec(SpecModel):
    """Settings for mode CertManager, which obtains certificates from cert-manager."""

    issuer_ref: IssuerRef


class SecretTlsSpec(SpecModel):
    """For mode Secret: names of Secrets in the federation's namespace, each with tls.crt, tls.key and ca.crt. The
    operator reads them and never changes them."""

    server: ObjectName
    """Secret with the controller's certificate. Its ca.crt is what learners trust."""

    client_issuer: ObjectName
    """Secret with the certificate authority that signs the learners' certificates. That authority should not be able to
    sign other certificate authorities. The Secret's ca.crt is the root of this authority."""

    server_name: HostName | None = None
    """DNS name in the controller's certificate. Default: controller.<the Federation's UID>.metisfl.internal."""


class TlsSpec(SpecModel):
    """Mutual TLS between learners and the controller."""

    mode: TlsMode = TlsMode.AUTO
    """Auto: the operator creates a certificate authority for this federation, and every learner gets its own
    certificate. CertManager: the same, but a cert-manager issuer signs the authority and the controller's certificate.
    Secret: the same, but you provide the authority and the controller's certificate. Disabled: traffic is not
    encrypted, and anyone who can reach the controller can join."""

    cert_manager: CertManagerSpec | None = None
    secret: SecretTlsSpec | None = None

    host_name: Annotated[HostName | None, Field(alias="serverName")] = None
    """Server name that learners send (SNI), by which an Ingress or a Gateway distinguishes federations. Set it if the
    listener has a host name of its own: digits.fl.example.org matches *.fl.example.org. For mode Secret, set
    secret.serverName instead. By default, controller.<the Federation's UID>.metisfl.internal."""

    # A kubelet may take 90 seconds to update a mounted Secret. A third of the minimum is 100 seconds.
    certificate_seconds: Annotated[int, Field(ge=300, le=31_536_000)] = 604_800
    """Lifetime of the certificates of the controller and the learners. Each is renewed after two thirds of its
    lifetime."""

    bootstrap_seconds: Annotated[int, Field(ge=60, le=31_536_000)] = 2_592_000
    """Lifetime of a group's bootstrap certificate, with which new learners enrol. A bundle is valid for as long."""

    @property
    def enabled(self) -> bool:
        return self.mode is not TlsMode.DISABLED

    def server_name(self, uid: str) -> str:
        """The DNS name of the controller of the federation with this UID. Raises IdentityError."""
        configured_name = self.secret.server_name if self.secret else self.host_name
        return configured_name or server_name(uid)

    def server_names(self, uid: str) -> list[str]:
        """Return all DNS names in the controller's certificate.

        They include the default name even if the spec sets another, because learners with an older bundle still use it.
        """
        names = [self.server_name(uid)]
        if self.host_name:
            names.append(server_name(uid))
        return list(dict.fromkeys(names))


class ModelKeySecretRef(SpecModel):
    name: ObjectName
    """Name of a Secret in the same namespace. Its entry `key` is a file that `metisfl key new` wrote."""


class SecuritySpec(SpecModel):
    """Settings for mutual TLS, for the key that encrypts models, and for revoking a learner's access."""

    tls: TlsSpec = TlsSpec()

    model_key_secret_ref: ModelKeySecretRef | None = None
    """Secret with the key that encrypts the models, for secure aggregation of type Ckks and for topology Swarm. Only
    the pods of learners and evaluators mount it. By default, the Secret <name of the Federation>-model-key."""

    revoked: Annotated[
        list[LearnerId], Field(max_length=1000, json_schema_extra={"x-kubernetes-list-type": "set"})
    ] = []
    """Learners whose access is revoked immediately, as <group>-<ordinal>. Their certificates stay invalid after they
    are removed from the list, but they can then enrol again."""

    confirmed_restore: Annotated[str, StringConstraints(min_length=1, max_length=64)] | None = None
    """After a restore from a backup, external sites wait until this is the code in the warning RestoreNotConfirmed. It
    confirms that `revoked` is up to date."""


def _revoked_once(security: Json) -> bool:
    revoked = security.get("revoked", [])
    return len(revoked) == len(set(revoked))


CONSTRAINTS: tuple[Constraint, ...] = (
    only_for(
        ("spec", "security", "tls"),
        {"certManager": TlsMode.CERT_MANAGER, "secret": TlsMode.SECRET},
        "certManager is required for mode CertManager, and tls.secret for mode Secret; they are not allowed for other "
        "modes",
        selector="mode",
        required=True,
    ),
    only_for(
        ("spec", "security", "tls"),
        {"serverName": (TlsMode.AUTO, TlsMode.CERT_MANAGER)},
        "serverName is for modes Auto and CertManager; with mode Secret, use secret.serverName",
        selector="mode",
    ),
    Constraint(
        path=("spec", "security"),
        message="revoked must name each learner once",
        holds=_revoked_once,
        # The API server refuses duplicates itself: the list's type is set.
        cel="",
    ),
)
