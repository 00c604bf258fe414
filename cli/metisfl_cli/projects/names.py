"""Turns the names of files and folders into names that a Federation accepts. Pure."""

import re
import unicodedata
from collections.abc import Sequence
from pathlib import Path

_MAX_GROUP_NAME = 20
_MAX_LABEL = 100


def plain_name(text: str, max_length: int) -> str:
    """Convert a text to a name of lower-case letters, digits and hyphens.

    The result is empty if no letter or digit remains.
    """
    plain = unicodedata.normalize("NFKD", text.casefold()).encode("ascii", "ignore").decode()
    return re.sub(r"[^a-z0-9]+", "-", plain)[:max_length].strip("-")


def site_names(paths: Sequence[Path]) -> list[str]:
    """Return a different name for each site: that of its file, or else that of its folder, or else a number."""
    for texts in _distinct_texts(paths):
        names = [plain_name(text, _MAX_GROUP_NAME) for text in texts]
        if all(names) and len(set(names)) == len(names):
            return names
    return [f"site{number}" for number in range(1, len(paths) + 1)]


def site_labels(paths: Sequence[Path]) -> list[str]:
    """Return the names of the sites' files or else folders if a group's name cannot spell them, and else nothing."""
    texts = next(iter(_distinct_texts(paths)), [])
    if "".join(texts).isascii():
        return []
    # macOS writes an accent as a character of its own, and a file's name need not be valid Unicode.
    return [unicodedata.normalize("NFC", text.encode(errors="replace").decode())[:_MAX_LABEL] for text in texts]


def _distinct_texts(paths: Sequence[Path]) -> list[list[str]]:
    """Return the names of the files, and those of their folders, as far as they tell the sites apart."""
    candidates = ([path.stem for path in paths], [path.parent.name for path in paths])
    return [texts for texts in candidates if all(texts) and len(set(texts)) == len(texts)]
