"""Reads the operator's own pull secrets, which the kubelet mounts and keeps up to date."""

import json
from pathlib import Path
from typing import Any


def read_credentials(folder: Path) -> dict[str, Any]:
    """The credentials by registry. If several files name a registry, the first one counts."""
    credentials: dict[str, Any] = {}
    for path in sorted(folder.glob("*.json"), reverse=True):
        credentials |= json.loads(path.read_bytes()).get("auths") or {}
    return credentials
