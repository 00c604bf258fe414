"""Recognises keys and passwords in a project's files and parameters, so that they are not passed on by accident."""

from __future__ import annotations

import re

_KEY_NAMES = re.compile(
    r".*\.(pem|key|p12|pfx|jks|env)|id_(rsa|ecdsa|ed25519).*|"
    r"(.*[-_.])?(secrets?|credentials?|tokens?|passwords?|api[-_]?keys?|kubeconfig)([-_.].*)?",
    re.IGNORECASE,
)
_KEY_CONTENT = re.compile(
    rb"PRIVATE KEY-----|client-key-data|aws_secret_access_key\s*=\s*\w{20}|(?m:^kind: Secret\s*$)"
    rb"|://[\w.%-]*:[^\s/@${<'\"]+@"
)
_PASSWORD_IS = rb"(?i)(passw(or)?d|(api|secret)[-_]?key|client[-_]?secret|(access|auth|api|hf)[-_]?token)['\"]? *[:=] *"
_PASSWORD_IN_CODE = re.compile(_PASSWORD_IS + rb"['\"][^\s'\"${<]{6,}['\"]")
_PASSWORD_IN_SETTINGS = re.compile(_PASSWORD_IS + rb"['\"]?[^\s'\",${<]{6}")
"""Placeholders such as ${PASSWORD}, and short values such as null, are no passwords."""

_SIGNED_URL = re.compile(r"://.*\?")
_SHORTEST_SECRET = 8


def is_name_of_key(name: str) -> bool:
    """Return whether the name of a file or a parameter suggests a secret."""
    return _KEY_NAMES.fullmatch(name) is not None


def has_credentials(content: bytes, *, is_code: bool) -> bool:
    """Return whether Python code or a settings file contains a private key or a password."""
    password = _PASSWORD_IN_CODE if is_code else _PASSWORD_IN_SETTINGS
    return bool(_KEY_CONTENT.search(content) or password.search(content))


def is_secret_parameter(name: str, value: str) -> bool:
    """Return whether a parameter may be a secret. A short value, as in `max_tokens: 512`, is none."""
    if is_name_of_key(name) and len(value) >= _SHORTEST_SECRET:
        return True
    return _SIGNED_URL.search(value) is not None or has_credentials(f"{name}: {value}".encode(), is_code=False)
