"""The one rule for peers: learners, sites, controllers and coordinators work together from `OLDEST_PEER` on.

An older peer is refused before the first round, and told which release to install. Nothing falls back to what such a
peer could do. A feature that is newer than `OLDEST_PEER` gets a capability: see `capabilities`.
"""

from packaging.version import InvalidVersion, Version

OLDEST_PEER = "0.11.0"
"""The oldest release that can take part in a study. Raising it needs a step in the manual on upgrading."""


def release_refusal(release: str, peer: str) -> str | None:
    """Return why a peer of this release cannot take part and what to install, or None if it can.

    `peer` names it in the message, such as "this learner". A peer that states no release number is accepted, because
    a client in another language has none.
    """
    try:
        is_too_old = Version(release) < Version(OLDEST_PEER)
    except InvalidVersion:
        return None
    return too_old(peer, f"release {release}") if is_too_old else None


def too_old(peer: str, release: str = "an earlier release") -> str:
    """Return the refusal of a peer that is known to be older than `OLDEST_PEER`."""
    return f"{peer} has {release} of metisfl-operator, and needs {OLDEST_PEER} or later: install such a release there"
