"""Recognises keys and passwords in a project's files and parameters, so that they are not passed on by accident."""

import re

NO_SECRET = "pragma: allowlist secret"
"""The comment that accepts a false alarm in its line, as it does for the tool detect-secrets."""

_KEY_NAMES = re.compile(
    r".*\.(pem|key|p12|pfx|jks|env)|id_(rsa|ecdsa|ed25519).*|"
    r"(.*[-_.])?(secrets?|credentials?|tokens?|passwords?|api[-_]?keys?|kubeconfig)([-_.].*)?",
    re.IGNORECASE,
)
_KEY_CONTENT = (
    rb"PRIVATE KEY-----|client-key-data|aws_secret_access_key\s*=\s*\w{20}|(?m:^kind: Secret\s*$)"
    rb"|://[\w.%-]*:[^\s/@${<'\"]+@"
)
_PASSWORD_IS = rb"(?i)(passw(or)?d|(api|secret)[-_]?key|client[-_]?secret|(access|auth|api|hf)[-_]?token)['\"]? *[:=] *"
_PASSWORD_IN_CODE = _PASSWORD_IS + rb"['\"][^\s'\"${<]{6,}['\"]"
_PASSWORD_IN_SETTINGS = _PASSWORD_IS + rb"['\"]?[^\s'\",${<]{6}"
"""Placeholders such as ${PASSWORD}, and short values such as null, are no passwords."""

_LIKELY_SECRETS = (
    # The tokens of Hugging Face, GitHub, OpenAI and AWS can be recognised wherever they are.
    rb"\b(hf_[A-Za-z0-9]{30}|gh[opsu]_[A-Za-z0-9]{30}|github_pat_\w{30}|sk-[\w-]{32}|AKIA[A-Z0-9]{16})",
    # A password is assigned with a type, to an item of os.environ, or as the default of an option.
    rb"(?i)(passw(or)?d|_pass|pwd)(['\"]\]? *[:=]|(: *str)? *=|['\"], *default=) *['\"][^\s'\"${<]{6,}['\"]",
    rb"(?i)(getenv|\.get)\(['\"]\w*passw(or)?d['\"], *['\"][^\s'\"${<]{6,}['\"]",
    # Keys and tokens also occur in dictionaries and vocabularies, so only a long value with a digit counts.
    rb"(?i)(key|token|secret)['\"]?\]?(: *str)? *[:=] *['\"]?(?=[a-z/+-]{0,64}\d)[a-z0-9/+-]{24}",
    # These are the connection strings of ODBC and PostgreSQL, and the signature in a URL.
    rb"(?i)(;|\b(host|port|user|dbname)=[^\s,]+ ) *(pwd|password|accountkey)=[^\s;'\"${<%]{6}",
    rb"(?i)[?&](sig|(x-amz-|x-goog-)?signature|token)=[\w%-]{16}",
)
_SIGNED_URL = re.compile(r"://.*\?")
_SHORTEST_SECRET = 8


def is_name_of_key(name: str) -> bool:
    """Return whether the name of a file or a parameter suggests a secret."""
    return _KEY_NAMES.fullmatch(name) is not None


def line_of_secret(content: bytes, *, is_code: bool) -> int | None:
    """Return the number of the first line of Python code or a settings file that may have a key or a password."""
    if NO_SECRET.encode() in content:
        content = b"\n".join(b"" if NO_SECRET.encode() in line else line for line in content.split(b"\n"))
    patterns = (_KEY_CONTENT, _PASSWORD_IN_CODE if is_code else _PASSWORD_IN_SETTINGS, *_LIKELY_SECRETS)
    starts = [match.start() for pattern in patterns if (match := re.search(pattern, content))]
    return content.count(b"\n", 0, min(starts)) + 1 if starts else None


def is_secret_parameter(name: str, value: str) -> bool:
    """Return whether a parameter may be a secret. A short value, as in `max_tokens: 512`, is none."""
    if is_name_of_key(name) and len(value) >= _SHORTEST_SECRET:
        return True
    return bool(_SIGNED_URL.search(value) or line_of_secret(f"{name}: {value}".encode(), is_code=False))
