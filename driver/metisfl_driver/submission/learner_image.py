"""What the default learner image has, and the requirements that do not work in it. A test compares the constants with
Dockerfile.learner and constraints.txt."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from importlib.metadata import distribution

from packaging.requirements import Requirement
from packaging.specifiers import InvalidSpecifier, SpecifierSet
from packaging.utils import canonicalize_name

from metisfl_driver.submission import SubmissionError

OWN = "metisfl-operator"
PYTHON = "3.11"
TORCH = "2.13.0"
"""The version of PyTorch in the image, which has its CPU build."""

EXTRAS = ("learner", "tables", "ckks", "torch", "images", "privacy", "sklearn", "controller")
_NOT_FOR_LEARNERS = ("cluster", "dev", "local", "operator", "output", "ray")
_BUILT_FOR_TORCH = ("torchvision", "torchaudio")
_CPU_INDEX = "--extra-index-url https://download.pytorch.org/whl/cpu"


def requirements_of_extras(extras: Iterable[str], where: str) -> list[Requirement]:
    """Return what pods have to install, beyond the default image, for these extras of MetisFL.

    Raises SubmissionError for an unknown extra. `where` names the line in the requirements file.
    """
    own_package = distribution(OWN)
    known_extras = own_package.metadata.get_all("Provides-Extra") or []
    declared = [
        requirement
        for requirement in map(Requirement, own_package.requires or ())
        if canonicalize_name(requirement.name) != OWN
    ]
    in_image = {
        requirement.name for extra in EXTRAS for requirement in declared if _belongs_to_extra(requirement, extra)
    }

    to_install = []
    for extra in map(canonicalize_name, extras):
        if extra not in known_extras:
            raise SubmissionError(f"{where}: {OWN} has no extra '{extra}'; it has {', '.join(known_extras)}")
        if extra not in _NOT_FOR_LEARNERS:
            needed = (
                requirement
                for requirement in declared
                if _belongs_to_extra(requirement, extra) and requirement.name not in in_image
            )
            # The part after the semicolon is the marker that names the extra.
            to_install += [Requirement(str(requirement).partition(";")[0]) for requirement in needed]
    return to_install


def _belongs_to_extra(requirement: Requirement, extra: str) -> bool:
    """Return whether a pod would install the requirement with this extra. One without a marker is always installed."""
    pod_environment = {"extra": extra, "sys_platform": "linux", "platform_machine": "x86_64"}
    return requirement.marker is None or requirement.marker.evaluate(pod_environment)


def suits_python(requires_python: str) -> bool:
    """Return whether a package's Requires-Python allows the Python of the default learner image."""
    try:
        return SpecifierSet(requires_python).contains(f"{PYTHON}.99")  # the newest patch release
    except InvalidSpecifier:  # pip ignores it, too
        return True


def build_problems(wanted: Iterable[Requirement], versions: Mapping[str, str]) -> Iterator[str]:
    """Yield a message for each requirement whose build is not on PyPI, or does not fit the image's PyTorch.

    `versions` has the versions of all packages that pods need.
    """
    for requirement in wanted:
        is_image_torch = requirement.name == "torch" and str(requirement.specifier) == f"=={TORCH}+cpu"
        if "+" in str(requirement.specifier) and not is_image_torch:
            yield (
                f"{requirement} is a build that PyPI does not have; remove the line or its part after the +, or name "
                "the package index with --extra-index-url in the file"
            )
    # With another version, pods replace the image's PyTorch by the default build, which fits.
    if versions.get("torch", TORCH) == TORCH:
        built_for_torch = [name for name in _BUILT_FOR_TORCH if name in versions]
        for name in built_for_torch:
            yield (
                f"{name} from PyPI needs the CUDA build of PyTorch, and the default learner image has the CPU build; "
                f"add the line `{_CPU_INDEX}`"
            )
