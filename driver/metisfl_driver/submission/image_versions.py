"""Decides where pods with the default learner image need other versions than this machine has.

Pods install the versions of this machine, with two exceptions. They keep the image's PyTorch, which is too large to
download at each start, together with the versions of torchvision and torchaudio that are built for it. They also keep
the image's version of a package if the one here does not work with the image's Python or its other packages. Neither
happens against a requirement.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple, Self

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from metisfl_driver.submission import learner_image


class Release(NamedTuple):
    """A version of a package, without its local part such as +cpu."""

    version: str
    requires_python: str = ""
    requires: tuple[Requirement, ...] = ()
    """The dependencies that apply here, with the extras that are asked for. Empty for the image's versions."""


@dataclass(frozen=True)
class Resolution:
    """The releases that meet the requirements of a project."""

    requirements: Sequence[Requirement]
    constraints: Sequence[Requirement]
    releases: Mapping[str, Release]
    """The releases by their canonical names. One is missing if it is neither installed nor available here."""

    def needed(self) -> set[str]:
        """Return the names of the requirements, and of their direct and indirect dependencies."""
        names: set[str] = set()
        pending = list(self.requirements)
        while pending:
            name = canonicalize_name(pending.pop().name)
            if name not in names and name in self.releases:
                pending += self.releases[name].requires
            names.add(name)
        return names

    def objection(self, name: str, version: str) -> str | None:
        """Return which requirement excludes this version of a package, as a clause; None if none does."""
        for source, limit in self._limits():
            if canonicalize_name(limit.name) != name:
                continue
            if limit.url or not limit.specifier.contains(version, prereleases=True):
                return f"{source} asks for {limit.name}{limit.specifier or ' from a URL'}"
        return None

    def with_releases(self, changed: Mapping[str, Release]) -> Self:
        """Use these releases, and drop those that are then not needed."""
        resolution = replace(self, releases={**self.releases, **changed})
        needed = resolution.needed()
        return replace(self, releases={name: each for name, each in resolution.releases.items() if name in needed})

    def _limits(self) -> Iterator[tuple[str, Requirement]]:
        for requirement in (*self.requirements, *self.constraints):
            yield "requirements.txt", requirement
        for name, release in sorted(self.releases.items()):
            for requirement in release.requires:
                yield f"{name} {release.version}", requirement


def keep_torch(resolution: Resolution, *, has_cpu_builds: bool) -> Resolution:
    """Use the image's PyTorch if the requirements allow it.

    With `has_cpu_builds`, pods can download the packages that are built for it, so their versions may change too.
    """
    changed = {"torch": Release(learner_image.TORCH)}
    for name, version in learner_image.BUILT_FOR_TORCH.items():
        if has_cpu_builds and name in resolution.needed() and not resolution.objection(name, f"{version}+cpu"):
            changed[name] = Release(version, requires=(Requirement("torch"),))
    kept = resolution.with_releases(changed)
    return resolution if torch_objection(kept) else kept


def torch_objection(resolution: Resolution) -> str | None:
    """Return which requirement makes pods replace the image's PyTorch, as a clause; None if they keep it."""
    return resolution.objection("torch", f"{learner_image.TORCH}+cpu")


def keep_compatible(resolution: Resolution) -> Resolution:
    """Use the image's version of each package whose version here does not suit its Python or its other packages.

    A version that a requirement excludes is not used.
    """
    in_image = learner_image.packages()
    limits = learner_image.limits()
    candidates = {}
    for name in resolution.releases.keys() & in_image.keys():
        here = resolution.releases[name]
        suits_packages = limits[name].contains(here.version, prereleases=True)
        if not (suits_packages and learner_image.suits_python(here.requires_python)):
            candidates[name] = Release(in_image[name])

    # The versions here may need each other, as SciPy needs a recent NumPy, so all are changed before the check. A
    # package that stays as it is here may then exclude further ones.
    while True:
        changed = resolution.with_releases(candidates)
        allowed = {name: each for name, each in candidates.items() if not changed.objection(name, each.version)}
        if allowed == candidates:
            return changed
        candidates = allowed


def conflicts(resolution: Resolution) -> list[str]:
    """Describe the versions that remain after `keep_compatible`, although the image's other packages exclude them.

    PyTorch is left out, because `torch_builds` warns whenever it is replaced.
    """
    in_image = learner_image.packages()
    limits = learner_image.limits()
    found = []
    for name in sorted(resolution.releases.keys() & in_image.keys() - {"torch"}):
        version = resolution.releases[name].version
        if not limits[name].contains(version, prereleases=True):
            found.append(
                f"{resolution.objection(name, in_image[name])}, but other packages of the default learner image do not "
                f"support {name} {version}, and may fail in pods; allow {name} {in_image[name]}, or use another image"
            )
    return found


def kept_from_image(resolution: Resolution, dependencies: Iterable[str]) -> dict[str, str]:
    """Return the versions of the needed packages that pods do not install, by name.

    This predicts `metisfl.workspace.prepare`, which uses the image's versions for all `dependencies`, or for none.
    """
    in_image = learner_image.packages()
    preferred = {name: in_image[name] for name in dependencies if name in in_image}
    same = {name: each.version for name, each in resolution.releases.items() if in_image.get(name) == each.version}
    kept = same | preferred
    if any(resolution.objection(name, _with_build(name, version)) for name, version in preferred.items()):
        kept = same
    if torch_objection(resolution):
        kept.pop("torch", None)  # The version may be the same, and the build another.
    return kept


def _with_build(name: str, version: str) -> str:
    return f"{version}+cpu" if name == "torch" else version
