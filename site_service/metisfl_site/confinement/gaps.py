"""The restrictions that a machine may be unable to enforce, and their descriptions."""

from collections.abc import Collection, Iterable
from enum import StrEnum
from typing import Self

NOT_CONFINED = "not confined"


class ConfinementError(Exception):
    """A learner cannot be confined as required. The message says what to do."""


class Gap(StrEnum):
    """A restriction that a machine cannot enforce.

    `effect` says what a study can then do, and completes the sentence "a study can". `remedy` says what the machine
    needs in order to enforce the restriction.
    """

    effect: str
    remedy: str

    def __new__(cls, name: str, effect: str = "", remedy: str = "") -> Self:
        gap = str.__new__(cls, name)
        gap._value_ = name
        gap.effect = effect
        gap.remedy = remedy
        return gap

    FILES = "Files", "read and change all files of this user, also the site's key", "Linux 5.13 with Landlock"
    PROCESSES = "Processes", "read the memory and environment of this user's processes", "Linux 5.13 with Landlock"
    NETWORK = "Network", "connect to any address", "Linux on x86-64 or ARM64 with seccomp"
    PERMISSIONS = "Permissions", "change the permissions of this user's files", "Linux on x86-64 or ARM64 with seccomp"
    TRUNCATION = "Truncation", "empty this user's files", "Linux 6.2 with Landlock, or user namespaces"
    SIGNALS = "Signals", "end this user's processes", "Linux 6.12 with Landlock, or user namespaces"
    UNIX_SOCKETS = (
        "UnixSockets",
        "use the local services that accept this user; Docker or a systemd user session would run any command for it",
        "Linux 7.1 with Landlock",
    )
    SHARED_MEMORY = "SharedMemory", "read and change this user's shared memory", "user namespaces"
    SCRIPT_NETWORK = "ScriptNetwork", "connect to any address if it is a script", "user namespaces"
    """Scripts can use the machine's network.

    This gap only exists if the site accepts it. Otherwise, scripts get no network, and their ranks cannot reach each
    other.
    """

    @property
    def explanation(self) -> str:
        return f"{self}: a study can {self.effect}. To close this gap, use {self.remedy}"


def in_order(gaps: Collection[Gap]) -> list[Gap]:
    """Return the gaps in the order in which `Gap` defines them."""
    return [gap for gap in Gap if gap in gaps]


def described(gaps: Collection[Gap]) -> str:
    """Describe the confinement for the ledger and the steward. A study that can use all files is not confined."""
    if Gap.FILES in gaps:
        return f"{NOT_CONFINED}, because of the gaps {', '.join(in_order(gaps))}"
    return f"confined, with the gaps {', '.join(in_order(gaps))}" if gaps else "confined, without gaps"


def check_accepted(found: Collection[Gap], accepted: Iterable[Gap], setting: str) -> None:
    """Raise ConfinementError if a gap was found that is not accepted. `setting` names where gaps are accepted."""
    refused = in_order({*found} - {*accepted, Gap.SCRIPT_NETWORK})
    if refused:
        lines = "".join(f"\n  {gap.explanation}" for gap in refused)
        raise ConfinementError(
            f"this machine cannot confine studies fully. Close each gap, or name it in {setting}:{lines}"
        )
