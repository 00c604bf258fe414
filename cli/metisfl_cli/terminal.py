"""Replaces characters that the encoding of a terminal or file does not have."""

import codecs
import io
import sys

_REPLACEMENTS = {"≥": ">=", "≤": "<=", "…": "...", "×": "x", "–": "-", "·": "-", "→": "->"}
_HANDLER = "metisfl.instead"


def replace_unsupported_characters() -> None:
    """Make standard output and error replace the characters that they cannot encode, instead of raising an error."""
    codecs.register_error(_HANDLER, _replace)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors=_HANDLER)


def _replace(error: UnicodeError) -> tuple[str, int]:
    """Return an ASCII substitute for the characters that cannot be encoded, and the position at which to continue."""
    if not isinstance(error, UnicodeEncodeError):
        raise error
    unsupported = error.object[error.start : error.end]
    return "".join(_REPLACEMENTS.get(character, "?") for character in unsupported), error.end
