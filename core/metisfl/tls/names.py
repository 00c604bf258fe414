"""Names in certificates: `metisfl://<federation UID>/learner/<group>/<ordinal>` and `…/bootstrap/<group>`.

The controller has one name for all its addresses, which is derived from the federation's UID. Learners send it as SNI
and verify it, whatever load balancer, tunnel or proxy they connect to.
"""

import re
from dataclasses import dataclass

_UID = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
_GROUP = r"[a-z0-9](?:[a-z0-9-]{0,18}[a-z0-9])?"
_LEARNER = re.compile(rf"metisfl://({_UID})/learner/({_GROUP})/(0|[1-9][0-9]{{0,4}})")
_BOOTSTRAP = re.compile(rf"metisfl://({_UID})/bootstrap/({_GROUP})")


class IdentityError(ValueError):
    """A name is not one that a certificate of a federation can have."""


@dataclass(frozen=True)
class LearnerIdentity:
    """A learner of a federation."""

    federation: str
    """The federation's UID."""

    group: str
    ordinal: int

    @property
    def learner(self) -> str:
        """The learner's id, `<group>-<ordinal>`."""
        return f"{self.group}-{self.ordinal}"

    @property
    def uri(self) -> str:
        return f"metisfl://{self.federation}/learner/{self.group}/{self.ordinal}"


@dataclass(frozen=True)
class BootstrapIdentity:
    """The holder of a bootstrap certificate, who may enrol learners of one group."""

    federation: str
    group: str

    @property
    def uri(self) -> str:
        return f"metisfl://{self.federation}/bootstrap/{self.group}"


Identity = LearnerIdentity | BootstrapIdentity


def parse_identity(uri: str) -> Identity:
    """The identity in a URI. Raises IdentityError."""
    if match := _LEARNER.fullmatch(uri):
        return LearnerIdentity(federation=match[1], group=match[2], ordinal=int(match[3]))
    if match := _BOOTSTRAP.fullmatch(uri):
        return BootstrapIdentity(federation=match[1], group=match[2])
    raise IdentityError(f"'{uri[:200]}' names neither a learner nor a bootstrap certificate of a federation")


def server_name(federation: str) -> str:
    """The controller's name in its certificate and in SNI, for the federation with this UID. Raises IdentityError."""
    if not re.fullmatch(_UID, federation):
        raise IdentityError(f"the federation's UID '{federation[:80]}' cannot be part of a host name")
    return f"controller.{federation}.metisfl.internal"
