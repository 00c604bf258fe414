"""Reads a requirements.txt as pip does, and refuses what pods could not install."""

import re
import tomllib
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self
from urllib.parse import unquote

from packaging.requirements import InvalidRequirement, Requirement
from packaging.utils import canonicalize_name

from metisfl.host.files import TextError, read_text
from metisfl_driver.submission import NeedsImageError, SubmissionError
from metisfl_driver.submission.learner_image import OWN, requirements_of_extras

_MAX_BYTES = 1 << 20
_INCLUDE = re.compile(r"(?:(-r|--requirement)|-c|--constraint)[ =]*(.+)")
_KEPT_OPTIONS = re.compile(r"-i|-f|--(index-url|extra-index-url|find-links|trusted-host|no-index|pre|[a-z]+-binary)")
_CREDENTIALS = re.compile(r"://(?![^/\s]*\$\{)[^/\s]*@")
_LOCATION = re.compile(r"-e|--editable|[./~]|\w+\+\w+://|file:|.*@ *(\w+\+\w+|file):")
_OWN_NAME = re.compile(
    r"(^|#egg=|[/\\](?=[^/\\]*\.(whl|tar\.gz)))metisfl[-_.]operator(?=$|[\s\[@&<>=!~;]|-\d)", re.IGNORECASE
)
_EXTRAS = re.compile(r"\[([\w\s,.-]*)\]")


@dataclass
class RequirementsFile:
    """The lines of a requirements.txt and of the files that it includes, by their kind."""

    options: list[str] = field(default_factory=list)
    wanted: list[tuple[Requirement, str]] = field(default_factory=list)
    """The requirements, each with its line. This project itself is left out, because the image has it."""

    of_extras: list[Requirement] = field(default_factory=list)
    """What the named extras of this project need."""

    constraints: list[Requirement] = field(default_factory=list)

    @classmethod
    def read(cls, file: Path) -> Self:
        """Read a file and those that it includes. Raises SubmissionError."""
        contents = cls()
        for where, line, is_constraint in _lines(file):
            if (extras := _own_extras(line, file.parent)) is not None:
                if not is_constraint:
                    contents.of_extras += requirements_of_extras(extras, where)
                continue
            if _KEPT_OPTIONS.match(line):
                contents.options.append(line)
            elif is_constraint:
                contents.constraints.append(_parse_requirement(where, line))
            else:
                contents.wanted.append((_parse_requirement(where, line), line))
            refuse_credentials(where, line)
        return contents


def readable_requirements(file: Path) -> list[Requirement]:
    """Return the requirements that have a name, without this project. Other lines and unreadable files are skipped."""
    requirements = []
    with suppress(SubmissionError):
        for _, line, is_constraint in _lines(file):
            with suppress(InvalidRequirement):
                if not is_constraint and not _OWN_NAME.search(line):
                    requirements.append(Requirement(line.partition(" --")[0]))
    return requirements


def refuse_credentials(where: str, text: str) -> None:
    """Raise SubmissionError if `text` has a URL with credentials. `where` begins the message."""
    if _CREDENTIALS.search(text):
        raise SubmissionError(
            f"{where}: the URL contains credentials, which would be readable in a ConfigMap; write ${{NAME}} in their "
            "place, and set that variable in the groups' env from a Secret"
        )


def _lines(file: Path, including: tuple[Path, ...] = (), constrains: bool = False) -> Iterator[tuple[str, str, bool]]:
    """Yield the lines of a requirements file and of the files that it includes. Raises SubmissionError.

    Each is a tuple of its location, its text without comments, and whether it is a constraint.
    """
    if file.resolve() in including:
        raise SubmissionError(f"{file} includes itself")
    try:
        text = read_text(file, _MAX_BYTES)
    except (OSError, TextError) as error:
        raise SubmissionError(f"{file} cannot be read: {getattr(error, 'strerror', None) or error}") from error

    continued = ""  # The earlier lines that end with a backslash.
    # The added empty line completes a last line that ends with a backslash.
    for number, raw_line in enumerate([*text.splitlines(), ""], 1):
        without_comment = re.sub(r"(^|\s)#.*", "", continued + raw_line)
        line = " ".join(without_comment.split())
        if line.endswith("\\"):
            continued = line.removesuffix("\\") + " "
            continue
        continued = ""
        if not line:
            continue

        include_match = _INCLUDE.fullmatch(line)
        if include_match is None:
            yield f"{file}, line {number}", line, constrains
            continue
        requirement_option, target = include_match.groups()
        if "://" in target:
            raise SubmissionError(f"{file}, line {number}: -r and -c cannot name a URL; download that file")
        path = file.parent / target.strip("\"'")
        yield from _lines(path, including=(*including, file.resolve()), constrains=not requirement_option)


def _own_extras(line: str, folder: Path) -> list[str] | None:
    """Return the extras of a line that names this project; None for other lines.

    A line can name the project by its name, as a wheel, or as `pip freeze` shows a checkout.
    """
    target = re.sub(r"^(-e|--editable)[ =]*", "", line)
    path = unquote(_EXTRAS.sub("", target).removeprefix("file://"))
    names_this_project = _OWN_NAME.search(target) or (_LOCATION.match(line) and _project_name(folder / path) == OWN)
    if not names_this_project:
        return None
    extras = _EXTRAS.search(target)
    return re.findall(r"[\w.-]+", extras[1]) if extras else []


def _project_name(folder: Path) -> str | None:
    """Return the project's name in the folder's pyproject.toml, or None if it cannot be read."""
    try:
        return str(tomllib.loads(read_text(folder / "pyproject.toml", _MAX_BYTES))["project"]["name"])
    except OSError, TextError, ValueError, KeyError, TypeError:
        return None


def _parse_requirement(where: str, line: str) -> Requirement:
    """Parse a line without its pip options. Raises SubmissionError if it is invalid, or pods cannot install it."""
    if _LOCATION.match(line):
        # pip freeze shows the packages of conda with the folders that they were built in.
        advice = "; if a package index has this package, write NAME==VERSION" if " @ file:" in line else ""
        raise NeedsImageError(f"{where}: pods cannot install a folder or a repository{advice}")
    try:
        requirement = Requirement(line.partition(" --")[0])
    except InvalidRequirement as error:
        raise SubmissionError(f"{where}: {line!r} is not a requirement: {str(error).splitlines()[0]}") from error
    if canonicalize_name(requirement.name) == "metisfl":
        raise SubmissionError(f"{where}: the package metisfl is another program; remove it, as the image has this one")
    return requirement
