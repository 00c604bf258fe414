"""Pins the requirements of a project to the versions on this machine, which are those that `metisfl run` uses.

`image_versions` has the exceptions.
"""

import json
import re
import subprocess
import sys
from collections.abc import Container, Iterable, Mapping, Sequence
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
from metisfl_driver.submission.image_versions import (
    Release,
    Resolution,
    conflicts,
    keep_compatible,
    keep_torch,
    kept_from_image,
    torch_objection,
)
from metisfl_driver.submission.requirements_file import RequirementsFile, readable_requirements, refuse_credentials
from metisfl_driver.submission.torch_builds import Index, cuda_warnings, missing_builds, needs_cpu_builds

_RESOLVE_SECONDS = 600


class Pods(NamedTuple):
    """What is known about the learners' pods that install the requirements."""

    default_image: bool = True
    """Whether some pods have the default learner image."""

    other_image: bool = False
    """Whether some pods have another image, whose packages are unknown."""

    pip_settings: bool = False
    """Whether variables may give pip another index: in all pods with the default image, or without any, in all pods."""


_DEFAULT_PODS = Pods()


@dataclass(frozen=True)
class Pinned:
    """The requirements of a project, with exact versions."""

    requirements: list[str]
    """The lines for pip."""

    dependencies: dict[str, str]
    """The versions of the packages that these lines do not pin, by name. Pods prefer the versions of their image."""

    constraints: list[str]
    """The lines of the files that -c names."""

    installed: list[str]
    """The packages that pods are expected to install, as NAME==VERSION. The requirements precede their dependencies."""

    kept: list[str]
    """The requirements and PyTorch, if the default image has them, as "NAME VERSION" with any other version here."""

    warnings: list[str]

    @property
    def packages(self) -> list[str]:
        """The requirements without pip's options."""
        return [line.partition(" --")[0] for line in self.requirements if not line.startswith("-")]

    @property
    def needs_default_index(self) -> bool:
        has_own_index = any(re.match(r"-i|--index-url|--no-index", line) for line in self.requirements)
        return bool(self.installed) and not has_own_index


def pin(file: Path, index_url: str | None = None, pods: Pods = _DEFAULT_PODS) -> Pinned:
    """Pin the requirements in `file`. Packages that are not installed get the versions that pip would install now.

    `index_url` is the package index for pods, which this machine need not reach. What would not work in the default
    learner image is only a warning if no pod has that image. Raises SubmissionError.
    """
    refuse_credentials("--index-url", index_url or "")
    listed = RequirementsFile.read(file)
    options = list(listed.options)
    if index_url:
        options.append(f"--index-url {index_url}")  # For pip, the last of these options applies.
    here, warnings = _resolve(file, listed)

    index = Index.of(options, pip_settings=pods.pip_settings)
    resolution = here
    if pods.default_image:
        resolution = keep_compatible(keep_torch(here, has_cpu_builds=index is not Index.OTHER))
        warnings += conflicts(resolution)
    adds_cpu_index = pods.default_image and index is Index.PYPI and needs_cpu_builds(resolution)
    if adds_cpu_index:
        options.append(learner_image.CPU_INDEX)

    named = {str(canonicalize_name(requirement.name)) for requirement, _ in listed.wanted}
    python_problems = _python_problems(resolution.releases)
    problems = []
    for name, problem in python_problems.items():
        if name in named:
            problems.append(f"{problem}; ask for an earlier version, or use another image")
        else:
            warnings.append(f"{problem}, so pods choose its version" if pods.default_image else problem)
    if index is Index.PYPI:
        problems += missing_builds(resolution, has_cpu_builds=adds_cpu_index)
    if problems and pods.default_image:
        advice = "if your cluster has another default image, name it in the groups' `image`"
        raise SubmissionError("\n".join([*(f"{file}: {problem}" for problem in problems), advice]))
    if not adds_cpu_index:
        warnings += cuda_warnings(resolution, index, default_image=pods.default_image)

    versions = {name: release.version for name, release in sorted(resolution.releases.items())}
    if "keras" in versions and not any(name.startswith("tensorflow") for name in versions):
        warnings.append("Keras needs a backend; add tensorflow-cpu, or set KERAS_BACKEND in the groups' env")
    if adds_cpu_index:
        # If pods cannot reach that index, pip must fail instead of taking the builds on PyPI.
        versions |= {name: f"{versions[name]}+cpu" for name in learner_image.BUILT_FOR_TORCH if name in versions}

    not_dependencies = {*(named - _open_requirements(listed, here, resolution, pods)), learner_image.OWN}
    if pods.default_image:
        not_dependencies.update(python_problems)
    dependencies = {name: version for name, version in versions.items() if name not in not_dependencies}

    kept = {} if pods.other_image else kept_from_image(resolution, dependencies)
    return Pinned(
        requirements=[*options, *_requirement_lines(listed, versions, dependencies)],
        dependencies=dependencies,
        constraints=[str(constraint) for constraint in listed.constraints],
        installed=_installed(listed, versions, dependencies, kept),
        kept=[_kept_text(name, kept[name], here) for name in sorted(kept.keys() & {*named, "torch"})],
        warnings=[*warnings, *problems],
    )


def involves_torch(file: Path) -> bool:
    """Return whether the requirements in `file` need PyTorch or its packages, as far as the installed packages tell.

    This also works for a file that `pin` refuses, and asks no package index.
    """
    requirements = readable_requirements(file)
    releases, _ = _installed_releases([Requirement(requirement.name) for requirement in requirements], [])
    needed = Resolution(requirements, [], releases).needed()
    return not needed.isdisjoint({"torch", *learner_image.BUILT_FOR_TORCH})


def _open_requirements(listed: RequirementsFile, here: Resolution, resolution: Resolution, pods: Pods) -> set[str]:
    """Return the packages that are pinned like dependencies even if the file names them, so that an image that has them
    keeps its own versions."""
    names = {name for name, release in resolution.releases.items() if release != here.releases.get(name)}
    if not (pods.default_image and torch_objection(resolution)):
        names.update(["torch", *learner_image.BUILT_FOR_TORCH])
    return names - {canonicalize_name(requirement.name) for requirement, _ in listed.wanted if _is_exact(requirement)}


def _python_problems(releases: Mapping[str, Release]) -> dict[str, str]:
    """Describe the releases that do not support the Python of the default learner image, by their sorted names."""
    problems = {}
    for name, release in sorted(releases.items()):
        if not learner_image.suits_python(release.requires_python):
            problems[name] = (
                f"{name} {release.version} needs Python {release.requires_python}, and the default learner image has "
                f"{learner_image.PYTHON}"
            )
    return problems


def _requirement_lines(
    listed: RequirementsFile, versions: Mapping[str, str], dependencies: Container[str]
) -> list[str]:
    """Return the lines for pip that follow its options. The lines of `dependencies` are not pinned."""
    lines = []
    if listed.constraints:
        lines.append(f"-c {workspace.OWN_CONSTRAINTS}")
    for requirement, line in listed.wanted:
        is_dependency = canonicalize_name(requirement.name) in dependencies
        lines.append(line if is_dependency else _pinned_line(requirement, line, versions))
    named = {canonicalize_name(requirement.name) for requirement, _ in listed.wanted}
    lines += dict.fromkeys(str(needed) for needed in listed.of_extras if canonicalize_name(needed.name) not in named)
    return lines


def _installed(
    listed: RequirementsFile, versions: Mapping[str, str], dependencies: Mapping[str, str], kept: Container[str]
) -> list[str]:
    """Return the requirements and then the dependencies that pods install, with their versions."""
    installed: dict[str, str] = {}
    for requirement in (*(requirement for requirement, _ in listed.wanted), *listed.of_extras):
        name = str(canonicalize_name(requirement.name))
        is_as_written = _is_exact(requirement) or name not in versions
        installed.setdefault(name, str(requirement) if is_as_written else f"{name}=={versions[name]}")
    for name, version in dependencies.items():
        installed.setdefault(name, f"{name}=={version}")
    return [text for name, text in installed.items() if name not in kept]


def _kept_text(name: str, version: str, here: Resolution) -> str:
    release = here.releases.get(name)
    if release is None or release.version == version:
        return f"{name} {version}"
    return f"{name} {version} ({release.version} here)"


def _resolve(file: Path, listed: RequirementsFile) -> tuple[Resolution, list[str]]:
    """Return the releases of the requirements and their dependencies on this machine, and a list of warnings.

    Installed releases are used if they meet all requirements. Otherwise, pip is asked what it would install. Raises
    SubmissionError.
    """
    applicable = [requirement for requirement, _ in listed.wanted if _applies(requirement)]
    constraints = list(filter(_applies, listed.constraints))
    for requirement, constraint in product(applicable, constraints):
        if _contradicts(requirement, constraint):
            raise SubmissionError(f"{file}: {requirement} contradicts the constraint {constraint}")

    requirements = [*applicable, *listed.of_extras]
    releases, all_installed = _installed_releases(requirements, constraints)
    if all_installed:
        return Resolution(requirements, constraints, releases), []

    try:
        resolved = _resolve_with_pip(file, listed)
    except SubmissionError as error:
        # Packages for the pods' platform or index may not exist for this machine.
        all_have_versions = all(
            _is_exact(wanted) or canonicalize_name(wanted.name) in releases for wanted in applicable
        )
        if not all_have_versions:
            raise SubmissionError(f"{error}; correct the file, install them, or give exact versions") from error
        warning = f"{error}; pods choose the versions of their dependencies"
        return Resolution(requirements, constraints, releases), [warning]
    needed = [requirement for release in resolved.values() for requirement in release.requires]
    dependencies, _ = _installed_releases(needed, constraints)
    return Resolution(requirements, constraints, releases | dependencies | resolved), []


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
) -> tuple[dict[str, Release], bool]:
    """The installed releases of the requirements and their dependencies, and whether all requirements are met."""
    releases: dict[str, Release] = {}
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

        limits = [limit for limit in constraints if canonicalize_name(limit.name) == name]
        if is_named:
            limits.append(requirement)
        if not all(limit.specifier.contains(package.version, prereleases=True) for limit in limits):
            all_met = False
            continue

        name_with_extras = (name, frozenset(requirement.extras))
        if name_with_extras not in seen:
            seen.add(name_with_extras)
            requires_python = package.metadata.get_all("Requires-Python") or [""]
            requires = _applicable_requirements(package.requires, requirement.extras)
            of_other_extras = releases[name].requires if name in releases else ()
            releases[name] = Release(_public_version(package.version), requires_python[0], of_other_extras + requires)
            pending += [(dependency, False) for dependency in requires]
    return releases, all_met


def _applicable_requirements(declared: Iterable[str] | None, extras: Iterable[str]) -> tuple[Requirement, ...]:
    """Parse the requirements that a package declares, and return those that apply here with these extras."""
    return tuple(requirement for requirement in map(Requirement, declared or ()) if _applies(requirement, extras))


def _resolve_with_pip(file: Path, listed: RequirementsFile) -> dict[str, Release]:
    """Return the releases that pip would install, by name. Nothing is installed."""
    releases = {}
    for package in _pip_report(file, listed):
        metadata = package["metadata"]
        name = str(canonicalize_name(metadata["name"]))
        requires = _applicable_requirements(metadata.get("requires_dist"), package.get("requested_extras", ()))
        releases[name] = Release(_public_version(metadata["version"]), metadata.get("requires_python", ""), requires)
    return releases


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
