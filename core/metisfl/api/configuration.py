"""Identifies a version of the controller's configuration, so that the operator can tell when it has been read."""

import hashlib


def configuration_digest(federation: str, partition_plan: str, sources: str = "") -> str:
    """Digest of the contents of the configuration files, in hexadecimal. The controller reports the digest of what
    it has read, and the operator compares it with the digest of what it has written."""
    content = hashlib.sha256(federation.encode())
    content.update(b"\0")
    content.update(partition_plan.encode())
    content.update(sources.encode())
    return content.hexdigest()[:16]
