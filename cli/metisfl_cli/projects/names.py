"""Turns the names of files and folders into names that a Federation accepts. Pure."""

import re
import unicodedata
from collections.abc import Sequence
from pathlib import Path

_MAX_GROUP_NAME = 20


def plain_name(text: str, max_length: int) -> str:
    """Convert a text to a name of lower-case letters, digits and hyphens.

    The result is empty if no letter or digit remains.
    """
    plain = unicodedata.normalize("NFKD", text.casefold()).encode("ascii", "ignore").decode()
    return re.sub(r"[^a-z0-9]+", "-", plain)[:max_length].strip("-")


def site_names(paths: Sequence[Path]) -> list[str]:
    """Return a different name for each site: that of its file, or else that of its folder, or else a number."""
    file_names = [path.stem for path in paths]
    folder_names = [path.parent.name for path in paths]
    for texts in (file_names, folder_names):
        names = [plain_name(text, _MAX_GROUP_NAME) for text in texts]
        if all(names) and len(set(names)) == len(names):
            return names
    return [f"site{number}" for number in range(1, len(paths) + 1)]
