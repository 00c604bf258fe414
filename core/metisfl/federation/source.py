"""The ConfigMap with the learners' code, as the operator and `metisfl submit` identify it."""

import hashlib
import json
from collections.abc import Mapping
from typing import Any

CONTENT_FIELDS = ("data", "binaryData")


def source_sha256(config_map: Mapping[str, Any]) -> str:
    """The digest of a ConfigMap's files: SHA-256 of `data` and `binaryData` as compact JSON with sorted keys."""
    content = {field: config_map.get(field) or {} for field in CONTENT_FIELDS}
    return hashlib.sha256(json.dumps(content, sort_keys=True, separators=(",", ":")).encode()).hexdigest()


def pinned_name(federation: str, sha256: str) -> str:
    """The name of an immutable ConfigMap with this digest."""
    return f"{federation}{_suffix(sha256)}"


def is_pinned(config_map: Mapping[str, Any]) -> bool:
    """Return whether the ConfigMap is immutable and named after its content, so that its name always means the same
    files.
    """
    name: str = config_map["metadata"]["name"]
    return bool(config_map.get("immutable")) and name.endswith(_suffix(source_sha256(config_map)))


def _suffix(sha256: str) -> str:
    return f"-source-{sha256[:10]}"
