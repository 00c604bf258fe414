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
    own = distribution(OWN)
    known = own.metadata.get_all("Provides-Extra") or []
    declared = [each for each in map(Requirement, own.requires or ()) if canonicalize_name(each.name) != OWN]
    in_image = {each.name for extra in EXTRAS for each in declared if _is_in(each, extra)}
    found = []
    for extra in map(canonicalize_name, extras):
        if extra not in known:
            raise SubmissionError(f"{where}: {OWN} has no extra '{extra}'; it has {', '.join(known)}")
        if extra not in _NOT_FOR_LEARNERS:
            needed = (each for each in declared if _is_in(each, extra) and each.name not in in_image)
            found += [Requirement(str(each).partition(";")[0]) for each in needed]
    return found


def _is_in(requirement: Requirement, extra: str) -> bool:
    pods = {"extra": extra, "sys_platform": "linux", "platform_machine": "x86_64"}
    return requirement.marker is None or requirement.marker.evaluate(pods)


def suits_python(requires_python: str) -> bool:
    try:
        return SpecifierSet(requires_python).contains(f"{PYTHON}.99")  # the newest patch release
    except InvalidSpecifier:  # pip ignores it, too
        return True


def build_problems(wanted: Iterable[Requirement], versions: Mapping[str, str]) -> Iterator[str]:
    """Yield a message for each requirement whose build is not on PyPI, or does not fit the image's PyTorch.

    `versions` has the versions of all packages that pods need.
    """
    for each in wanted:
        is_image_torch = each.name == "torch" and str(each.specifier) == f"=={TORCH}+cpu"
        if "+" in str(each.specifier) and not is_image_torch:
            yield (
                f"{each} is a build that PyPI does not have; remove the line or its part after the +, or name the "
                "package index with --extra-index-url in the file"
            )
    # With another version, pods replace the image's PyTorch by the default build, which fits.
    if versions.get("torch", TORCH) == TORCH:
        for name in (each for each in _BUILT_FOR_TORCH if each in versions):
            yield (
                f"{name} from PyPI needs the CUDA build of PyTorch, and the default learner image has the CPU build; "
                f"add the line `{_CPU_INDEX}`"
            )
