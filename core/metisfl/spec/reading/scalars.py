"""Determines the value of a YAML scalar without quotes, as kubectl reads it.

kubectl follows the rules of go-yaml, which differ from Python's: `y` and `1e-3` are strings in Python, and a boolean
and a number for kubectl. `12:30` is the other way round.
"""

import math
import re

Scalar = str | int | float | bool | None

# resolve.go of go-yaml 2, which sigs.k8s.io/yaml uses.
_WORDS: dict[str, Scalar] = {
    **dict.fromkeys(["y", "Y", "yes", "Yes", "YES", "true", "True", "TRUE", "on", "On", "ON"], True),
    **dict.fromkeys(["n", "N", "no", "No", "NO", "false", "False", "FALSE", "off", "Off", "OFF"], False),
    **dict.fromkeys(["", "~", "null", "Null", "NULL"], None),
    **dict.fromkeys([".inf", ".Inf", ".INF", "+.inf", "+.Inf", "+.INF"], math.inf),
    **dict.fromkeys(["-.inf", "-.Inf", "-.INF"], -math.inf),
    **dict.fromkeys([".nan", ".NaN", ".NAN"], math.nan),
}
_NUMBER_START = re.compile(r"[-+.0-9]")
_INTEGERS = {
    8: re.compile(r"[-+]?0[oO]?[0-7]+"),
    16: re.compile(r"[-+]?0[xX][0-9a-fA-F]+"),
    2: re.compile(r"[-+]?0[bB][01]+"),
    10: re.compile(r"[-+]?(0|[1-9][0-9]*)"),
}
_FLOAT = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?")


def kubectl_value(text: str) -> Scalar:
    """The value that kubectl reads for `text` without quotes."""
    if text in _WORDS:
        return _WORDS[text]
    if not _NUMBER_START.match(text):
        return text
    digits = text.replace("_", "")
    for base, pattern in _INTEGERS.items():
        if pattern.fullmatch(digits) and -(2**63) <= (number := int(digits, base)) < 2**64:
            return number
    if _FLOAT.fullmatch(digits) and math.isfinite(real := float(digits)):
        # As sent to the API server: JSON does not distinguish 1e3 and 1000.
        return int(real) if real.is_integer() else real
    return text
