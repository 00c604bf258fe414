"""Pins the requirements of a project to the versions on this machine, which are those that `metisfl run` uses."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from importlib.metadata import PackageNotFoundError, distribution
from pathlib import Path

from packaging.requirements import InvalidRequirement, Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

from metisfl.host.files import TextError, read_text
from metisfl.submission import NeedsImageError, SubmissionError

_MAX_BYTES = 1 << 20
_RESOLVE_SECONDS = 600
_OWN = "metisfl-operator"
_INCLUDE = re.compile(r"(?:-r|--requirement)[ =]*(.+)")
_CONSTRAIN = re.compile(r"(?:-c|--constraint)[ =]*(.+)")
_KEPT_OPTIONS = re.compile(r"-i|-f|--(index-url|extra-index-url|find-links|trusted-host|no-index|pre|[a-z]+-binary)")
_CREDENTIALS = re.compile(r"://(?![^/\s]*\$\{)[^/\s]*@")


@dataclass(frozen=True)
class Pinned:
    """`requirements`: lines for pip. `dependencies`: versions of the packages that these need, by name."""

    requirements: list[str]
    dependencies: dict[str, str]
    warning: str = ""

    @property
    def packages(self) -> list[str]:
        """The requirements without pip's options."""
        return [line.partition(" --")[0] for line in self.requirements if not line.startswith("-")]

    @property
    def needs_default_index(self) -> bool:
        return not any(re.match(r"-i|--index-url|--no-index", line) for line in self.requirements)


def pin(file: Path, index_url: str | None = None) -> Pinned:
    """Packages that are not installed get the versions that pip would install now. `index_url`: the package index for
    pods, which this machine need not reach. Raises SubmissionError."""
    options: list[str] = []
    wanted: list[tuple[Requirement, str]] = []
    _refuse_credentials("--index-url", index_url or "")
    for where, line in _lines(file):
        if _KEPT_OPTIONS.match(line):
            options.append(line)
        elif not _CONSTRAIN.match(line) and (requirement := _parsed(where, line)):
            wanted.append((requirement, line))
        _refuse_credentials(where, line)
    here = [requirement for requirement, _ in wanted if _applies(requirement)]
    versions, complete = _installed(here)
    warning = ""
    if not complete:
        try:
            resolved, needed = _resolved(file, options, [line for _, line in wanted])
        except SubmissionError as error:
            # Packages for the pods' platform or index may not exist for this machine.
            if not all(_is_exact(each) or canonicalize_name(each.name) in versions for each in here):
                raise SubmissionError(f"{error}; correct the file, install them, or give exact versions") from error
            warning = f"{error}; pods choose the versions of their dependencies"
        else:
            versions |= _installed(needed)[0] | resolved
    # For pip, the last of these options applies.
    options += [f"--index-url {index_url}"] if index_url else []
    named = {canonicalize_name(requirement.name) for requirement, _ in wanted}
    return Pinned(
        [*options, *(_pinned_line(requirement, line, versions) for requirement, line in wanted)],
        {name: version for name, version in sorted(versions.items()) if name not in {*named, _OWN}},
        warning,
    )


def _refuse_credentials(where: str, text: str) -> None:
    if _CREDENTIALS.search(text):
        raise SubmissionError(
            f"{where}: the URL contains credentials, which would be readable in a ConfigMap; write ${{NAME}} in their "
            "place, and set that variable in the groups' env from a Secret"
        )


def _lines(file: Path, including: tuple[Path, ...] = ()) -> Iterator[tuple[str, str]]:
    """Each line's location and text, without comments, and with the lines of included files."""
    if file.resolve() in including:
        raise SubmissionError(f"{file} includes itself")
    try:
        text = read_text(file, _MAX_BYTES)
    except (OSError, TextError) as error:
        raise SubmissionError(f"{file} cannot be read: {getattr(error, 'strerror', None) or error}") from error
    begun = ""
    for number, written in enumerate(text.splitlines(), 1):
        line = " ".join(re.sub(r"(^|\s)#.*", "", begun + written).split())
        begun = line.removesuffix("\\") + " " if line.endswith("\\") else ""
        if begun or not line:
            continue
        if included := _INCLUDE.fullmatch(line):
            yield from _lines(file.parent / included[1], (*including, file.resolve()))
        else:
            yield f"{file}, line {number}", line


def _parsed(where: str, line: str) -> Requirement | None:
    """None for this project itself, which the image has."""
    if re.match(r"-e|--editable|[./~]|\w+\+\w+://", line) or re.search(r"@ *(\w+\+\w+|file):", line):
        raise NeedsImageError(f"{where}: pods cannot install a folder or a repository")
    try:
        requirement = Requirement(line.partition(" --")[0])
    except InvalidRequirement as error:
        raise SubmissionError(f"{where}: {line!r} is not a requirement: {str(error).splitlines()[0]}") from error
    if canonicalize_name(requirement.name) == "metisfl":
        raise SubmissionError(f"{where}: the package metisfl is another program; remove it, as the image has this one")
    return None if canonicalize_name(requirement.name) == _OWN else requirement


def _applies(requirement: Requirement, extras: Iterable[str] = ()) -> bool:
    marker = requirement.marker
    return marker is None or any(marker.evaluate({"extra": extra}) for extra in ("", *extras))


def _installed(requirements: Iterable[Requirement]) -> tuple[dict[str, str], bool]:
    """The installed versions of the requirements and their dependencies, and whether all requirements are met."""
    versions: dict[str, str] = {}
    waiting, complete = [(requirement, True) for requirement in requirements], True
    seen: set[tuple[str, frozenset[str]]] = set()
    while waiting:
        requirement, named = waiting.pop()
        name = canonicalize_name(requirement.name)
        try:
            found = distribution(name)
        except PackageNotFoundError:
            complete = False
            continue
        if named and not requirement.specifier.contains(found.version, prereleases=True):
            complete = False
        elif (name, frozenset(requirement.extras)) not in seen:
            seen.add((name, frozenset(requirement.extras)))
            versions[name] = _public(found.version)
            waiting += [(each, False) for each in _needed(found.requires, requirement.extras)]
    return versions, complete


def _needed(declared: Iterable[str] | None, extras: Iterable[str]) -> list[Requirement]:
    return [each for each in map(Requirement, declared or ()) if _applies(each, extras)]


def _resolved(file: Path, options: list[str], lines: list[str]) -> tuple[dict[str, str], list[Requirement]]:
    """The versions that pip would install, and what these packages need. Nothing is installed."""
    command = [sys.executable, "-P", "-m", "pip", "install", "--dry-run", "--quiet", "--no-input", "--report", "-"]
    text = "\n".join([*options, *lines])
    try:
        done = subprocess.run(
            [*command, "-r", "/dev/stdin"],
            input=text,
            cwd=file.parent,
            capture_output=True,
            text=True,
            timeout=_RESOLVE_SECONDS,
        )
        report = json.loads(done.stdout)["install"] if done.returncode == 0 else None
        told = done.stderr.strip().rpartition("\n")[2]
    except (subprocess.TimeoutExpired, ValueError, KeyError) as error:
        report, told = None, str(error)
    if report is None:
        raise SubmissionError(f"{file}: some requirements are not installed here, and pip cannot resolve them ({told})")
    versions = {
        str(canonicalize_name(each["metadata"]["name"])): _public(each["metadata"]["version"]) for each in report
    }
    needed = [
        requirement
        for each in report
        for requirement in _needed(each["metadata"].get("requires_dist"), each.get("requested_extras", ()))
    ]
    return versions, needed


def _public(version: str) -> str:
    """Without a local part, such as +cpu, which names a build for this machine."""
    return Version(version).public


def _is_exact(requirement: Requirement) -> bool:
    pins = (each for each in requirement.specifier if each.operator in ("==", "==="))
    return bool(requirement.url) or any("*" not in each.version for each in pins)


def _pinned_line(requirement: Requirement, line: str, versions: Mapping[str, str]) -> str:
    version = versions.get(canonicalize_name(requirement.name))
    if _is_exact(requirement):
        return line
    if version is None or not _applies(requirement):
        raise SubmissionError(f"{line!r} does not apply to this machine, so it needs an exact version with ==")
    extras = f"[{','.join(sorted(requirement.extras))}]" if requirement.extras else ""
    return f"{requirement.name}{extras}=={version}{f'; {requirement.marker}' if requirement.marker else ''}"
