"""Which builds of PyTorch and its packages pods get. On Linux, those on PyPI are for CUDA, and take gigabytes."""

import re
from collections.abc import Sequence
from enum import Enum, auto

from packaging.requirements import Requirement

from metisfl_driver.submission.image_versions import Resolution, torch_objection
from metisfl_driver.submission.learner_image import BUILT_FOR_TORCH, CPU_INDEX, TORCH

_INDEX_OPTION = re.compile(r"-i|-f|--(index-url|extra-index-url|find-links|no-index)")
_ADVICE = f"for CPU builds, add the line `{CPU_INDEX}`, or that of a mirror"


class Index(Enum):
    """Where pods download packages."""

    PYPI = auto()
    CPU = auto()
    """An index with the CPU builds."""

    OTHER = auto()
    """An index that may be a mirror of PyPI. Such pods may be unable to reach PyTorch's index."""

    @classmethod
    def of(cls, options: Sequence[str], *, pip_settings: bool) -> Index:
        """Return the index for these options of pip. `pip_settings` says that variables may name another one."""
        if any("cpu" in option for option in options):
            return cls.CPU
        if pip_settings or any(_INDEX_OPTION.match(option) for option in options):
            return cls.OTHER
        return cls.PYPI


def needs_cpu_builds(resolution: Resolution) -> bool:
    """Return whether a requirement names a CPU build, or a package needs one to work with the image's PyTorch."""
    names_cpu_build = any("+cpu" in str(requirement.specifier) for requirement in _other_builds(resolution))
    return names_cpu_build or bool(_built_for_image_torch(resolution))


def missing_builds(resolution: Resolution, *, has_cpu_builds: bool) -> list[str]:
    """Describe the requirements that name a build which pods cannot get from PyPI, their image or the CPU builds."""
    return [
        f"{requirement} is a build that PyPI does not have; remove the line or its part after the +, or name the "
        "package index with --extra-index-url in the file"
        for requirement in _other_builds(resolution)
        if not (has_cpu_builds and "+cpu" in str(requirement.specifier))
    ]


def cuda_warnings(resolution: Resolution, index: Index, *, default_image: bool) -> list[str]:
    """Warn if pods may download CUDA builds, which are very large or do not work with the CPU build of PyTorch."""
    if index is Index.CPU or (index is Index.OTHER and not default_image):
        return []
    objection = torch_objection(resolution)
    if objection and default_image and "torch" in resolution.needed():
        return [
            f"{objection}, so each pod replaces the image's PyTorch {TORCH} at every start, and the build on PyPI "
            f"brings gigabytes of CUDA packages; {_ADVICE}"
        ]
    return [
        f"{name} from PyPI or its mirrors needs the CUDA build of PyTorch, and the default learner image has the CPU "
        f"build; {_ADVICE}"
        for name in _built_for_image_torch(resolution)
    ]


def _other_builds(resolution: Resolution) -> list[Requirement]:
    """Return the requirements that name a build, such as +cu130, except for the image's PyTorch."""
    builds = [requirement for requirement in resolution.requirements if "+" in str(requirement.specifier)]
    return [build for build in builds if f"{build.name}{build.specifier}" != f"torch=={TORCH}+cpu"]


def _built_for_image_torch(resolution: Resolution) -> list[str]:
    """Return the needed packages that must be CPU builds, because pods keep the image's PyTorch."""
    if torch_objection(resolution):
        return []
    return sorted(resolution.needed() & BUILT_FOR_TORCH.keys())
