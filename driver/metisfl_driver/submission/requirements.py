"""Pins the requirements of a project to the versions on this machine, which are those that `metisfl run` uses."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from importlib.metadata import PackageNotFoundError, distribution
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

from metisfl import workspace
from metisfl_driver.submission import SubmissionError, learner_image
from metisfl_driver.submission.requirements_file import RequirementsFile, refuse_credentials

_RESOLVE_SECONDS = 600
_INDEX_OPTION = re.compile(r"-i|-f|--(index-url|extra-index-url|find-links)")


@dataclass(frozen=True)
class Pinned:
    """The requirements of a project, with exact versions."""

    requirements: list[str]
    """The lines for pip."""

    dependencies: dict[str, str]
    """The versions of the packages that the requirements need, by name."""

    constraints: list[str]
    """The lines of the files that -c names."""

    warnings: list[str]

    @property
    def packages(self) -> list[str]:
        """The requirements without pip's options."""
        return [line.partition(" --")[0] for line in self.requirements if not line.startswith("-")]

    @property
    def needs_default_index(self) -> bool:
        return not any(re.match(r"-i|--index-url|--no-index", line) for line in self.requirements)


class _Release(NamedTuple):
    version: str
    requires_python: str


def pin(file: Path, index_url: str | None = None, *, default_image: bool = True) -> Pinned:
    """Pin the requirements in `file`. Packages that are not installed get the versions that pip would install now.

    `index_url` is the package index for pods, which this machine need not reach. `default_image` says that pods have
    the default learner image and pip's default settings; otherwise, what would not work there is only a warning. Raises
    SubmissionError.
    """
    refuse_credentials("--index-url", index_url or "")
    requirements_file = RequirementsFile.read(file)
    releases, warnings = _find_releases(file, requirements_file)
    versions = {name: release.version for name, release in releases.items()}
    wanted = [requirement for requirement, _ in requirements_file.wanted]
    named_in_file = {str(canonicalize_name(requirement.name)) for requirement in wanted}
    options = list(requirements_file.options)
    if index_url:
        options.append(f"--index-url {index_url}")  # For pip, the last of these options applies.

    problems, build_warnings = _check_builds(wanted, versions, options, default_image=default_image)
    warnings += build_warnings

    python_problems = _python_problems(releases)
    for name, problem in python_problems.items():
        if name in named_in_file:
            problems.append(f"{problem}; ask for an earlier version, or use another image")
        else:
            warnings.append(f"{problem}, so pods choose its version" if default_image else problem)
    if problems and default_image:
        advice = "if your cluster has another default image, name it in the groups' `image`"
        raise SubmissionError("\n".join([*(f"{file}: {problem}" for problem in problems), advice]))
    if "keras" in versions and not any(name.startswith("tensorflow") for name in versions):
        warnings.append("Keras needs a backend; add tensorflow-cpu, or set KERAS_BACKEND in the groups' env")

    not_dependencies = {*named_in_file, learner_image.OWN}
    if default_image:
        not_dependencies.update(python_problems)
    return Pinned(
        requirements=[*options, *_requirement_lines(requirements_file, versions, named_in_file)],
        dependencies={name: version for name, version in sorted(versions.items()) if name not in not_dependencies},
        constraints=[str(constraint) for constraint in requirements_file.constraints],
        warnings=[*warnings, *problems],
    )


def _check_builds(
    wanted: Iterable[Requirement], versions: Mapping[str, str], options: Sequence[str], *, default_image: bool
) -> tuple[list[str], list[str]]:
    """Return the problems and the warnings about builds that PyPI lacks. Another package index may have them."""
    problems = list(learner_image.build_problems(filter(_applies, wanted), versions))
    has_other_index = any(_INDEX_OPTION.match(option) for option in options)
    if not has_other_index:
        return problems, []
    if not default_image or any("cpu" in option for option in options):
        return [], []
    return [], [f"unless your package index has other builds than PyPI: {problem}" for problem in problems]


def _python_problems(releases: Mapping[str, _Release]) -> dict[str, str]:
    """Describe the releases that do not support the Python of the default learner image, by their sorted names."""
    problems = {}
    for name, release in sorted(releases.items()):
        if not learner_image.suits_python(release.requires_python):
            problems[name] = (
                f"{name} {release.version} needs Python {release.requires_python}, and the default learner image has "
                f"{learner_image.PYTHON}"
            )
    return problems


def _requirement_lines(listed: RequirementsFile, versions: Mapping[str, str], named: set[str]) -> list[str]:
    """Return the lines for pip that follow its options. `named` has the packages that the file names itself."""
    lines = []
    if listed.constraints:
        lines.append(f"-c {workspace.OWN_CONSTRAINTS}")
    lines += [_pinned_line(requirement, line, versions) for requirement, line in listed.wanted]
    # These are pinned like dependencies, so that an image that has them keeps its own versions.
    lines += dict.fromkeys(str(needed) for needed in listed.of_extras if canonicalize_name(needed.name) not in named)
    return lines


def _find_releases(file: Path, listed: RequirementsFile) -> tuple[dict[str, _Release], list[str]]:
    """Return the releases of the requirements and their dependencies by name, and a list of warnings.

    Installed releases are used if they meet all requirements. Otherwise, pip is asked what it would install. Raises
    SubmissionError.
    """
    applicable = [requirement for requirement, _ in listed.wanted if _applies(requirement)]
    for requirement, constraint in product(applicable, filter(_applies, listed.constraints)):
        if _contradicts(requirement, constraint):
            raise SubmissionError(f"{file}: {requirement} contradicts the constraint {constraint}")

    releases, all_installed = _installed_releases([*applicable, *listed.of_extras], listed.constraints)
    if all_installed:
        return releases, []

    try:
        resolved, needed = _resolve_with_pip(file, listed)
    except SubmissionError as error:
        # Packages for the pods' platform or index may not exist for this machine.
        all_have_versions = all(
            _is_exact(wanted) or canonicalize_name(wanted.name) in releases for wanted in applicable
        )
        if not all_have_versions:
            raise SubmissionError(f"{error}; correct the file, install them, or give exact versions") from error
        return releases, [f"{error}; pods choose the versions of their dependencies"]
    dependencies, _ = _installed_releases(needed, listed.constraints)
    return releases | dependencies | resolved, []


def _contradicts(requirement: Requirement, constraint: Requirement) -> bool:
    """Whether the requirement names an exact version that the constraint excludes. Local builds are not compared."""
    if canonicalize_name(constraint.name) != canonicalize_name(requirement.name) or "+" in str(constraint):
        return False
    exact_versions = [
        clause.version for clause in requirement.specifier if clause.operator == "==" and "*" not in clause.version
    ]
    return not all(
        constraint.specifier.contains(_public_version(version), prereleases=True) for version in exact_versions
    )


def _applies(requirement: Requirement, extras: Iterable[str] = ()) -> bool:
    """Return whether a requirement's marker holds on this machine, without an extra or with one of `extras`."""
    marker = requirement.marker
    return marker is None or any(marker.evaluate({"extra": extra}) for extra in ("", *extras))


def _installed_releases(
    requirements: Iterable[Requirement], constraints: Sequence[Requirement]
) -> tuple[dict[str, _Release], bool]:
    """The installed releases of the requirements and their dependencies, and whether all requirements are met."""
    releases: dict[str, _Release] = {}
    # Each requirement comes with whether the caller has named it. The others are dependencies.
    pending = [(requirement, True) for requirement in requirements]
    all_met = True
    seen: set[tuple[str, frozenset[str]]] = set()
    while pending:
        requirement, is_named = pending.pop()
        name = canonicalize_name(requirement.name)
        try:
            package = distribution(name)
        except PackageNotFoundError:
            all_met = False
            continue

        limits = [limit for limit in constraints if canonicalize_name(limit.name) == name and _applies(limit)]
        if is_named:
            limits.append(requirement)
        if not all(limit.specifier.contains(package.version, prereleases=True) for limit in limits):
            all_met = False
            continue

        name_with_extras = (name, frozenset(requirement.extras))
        if name_with_extras not in seen:
            seen.add(name_with_extras)
            requires_python = package.metadata.get_all("Requires-Python") or [""]
            releases[name] = _Release(_public_version(package.version), requires_python[0])
            pending += [
                (dependency, False) for dependency in _applicable_requirements(package.requires, requirement.extras)
            ]
    return releases, all_met


def _applicable_requirements(declared: Iterable[str] | None, extras: Iterable[str]) -> list[Requirement]:
    """Parse the requirements that a package declares, and return those that apply here with these extras."""
    return [requirement for requirement in map(Requirement, declared or ()) if _applies(requirement, extras)]


def _resolve_with_pip(file: Path, listed: RequirementsFile) -> tuple[dict[str, _Release], list[Requirement]]:
    """Return the releases that pip would install, by name, and their requirements. Nothing is installed."""
    releases = {}
    needed = []
    for package in _pip_report(file, listed):
        metadata = package["metadata"]
        name = str(canonicalize_name(metadata["name"]))
        releases[name] = _Release(_public_version(metadata["version"]), metadata.get("requires_python", ""))
        needed += _applicable_requirements(metadata.get("requires_dist"), package.get("requested_extras", ()))
    return releases, needed


def _pip_report(file: Path, listed: RequirementsFile) -> list[dict[str, Any]]:
    """Return pip's description of each package that it would install. Raises SubmissionError."""
    requirements = [*listed.options, *(line for _, line in listed.wanted), *map(str, listed.of_extras)]
    constraints = [str(constraint) for constraint in listed.constraints]
    try:
        command = [*workspace.pip(sys.executable), "install", "--dry-run", "--quiet", "--no-input", "--report", "-"]
        with TemporaryDirectory() as folder:
            for option, lines in (("-r", requirements), ("-c", constraints)):
                list_file = Path(folder, f"pip{option}.txt")
                list_file.write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")
                command += [option, str(list_file)]
            process = subprocess.run(
                command, cwd=file.parent, capture_output=True, text=True, errors="replace", timeout=_RESOLVE_SECONDS
            )
        if process.returncode == 0:
            packages: list[dict[str, Any]] = json.loads(process.stdout)["install"]
            return packages
        reason = process.stderr.strip().rpartition("\n")[2]  # the last line
    except (subprocess.TimeoutExpired, ModuleNotFoundError, ValueError, KeyError) as error:
        reason = str(error)
    raise SubmissionError(f"{file}: some requirements are not installed here, and pip cannot resolve them ({reason})")


def _public_version(version: str) -> str:
    """Return the version without its local part, such as +cpu, which names a build for this machine."""
    return Version(version).public


def _is_exact(requirement: Requirement) -> bool:
    """Return whether a requirement names one release: by a URL, or by a version without a wildcard."""
    pins = (clause for clause in requirement.specifier if clause.operator in ("==", "==="))
    return bool(requirement.url) or any("*" not in clause.version for clause in pins)


def _pinned_line(requirement: Requirement, line: str, versions: Mapping[str, str]) -> str:
    """Return a requirement's line with its exact version from `versions`. A line that is already exact is kept."""
    version = versions.get(canonicalize_name(requirement.name))
    if _is_exact(requirement):
        return line
    if version is None or not _applies(requirement):
        raise SubmissionError(f"{line!r} does not apply to this machine, so it needs an exact version with ==")
    extras = f"[{','.join(sorted(requirement.extras))}]" if requirement.extras else ""
    marker = f"; {requirement.marker}" if requirement.marker else ""
    return f"{requirement.name}{extras}=={version}{marker}"
