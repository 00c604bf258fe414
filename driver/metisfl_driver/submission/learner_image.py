"""What the default learner image has. A test compares the constants with Dockerfile.learner and constraints.txt."""

from collections.abc import Iterable, Iterator
from importlib.metadata import distribution
from importlib.resources import files

from packaging.requirements import Requirement
from packaging.specifiers import InvalidSpecifier, SpecifierSet
from packaging.utils import canonicalize_name

from metisfl_driver.submission import SubmissionError

OWN = "metisfl-operator"
PYTHON = "3.14"
TORCH = "2.16.0"
"""The version of PyTorch in the image, which has its CPU build."""

BUILT_FOR_TORCH = {"torchvision": "0.29.2", "torchaudio": "2.11.1"}
"""The packages whose builds on PyPI only work with PyTorch's CUDA build, with their versions for `TORCH`. These
versions also accept later releases of PyTorch."""

CPU_INDEX = "--extra-index-url https://download.pytorch.org/whl/cpu"
"""The option with which pip finds the CPU builds of PyTorch and of those packages."""

EXTRAS = ("learner", "tables", "ckks", "torch", "images", "privacy", "sklearn", "controller")
_NOT_FOR_LEARNERS = ("cluster", "dev", "local", "operator", "output", "ray")


def packages() -> dict[str, str]:
    """Return the versions of the image's packages by their canonical names."""
    return {name: version for name, version, _ in _listed_packages()}


def limits() -> dict[str, SpecifierSet]:
    """Return which versions of each of the image's packages work with its other packages, by canonical names."""
    return {name: SpecifierSet(limit) for name, _, limit in _listed_packages()}


def _listed_packages() -> Iterator[tuple[str, str, str]]:
    """Yield the name, the version and the limits of each package in the list that hack/image-packages writes."""
    text = files("metisfl_driver.submission").joinpath("learner_image.txt").read_text(encoding="utf-8")
    for line in text.splitlines():
        pin, _, limit = line.partition("  # ")
        name, version = pin.split("==")
        yield name, version, limit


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
