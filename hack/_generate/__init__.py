"""The code of the commands in hack/ that write generated files. `make generate` runs all of them.

Each module has functions that return a file's text, which tests compare with the committed file, and a `main` that
writes it.
"""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def replace_between(text: str, begin: str, end: str, content: str) -> str:
    """Replace what stands between two marks, and keep the marks. Raises ValueError if one is missing."""
    start = text.index(begin) + len(begin)
    stop = text.index(end)
    return text[:start] + content + text[stop:]
