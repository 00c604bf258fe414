"""Finds the names that a release's pages, examples, templates and pods import or run, also outside of the reference."""

import re

from tests.integration.released.release import ROOT, output_of

_FOR_USERS = ("README.md", "docs", "examples", "charts", "*Dockerfile*", "*/templates/*")
_MODULE = r"\bmetisfl(?:_[a-z]+)?(?:\.\w+)*"

_ALSO_IMPORTED = ("metisfl:run", "metisfl:simulate", "metisfl:submit", "metisfl_start:main")
_ALSO_RUN = ("metisfl.workspace",)
"""The command of its pod is assembled in code that is not searched."""


def imported(commit: str) -> list[str]:
    """Each name has the form `module:name`."""
    text = _lines(commit, "metisfl", *_FOR_USERS) + _lines(commit, "^ENTRYPOINT = ", "core")
    names = {*_ALSO_IMPORTED, *re.findall(rf"{_MODULE}:[A-Z]\w+", text)}
    for module, members in re.findall(rf"from ({_MODULE}) import (\w+(?:, \w+)*)", text):
        names.update(f"{module}:{member}" for member in members.split(", "))
    return sorted(names)


def run(commit: str) -> list[str]:
    """The modules that follow the option `-m` of Python or kopf."""
    text = _lines(commit, "metisfl", *_FOR_USERS, "operator")
    return sorted({*_ALSO_RUN, *re.findall(rf'-m[", ]+({_MODULE})', text)})


def _lines(commit: str, pattern: str, *paths: str) -> str:
    return output_of(["git", "grep", "-hI", pattern, commit, "--", *paths], ROOT)
